package lab

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// diskThreshold begins the eviction threshold for a peer's disk. Volumes leave that much free, too.
const diskThreshold = "nodefs.available<"

// computeKeepFree returns how many bytes of the machine's disk a lab leaves free. A fixed share would
// keep a lab from running pods on a disk that is fairly full already.
func computeKeepFree(capacity, free int64) int64 { return min(capacity/10, free/4) }

// chooseDiskThreshold returns the peer's eviction threshold for the disk. It is chosen once: it must not
// shrink as the lab fills the disk.
func chooseDiskThreshold(p Peer) (string, error) {
	var before struct {
		Thresholds []string `json:"eviction-hard"`
	}
	if text, err := os.ReadFile(p.ConfigFile()); err == nil && json.Unmarshal(text, &before) == nil {
		for _, t := range before.Thresholds {
			if strings.HasPrefix(t, diskThreshold) {
				return t, nil
			}
		}
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(p.Dir), &fs); err != nil {
		return "", fmt.Errorf("read free space of the lab's disk: %w", err)
	}
	keep := computeKeepFree(int64(fs.Blocks)*fs.Bsize, int64(fs.Bavail)*fs.Bsize)
	return fmt.Sprintf("%s%dMi", diskThreshold, max(keep>>20, 1)), nil
}

// detachVolumes takes away the loop devices of the volumes of the lab in dir. That of a raw volume
// outlives its peer, and would keep the volume's space after the file is deleted.
func detachVolumes(dir string) (errs error) {
	images, _ := filepath.Glob(filepath.Join(dir, "*", "volumes", "*", "disk.img")) // a bad pattern matches nothing
	for _, image := range images {
		// The path that a device shows is one of the peer's mounts, which are gone: only its end is known.
		for _, device := range listLoops("loop/backing_file", filepath.Join("/", filepath.Base(filepath.Dir(image)), "disk.img")) {
			errs = errors.Join(errs, detachLoop(device, image))
		}
	}
	return errs
}

// listLoops returns the loop devices that have a text in one of their files in /sys. Others are not
// opened: an open device cannot be detached by those who use it.
func listLoops(setting, text string) (devices []string) {
	attached, _ := filepath.Glob("/sys/block/loop*/loop") // the pattern is sound
	for _, path := range attached {
		if value, err := os.ReadFile(filepath.Join(filepath.Dir(path), setting)); err == nil && strings.Contains(string(value), text) {
			devices = append(devices, "/dev/"+filepath.Base(filepath.Dir(path)))
		}
	}
	return devices
}

// detachLoop takes a file away from a loop device, if that shows this very file.
func detachLoop(device, file string) error {
	dev, err := os.Open(device)
	if err != nil {
		return nil // it is gone meanwhile
	}
	defer func() { _ = dev.Close() }() // only asked
	var want unix.Stat_t
	info, err := unix.IoctlLoopGetStatus64(int(dev.Fd()))
	if err != nil || unix.Stat(file, &want) != nil || info.Inode != want.Ino || info.Device != want.Dev {
		return nil // it is another's, or gone meanwhile
	}
	if info.Flags&unix.LO_FLAGS_READ_ONLY == 0 {
		for _, holder := range listLoops("ro", "1") { // the kubelet holds a pod's device by a second one on top of it
			err = errors.Join(err, detachLoop(holder, device))
		}
	}
	if failed := unix.IoctlSetInt(int(dev.Fd()), unix.LOOP_CLR_FD, 0); failed != nil && !errors.Is(failed, unix.ENXIO) {
		err = errors.Join(err, fmt.Errorf("detach %s from %s: %w", file, device, failed))
	}
	return err
}
