package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/sleep"
)

// hierarchy is one mounted cgroup tree.
type hierarchy struct {
	dir string
	v2  bool
	// join says that peers' processes are put into this hierarchy. It is false for
	// cpuset of cgroup v1, whose new groups have no CPUs.
	join bool
}

func listHierarchies() ([]hierarchy, error) {
	data, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("list cgroups: %w", err)
	}
	var all []hierarchy
	for line := range strings.Lines(string(data)) {
		left, right, _ := strings.Cut(line, " - ")
		at, kind := strings.Fields(left), strings.Fields(right)
		if len(at) < 5 || len(kind) < 3 || at[3] != "/" {
			continue
		}
		switch kind[0] {
		case "cgroup2":
			all = append(all, hierarchy{dir: at[4], v2: true, join: true})
		case "cgroup":
			cpuset := strings.Contains(","+kind[2]+",", ",cpuset,")
			all = append(all, hierarchy{dir: at[4], join: !cpuset})
		}
	}
	if len(all) == 0 {
		return nil, errors.New("list cgroups: none is mounted, and the lab needs them to track each peer's processes")
	}
	return all, nil
}

// listProcesses lists the processes in a cgroup and below, in any hierarchy,
// without this one.
func listProcesses(name string) ([]int, error) { return listProcessesTo(name, -1) }

// listOwnPrograms lists the processes in a cgroup and its children: guard, daemon and
// containerd. A peer's containers are in deeper cgroups and have mounts of their own.
func listOwnPrograms(name string) ([]int, error) { return listProcessesTo(name, 1) }

// listProcessesTo lists processes down to depth levels below the cgroup; -1 means all.
func listProcessesTo(name string, depth int) ([]int, error) {
	hs, err := listHierarchies()
	if err != nil {
		return nil, err
	}
	var pids []int
	for _, h := range hs {
		root := filepath.Join(h.dir, name)
		err := walkCgroup(root, func(dir string) error {
			if depth >= 0 && strings.Count(strings.TrimPrefix(dir, root), "/") > depth {
				return filepath.SkipDir
			}
			data, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
			if err != nil {
				return nil //nolint:nilerr // the group is gone
			}
			for f := range strings.FieldsSeq(string(data)) {
				if pid, err := strconv.Atoi(f); err == nil && pid > 1 && pid != os.Getpid() {
					pids = append(pids, pid)
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(pids)
	return slices.Compact(pids), nil
}

// walkCgroup calls f for dir and the directories below, parents first.
func walkCgroup(dir string, f func(dir string) error) error {
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) {
			return nil
		}
		if err != nil {
			return err
		}
		if !d.IsDir() {
			return nil
		}
		return f(path)
	})
	if err != nil {
		return fmt.Errorf("walk cgroup: %w", err)
	}
	return nil
}

// killAll sends SIGKILL to all processes in a cgroup and below until there are none.
func killAll(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	for {
		pids, err := listProcesses(name)
		if err != nil {
			return err
		}
		if len(pids) == 0 {
			return nil
		}
		for _, pid := range pids {
			if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("kill process %d: %w", pid, err)
			}
		}
		if err := sleep.For(ctx, pollPause); err != nil {
			return fmt.Errorf("kill processes of %s: %v are still running: %w", name, pids, err)
		}
	}
}

// removeCgroup removes a cgroup without processes and all below it.
func removeCgroup(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	hs, err := listHierarchies()
	if err != nil {
		return err
	}
	for _, h := range hs {
		for {
			err := removeTree(filepath.Join(h.dir, name))
			if err == nil {
				break
			}
			// A process that has just been killed still holds its group.
			if !errors.Is(err, unix.EBUSY) {
				return err
			}
			if perr := sleep.For(ctx, pollPause); perr != nil {
				return errors.Join(err, perr)
			}
		}
	}
	return nil
}

func removeTree(dir string) error {
	var dirs []string
	if err := walkCgroup(dir, func(d string) error { dirs = append(dirs, d); return nil }); err != nil {
		return err
	}
	for _, d := range slices.Backward(dirs) {
		if err := unix.Rmdir(d); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("remove cgroup %s: %w", d, err)
		}
	}
	return nil
}

// weighCgroup gives all peers together the weight of this machine's CPUs:
// beside a busy compiler they would have that of one process, and lose the
// store's quorum. A hierarchy without such a weight is left as it is.
func weighCgroup(name string) error {
	hs, err := listHierarchies()
	if err != nil {
		return err
	}
	for _, h := range hs {
		file, weight := "cpu.shares", 1024*runtime.NumCPU()
		if h.v2 {
			file, weight = "cpu.weight", min(100*runtime.NumCPU(), 10000)
		}
		f, err := os.OpenFile(filepath.Join(h.dir, name, file), os.O_WRONLY, 0)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			_, err = f.WriteString(strconv.Itoa(weight))
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			return fmt.Errorf("set CPU weight of cgroup %s: %w", name, err)
		}
	}
	return nil
}

// joinThread puts the calling thread into the cgroup in the hierarchies of
// version 1: what it starts is born there. For version 2 it returns the open
// directory that a child is to be born in.
func joinThread(name string) (v2 *os.File, err error) {
	hs, err := listHierarchies()
	if err != nil {
		return nil, err
	}
	for _, h := range hs {
		if !h.join {
			continue
		}
		dir := filepath.Join(h.dir, name)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, fmt.Errorf("make cgroup: %w", err)
		}
		if h.v2 {
			if v2, err = os.Open(dir); err != nil {
				return nil, fmt.Errorf("join cgroup: %w", err)
			}
			continue
		}
		tid := []byte(strconv.Itoa(unix.Gettid()))
		if err := os.WriteFile(filepath.Join(dir, "tasks"), tid, 0); err != nil {
			return nil, fmt.Errorf("join cgroup: %w", err)
		}
	}
	return v2, nil
}
