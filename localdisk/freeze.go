package localdisk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
	"k8s.io/mount-utils"
)

// The requests that stop and resume all writes to a file system (linux/fs.h).
const (
	ioctlFreeze = 0xc0045877
	ioctlThaw   = 0xc0045878
)

// frozenFile is beside a volume while its file system takes no writes, so that a driver
// that starts anew can end that.
const frozenFile = "frozen"

// freezeVolume brings all that was written to the volume's image, and keeps its file
// system from being written to until thaw is called: what is copied meanwhile is as
// after a power cut at worst. Pods that write wait. A raw device is only flushed.
func (d *Driver) freezeVolume(id string) (thaw func() error, err error) {
	thaw = func() error { return nil }
	dev, err := findDevice(d.volumes.pathOf(id))
	if err != nil || dev.File == nil {
		return thaw, err
	}
	defer func() { _ = dev.Close() }() // it stays attached
	at, err := findMount(dev)
	if err != nil {
		return thaw, err
	}
	if at == "" {
		if err := dev.Sync(); err != nil {
			return thaw, fmt.Errorf("flush volume %s: %w", id, err)
		}
		return thaw, nil
	}
	if err := writeMark(filepath.Join(d.cfg.Dir, id), frozenFile, ""); err != nil {
		return thaw, err
	}
	thaw = func() error { return d.volumes.thawImage(id) }
	if err := controlWrites(at, ioctlFreeze); err != nil {
		return func() error { return nil }, errors.Join(err, os.Remove(filepath.Join(d.cfg.Dir, id, frozenFile)))
	}
	return thaw, nil
}

// ThawAll lets all file systems be written to that a driver has left frozen in its directory.
// Until then a process that writes to one cannot even be killed.
func ThawAll(dir string) error {
	d := imageDir(dir)
	all, err := d.listImages()
	for _, id := range all {
		if d.hasMark(id, frozenFile) {
			err = errors.Join(err, d.thawImage(id))
		}
	}
	return err
}

// thawImage lets the file system of an image be written to. After an error its mark stays.
func (d imageDir) thawImage(id string) error {
	dev, err := findDevice(d.pathOf(id))
	if err == nil && dev.File != nil {
		var at string
		if at, err = findMount(dev); at != "" {
			err = controlWrites(at, ioctlThaw)
		}
		_ = dev.Close() // it stays attached
	}
	if err == nil {
		err = os.Remove(filepath.Join(string(d), id, frozenFile))
	}
	if err != nil {
		return fmt.Errorf("thaw volume %s: %w", id, err)
	}
	return nil
}

// findMount returns a path at which the device is mounted, "" if it is not.
func findMount(dev blockDevice) (string, error) {
	all, err := mount.ListProcMounts("/proc/mounts")
	if err != nil {
		return "", fmt.Errorf("list mounts: %w", err)
	}
	for _, m := range all {
		if m.Device == dev.Name() {
			return m.Path, nil
		}
	}
	return "", nil
}

// controlWrites stops or resumes the writes to the file system at path. One that is
// frozen, or thawed, already is no error.
func controlWrites(path string, request uint) error {
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("open file system: %w", err)
	}
	defer func() { _ = f.Close() }() // only asked
	err = unix.IoctlSetInt(int(f.Fd()), request, 0)
	if err != nil && !errors.Is(err, unix.EBUSY) && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("freeze or thaw %s: %w", path, err)
	}
	return nil
}
