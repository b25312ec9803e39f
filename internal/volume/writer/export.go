package writer

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/volume/qsd"
)

// exportPrefix begins the name of the file on which the engine mounts the volume. The rest is
// random, so that the name alone identifies its loop device, from any mount namespace.
const exportPrefix = "export-"

func nameExport(dir string) string { return filepath.Join(dir, exportPrefix+rand.Text()) }

// exportVolume has the engine show the volume as a file at path. The gate never opens that file:
// when it is killed, closing it would wait for the engine, which waits for the gate.
func exportVolume(monitor *qsd.Monitor, path string) error {
	if err := atomicfile.Write(path, nil, 0o600); err != nil {
		return fmt.Errorf("make the export's mount point: %w", err)
	}
	err := monitor.Execute("block-export-add", qsd.Object{
		"type": "fuse", "id": "export", "node-name": volumeNode, "mountpoint": path, "writable": true, "allow-other": "off",
	})
	if err != nil {
		return fmt.Errorf("export the volume, which needs FUSE (modprobe fuse): %w", err)
	}
	if err := serializeRequests(path); err != nil {
		return fmt.Errorf("limit the export to one request at a time: %w", err)
	}
	return nil
}

// serializeRequests has the kernel send the engine one direct read or write at a time. The engine
// reads all requests into one buffer, also while it is writing from it, and concurrent writes
// get each other's data. It also gives overlapping writes the same order in all copies.
func serializeRequests(export string) error {
	var stat unix.Stat_t
	if err := unix.Stat(export, &stat); err != nil {
		return err
	}
	fs, err := unix.Fsopen("fusectl", unix.FSOPEN_CLOEXEC) // the machine may not have it mounted
	if err != nil {
		return err
	}
	defer unix.Close(fs)
	if err := unix.FsconfigCreate(fs); err != nil {
		return err
	}
	mount, err := unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return err
	}
	root := os.NewFile(uintptr(mount), "fusectl")
	defer root.Close()
	limit, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d/%d/max_background", mount, unix.Minor(stat.Dev)), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = limit.WriteString("1")
	return errors.Join(err, limit.Close())
}

// listExports returns the mount points in dir. It does not touch them, so it never waits for an engine.
func listExports(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("list the writer's exports: %w", err)
	}
	var paths []string
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), exportPrefix) {
			paths = append(paths, filepath.Join(dir, entry.Name()))
		}
	}
	return paths, nil
}

// removeExports removes the loop devices and mounts of engines that have ended.
func removeExports(dir string) error {
	exports, err := listExports(dir)
	if err != nil {
		return err
	}
	for _, export := range exports {
		if err := clearLoop(export); err != nil {
			return err
		}
		if err := unix.Unmount(export, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) {
			return fmt.Errorf("unmount %s: %w", export, err)
		}
		if err := os.Remove(export); err != nil {
			return fmt.Errorf("remove the export's mount point: %w", err)
		}
	}
	return nil
}
