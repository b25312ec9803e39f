package cgroups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestReadTreeSparesThisProcessAndInit(t *testing.T) {
	root := t.TempDir()
	child := filepath.Join(root, "pod")
	if err := errors.Join(os.Mkdir(child, 0o700), os.WriteFile(filepath.Join(child, "cgroup.procs"), fmt.Appendf(nil, "1\n%d\n99999999\n", os.Getpid()), 0o600)); err != nil {
		t.Fatal(err)
	}
	pids, dirs, err := readTree(root)
	if err != nil || !slices.Equal(pids, []int{99999999}) || !slices.Equal(dirs, []string{root, child}) {
		t.Errorf("got processes %v in %v, %v; want the one other process, and parents before children", pids, dirs, err)
	}
}
