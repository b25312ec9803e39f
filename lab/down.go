package lab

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

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/sleep"
)

// Down takes the lab away, whatever state it is in: processes, cgroups,
// mounts, namespaces with all that is in them, and the directory. It is no
// error if there is none.
func (l *Lab) Down(ctx context.Context) error {
	if _, err := os.Stat(l.cfg.Dir); errors.Is(err, fs.ErrNotExist) {
		return l.endProcesses(ctx)
	}
	return l.withLock(ctx, func() error {
		if err := l.endProcesses(ctx); err != nil {
			return err
		}
		if err := endStrays(ctx, l.cfg.Dir); err != nil {
			return err
		}
		if err := detachVolumes(l.cfg.Dir); err != nil {
			return err
		}
		if err := unpinAll(l.cfg.Dir); err != nil {
			return err
		}
		mounts, err := mountsBelow(l.cfg.Dir)
		if err != nil {
			return err
		}
		for _, m := range mounts {
			if err := unix.Unmount(m, unix.MNT_DETACH); err != nil {
				return fmt.Errorf("unmount %s: %w", m, err)
			}
		}
		if err := os.RemoveAll(l.cfg.Dir); err != nil {
			return fmt.Errorf("remove lab: %w", err)
		}
		return nil
	})
}

// endProcesses ends the lab's processes, the forwarder among them, and removes its cgroups.
func (l *Lab) endProcesses(ctx context.Context) error {
	root := "/" + l.name
	if err := killAll(ctx, root); err != nil {
		return err
	}
	return removeCgroup(ctx, root)
}

// endStrays ends processes that are in a namespace of the lab although not in
// its cgroups, such as a user's nsenter: they would keep the namespace.
func endStrays(ctx context.Context, dir string) error {
	for {
		pids, err := findStrays(dir)
		if err != nil || len(pids) == 0 {
			return err
		}
		if err := signalAll(pids, unix.SIGKILL); err != nil {
			return err
		}
		if err := sleep.For(ctx, pollPause); err != nil {
			return fmt.Errorf("end processes %v: %w", pids, err)
		}
	}
}

func findStrays(dir string) ([]int, error) {
	pins, err := filepath.Glob(namespacePath(dir, "*"))
	if err != nil {
		return nil, fmt.Errorf("list namespaces: %w", err)
	}
	var spaces []os.FileInfo
	for _, p := range pins {
		if st, err := os.Stat(p); err == nil && isPinned(p) {
			spaces = append(spaces, st)
		}
	}
	all, err := filepath.Glob("/proc/[0-9]*/ns/net")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	var pids []int
	for _, path := range all {
		st, err := os.Stat(path)
		if err != nil { // it has ended
			continue
		}
		pid, err := strconv.Atoi(strings.Split(path, "/")[2])
		if err != nil || pid == os.Getpid() {
			continue
		}
		if slices.ContainsFunc(spaces, func(s os.FileInfo) bool { return os.SameFile(s, st) }) {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

func signalAll(pids []int, signal unix.Signal) error {
	for _, pid := range pids {
		if err := unix.Kill(pid, signal); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("send %v to process %d: %w", signal, pid, err)
		}
	}
	return nil
}
