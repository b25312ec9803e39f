package teardown

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"skein.dev/skein/engine"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/tests/disk"
)

func configIn(dataDir, stateDir, kubeconfig string) Config {
	volumes := filepath.Join(dataDir, datadir.VolumesDir)
	return Config{
		Machine:      datadir.Machine{DataDir: dataDir, StateDir: stateDir, Kubeconfig: kubeconfig},
		CgroupParent: "/skein-test-none", VolumesDir: volumes, VolumeDirs: []string{volumes},
		Engine: func() (*engine.Engine, error) { return nil, errors.New("there is none") },
	}
}

func makeEmptyFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

func wantFilesLeft(t *testing.T, root string, want []string) {
	t.Helper()
	var left []string
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			left = append(left, path)
		}
		return err
	})
	if diff := cmp.Diff(want, left); err != nil || diff != "" {
		t.Errorf("files that are left (-want +got): %s, error %v", diff, err)
	}
}

func TestAPeerThatFailsToStartLeavesWhatItFound(t *testing.T) {
	root := t.TempDir()
	c := configIn(filepath.Join(root, "data"), filepath.Join(root, "run"), filepath.Join(root, "kube", "config"))
	mine := []string{"data/cni/bin/mine", "data/config.yaml", "data/kubelet/config.json", "data/wireguard.key", "kube/config", "run/tmp/mine"}
	makeEmptyFiles(t, root, mine...)
	found, err := NoteFound(c)
	if err != nil {
		t.Fatal(err)
	}
	makeEmptyFiles(t, root, "data/peer.json", "data/raft/log", "data/keys/secrets.json", "data/kubelet/pods/a/b", "data/cni/10.conflist", "run/tmp/a", "run/guard.json")
	replaced := []string{c.Kubeconfig, datadir.ConfigPath(c.DataDir)}
	for _, path := range replaced {
		err = errors.Join(err, os.WriteFile(path, []byte("the peer's"), 0o600))
	}
	if err := errors.Join(err, found.RemoveMade()); err != nil {
		t.Fatal(err)
	}
	wantFilesLeft(t, root, mine)
	for _, path := range replaced {
		if got, err := os.ReadFile(path); err != nil || len(got) > 0 {
			t.Errorf("%s has %q, error %v", path, got, err)
		}
	}
}

func TestAPeerThatMakesWayLeavesWhatIsTheOperators(t *testing.T) {
	c := configIn(t.TempDir(), "", "")
	found := []string{"kubelet/config.json", "lost-123/keys/secrets.json", "raft/lost/log", "registry/docker.io/hosts.toml", "volumes/pvc-1/disk.img"}
	makeEmptyFiles(t, c.DataDir, found...)
	makeEmptyFiles(t, c.DataDir, "peer.json", "raft/log", "keys/secrets.json", "containerd/meta.db", "kubelet/pods/a/b")
	if err := RemoveDataUnasked(c); err != nil {
		t.Fatal(err)
	}
	wantFilesLeft(t, c.DataDir, found)
	if err := RemoveData(c, true); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(c.DataDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after a reset the directory is still there: %v", err)
	}
}

func TestAResetRemovesOnlyThePeersOwnFiles(t *testing.T) {
	root := t.TempDir()
	c := configIn(filepath.Join(root, "link"), filepath.Join(root, "run"), filepath.Join(root, "link", "admin.yaml"))
	disk.Mount(t, filepath.Join(root, "data", "media", "usb"))
	disk.Mount(t, filepath.Join(root, "run", "user"))
	foreign := []string{"data/media/usb/film", "data/notes.txt", "data/raft.copy/log", "data/volumes/machine/disk.img", "run/sshd.pid", "run/user/bus"}
	makeEmptyFiles(t, root, foreign...)
	makeEmptyFiles(t, root, "data/peer.json", "data/.peer.json.123", "data/raft/log", "data/keys/ca.pem", "data/skein.log.1", "data/admin.yaml",
		"data/volumes/pvc-1/disk.img", "run/guard.json", "run/runc/x")
	if err := os.Symlink("data", c.DataDir); err != nil {
		t.Fatal(err)
	}

	if err := errors.Join(EndContainers(t.Context(), c), RemoveState(c), RemoveData(c, true)); err != nil {
		t.Fatal(err)
	}
	wantFilesLeft(t, root, foreign)
	if got := DescribeRemains(c); !strings.HasSuffix(got, `: "media", "notes.txt", "raft.copy"`) { // through the link
		t.Errorf("got %q", got)
	}
}
