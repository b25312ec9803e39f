package engine_test

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"skein.dev/skein/engine"
)

// countUnwrittenPages returns how many pages of the files below dir a power cut would lose.
func countUnwrittenPages(t *testing.T, dir string) (files int, pages uint64) {
	t.Helper()
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		var st unix.Cachestat_t
		if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &st, 0); err != nil {
			t.Skipf("the kernel does not count unwritten pages: %v", err)
		}
		files, pages = files+1, pages+st.Dirty+st.Writeback
		return nil
	}))
	return files, pages
}

func TestUnpackedImagesAreOnDisk(t *testing.T) {
	n := newNode(t)
	n.start(t)
	t.Cleanup(func() { n.stop(t, unix.SIGTERM) })
	snapshots := filepath.Join(filepath.Dir(n.engine.ProgramsDir()), "containerd", "io.containerd.snapshotter.v1.overlayfs", "snapshots")
	seen := 0
	check := func(what string) {
		files, pages := countUnwrittenPages(t, snapshots)
		if files <= seen || pages > 0 {
			t.Errorf("after %s: %d new files, %d pages that are not on disk", what, files-seen, pages)
		}
		seen = files
	}
	check("the start, which imports the pause image")
	_, err := n.engine.Import(t.Context(), bytes.NewReader(archive(t, "skein.dev/test/one:1", 1<<20)))
	must(t, err)
	check("an import")
	_, err = n.engine.Pull(t.Context(), n.serveRegistry(t)+"/one:1", func(engine.Progress) {})
	must(t, err)
	check("a pull")
}

func TestInAUserNamespaceContainerdKeepsOOMScoresAndLoadsNoProfile(t *testing.T) {
	const dirEnv = "ENGINE_TEST_DIR"
	if dir := os.Getenv(dirEnv); dir != "" {
		e, err := engine.New(engine.Config{DataDir: dir, StateDir: dir, CNIBinDirs: []string{}})
		must(t, err)
		must(t, e.Prepare(t.Context()))
		return
	}
	dir := filepath.Dir(filepath.Dir(newNode(t).engine.ProgramsDir()))
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), dirEnv+"="+dir)
	root := []syscall.SysProcIDMap{{Size: 1}}
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUSER, UidMappings: root, GidMappings: root}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	config, err := os.ReadFile(filepath.Join(dir, "containerd.toml"))
	must(t, err)
	for _, want := range []string{"restrict_oom_score_adj = true", "disable_apparmor = true"} {
		if !strings.Contains(string(config), want) {
			t.Errorf("the configuration lacks %q", want)
		}
	}
}
