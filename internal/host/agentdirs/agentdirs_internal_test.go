package agentdirs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/osthread"
)

func TestAgentsFindThePeersDirectoryUnderItsWellKnownName(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("mounts need root")
	}
	_ = osthread.Do(func() error {
		testAgentDirs(t)
		return nil
	})
}

func testAgentDirs(t *testing.T) {
	t.Helper()
	if err := errors.Join(unix.Unshare(unix.CLONE_FS|unix.CLONE_NEWNS), unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	own, other, at := filepath.Join(dir, "own"), filepath.Join(dir, "other"), filepath.Join(dir, "well-known")
	if err := os.MkdirAll(at, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(at, "old"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 { // a restart finds it done
		if err := (agentDir{own: own, wellKnown: at}).bindDir(); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(at, "new"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(own, "new")); err != nil {
		t.Errorf("what agents write is not in the peer's directory: %v", err)
	}
	if err := (agentDir{own: other, wellKnown: at}).bindDir(); !errors.Is(err, errTaken) {
		t.Errorf("the directory of another peer was covered: %v", err)
	}
	if err := unix.Unmount(at, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(at, "old")); err != nil {
		t.Errorf("what lay there before is lost: %v", err)
	}
	if err := (agentDir{own: own, wellKnown: at, shared: true}).bindDir(); !errors.Is(err, errInUse) {
		t.Errorf("files of another program were covered: %v", err)
	}
}

func TestAContainerdThatMovedInKeepsItsFilesAndMounts(t *testing.T) {
	run := t.TempDir()
	state := filepath.Join(run, "skein")
	d := agentDir{own: filepath.Join(state, "agents"), wellKnown: filepath.Join(run, "containerd"), engine: true}
	rootfs := filepath.Join(d.wellKnown, "task", "rootfs")
	inOwnMounts(t, func() error {
		if err := errors.Join(
			d.bindDir(), os.MkdirAll(rootfs, 0o700), unix.Mount("tmpfs", rootfs, "tmpfs", 0, ""), os.WriteFile(filepath.Join(rootfs, "file"), nil, 0o600),
		); err != nil {
			return err
		}
		err := errors.Join(d.unbindDir(func(string) error { return unix.Unmount(rootfs, 0) }), os.RemoveAll(state))
		if _, lost := os.Stat(filepath.Join(rootfs, "file")); lost != nil {
			t.Errorf("after a reset: %v", lost)
		}
		return err
	})
}

// inOwnMounts calls f in a mount namespace in which no mount is shared.
func inOwnMounts(t *testing.T, f func() error) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("mounts need root")
	}
	if err := osthread.Do(func() error {
		if err := unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWNS); err != nil {
			return err
		}
		if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
			return err
		}
		return f()
	}); err != nil {
		t.Fatal(err)
	}
}
