package cgroups

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Kill kills whatever is in a cgroup and below, in every hierarchy.
func Kill(ctx context.Context, name string) error {
	trees, err := cgroupTrees(name)
	if err != nil {
		return err
	}
	for _, tree := range trees {
		if err := endTree(ctx, tree); err != nil {
			return err
		}
	}
	return nil
}

// cgroupTrees are the directories of parent in every hierarchy there is.
func cgroupTrees(parent string) ([]string, error) {
	const root = "/sys/fs/cgroup"
	hierarchies, err := filepath.Glob(root + "/*")
	if err != nil {
		return nil, fmt.Errorf("list cgroups: %w", err)
	}
	var out []string
	for _, h := range append(hierarchies, root) {
		dir := filepath.Join(h, parent)
		if st, err := os.Stat(dir); err == nil && st.IsDir() {
			out = append(out, dir)
		}
	}
	return out, nil
}

// endTree kills whatever is in a cgroup and below, until nothing is, and
// removes the cgroups from the leaves up.
func endTree(ctx context.Context, root string) error {
	for {
		pids, dirs, err := readTree(root)
		if err != nil {
			return err
		}
		if len(pids) == 0 {
			for _, dir := range slices.Backward(dirs) {
				if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.EBUSY) {
					return fmt.Errorf("remove cgroup: %w", err)
				}
			}
			return nil
		}
		for _, pid := range pids {
			if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("kill process %d: %w", pid, err)
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("kill processes in %s: %w", root, ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// readTree returns the processes in root and below, without this one, and
// the directories, parents before children.
func readTree(root string) (pids []int, dirs []string, err error) {
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil || !d.IsDir() {
			return err
		}
		dirs = append(dirs, path)
		raw, err := os.ReadFile(filepath.Join(path, "cgroup.procs"))
		if err != nil {
			return nil //nolint:nilerr // gone meanwhile, or a domain that lists its threads elsewhere
		}
		for field := range strings.FieldsSeq(string(raw)) {
			if pid, err := strconv.Atoi(field); err == nil && pid > 1 && pid != os.Getpid() {
				pids = append(pids, pid)
			}
		}
		return nil
	})
	if err != nil {
		return nil, nil, fmt.Errorf("read cgroup: %w", err)
	}
	return pids, dirs, nil
}

// HasProcesses reports whether anything is known to run in a cgroup or below.
func HasProcesses(cgroup string) bool {
	trees, _ := cgroupTrees(cgroup)
	return slices.ContainsFunc(trees, func(tree string) bool {
		pids, _, _ := readTree(tree)
		return len(pids) > 0
	})
}
