package guard

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// cgroupTree are the mounted cgroup hierarchies. The kubelet's package for them links more
// than a guard may.
type cgroupTree struct{ mounts []string }

func openCgroups() (cgroupTree, error) {
	mounts, err := cgroupMounts()
	if err == nil && len(mounts) == 0 {
		err = errors.New("no cgroup hierarchy is mounted")
	}
	return cgroupTree{mounts}, err
}

// listProcesses returns the processes in a cgroup and below it, in any hierarchy, and with an
// error those that it found. A cgroup that does not exist has none.
func (t cgroupTree) listProcesses(cgroup string) (map[int]bool, error) {
	found := map[int]bool{}
	var errs []error
	for _, m := range t.mounts {
		_ = filepath.WalkDir(filepath.Join(m, cgroup), func(path string, d fs.DirEntry, err error) error { // goes on after each error
			if err == nil && !d.IsDir() {
				return nil
			}
			var b []byte
			if err == nil {
				b, err = os.ReadFile(filepath.Join(path, "cgroup.procs"))
			}
			// It was removed just now, or has only threads of processes that are listed above it.
			if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENODEV) && !errors.Is(err, unix.EOPNOTSUPP) {
				errs = append(errs, fmt.Errorf("list processes of cgroup %s: %w", cgroup, err))
			}
			for f := range strings.FieldsSeq(string(b)) {
				if pid, err := strconv.Atoi(f); err == nil && pid > 1 { // 0 is one of another pid namespace
					found[pid] = true
				}
			}
			return nil
		})
	}
	return found, errors.Join(errs...)
}

// killCgroup sends SIGKILL to all processes in a cgroup and below it, and reports whether there may
// be any. It does not wait for their end: they have ended when it finds none.
func (t cgroupTree) killCgroup(cgroup string) (found bool, err error) {
	all, err := t.listProcesses(cgroup)
	if err == nil && len(all) == 0 {
		return false, nil
	}
	for _, m := range t.mounts { // of cgroup v2, those that fork meanwhile too
		_ = os.WriteFile(filepath.Join(m, cgroup, "cgroup.kill"), []byte("1"), 0)
	}
	errs := []error{err}
	for pid := range all {
		if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("kill process %d: %w", pid, err))
		}
	}
	return true, errors.Join(errs...)
}
