package writer

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// attachTries bounds how often another program may take the free loop device that the kernel named.
	attachTries = 16
	// sectorSize is that of local volumes, so that one kind can become the other.
	sectorSize = 512
	loopMajor  = 7
	// releaseTimeout is for passing users of a device, such as udev.
	releaseTimeout = 5 * time.Second
)

// attachLoop returns the loop device of the export in dir, a new one if it has none.
func attachLoop(dir string) (string, error) {
	exports, err := listExports(dir)
	if err != nil {
		return "", err
	}
	if len(exports) != 1 {
		return "", fmt.Errorf("%s has %d exports instead of one: stop the writer", dir, len(exports))
	}
	if device := findLoop(exports[0]); device != "" {
		return device, nil
	}
	file, err := os.OpenFile(exports[0], os.O_RDWR, 0)
	if err != nil {
		return "", fmt.Errorf("open the export: %w", err)
	}
	defer file.Close()
	var fs unix.Statfs_t
	if err := unix.Fstatfs(int(file.Fd()), &fs); err != nil || fs.Type != unix.FUSE_SUPER_MAGIC {
		return "", fmt.Errorf("%s is not mounted here: the writer has ended, or runs in another mount namespace", exports[0])
	}
	for try := 1; ; try++ {
		device, err := configureFreeLoop(file)
		if err == nil {
			return device, nil
		}
		if !errors.Is(err, unix.EBUSY) || try == attachTries {
			return "", fmt.Errorf("attach the volume to a loop device (modprobe loop): %w", err)
		}
	}
}

func configureFreeLoop(file *os.File) (string, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return "", err
	}
	defer control.Close()
	n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return "", err
	}
	path := "/dev/loop" + strconv.Itoa(n)
	_ = unix.Mknod(path, unix.S_IFBLK|0o660, int(unix.Mkdev(loopMajor, uint32(n)))) // only a container's /dev lacks it
	device, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return "", err
	}
	defer device.Close()
	cfg := unix.LoopConfig{Fd: uint32(file.Fd()), Size: sectorSize, Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_DIRECT_IO}}
	return path, unix.IoctlLoopConfigure(int(device.Fd()), &cfg)
}

// findLoop returns the loop device that shows the export, or "". It opens none.
func findLoop(export string) string {
	settings, _ := filepath.Glob("/sys/block/loop*/loop/backing_file") // the pattern is well-formed
	for _, setting := range settings {
		file, err := os.ReadFile(setting) // it may be gone meanwhile
		if err == nil && strings.Contains(string(file), filepath.Base(export)) {
			return "/dev/" + filepath.Base(filepath.Dir(filepath.Dir(setting)))
		}
	}
	return ""
}

// clearLoop has the export's loop device, if there is one, go with its last user. With O_EXCL in
// flags it refuses one that is mounted, and first writes what the kernel has cached of it.
func clearLoop(export string, flags int) error {
	path := findLoop(export)
	if path == "" {
		return nil
	}
	device, err := os.OpenFile(path, os.O_RDONLY|flags, 0)
	if errors.Is(err, unix.ENXIO) { // it is going
		return nil
	} else if err != nil {
		return fmt.Errorf("release the volume's device, which must be unmounted: %w", err)
	}
	defer device.Close()
	if findLoop(export) != path { // it went, and may be another's by now
		return nil
	}
	if flags&os.O_EXCL != 0 {
		if err := device.Sync(); err != nil {
			return fmt.Errorf("flush the volume's device: %w", err)
		}
	}
	if err := unix.IoctlSetInt(int(device.Fd()), unix.LOOP_CLR_FD, 0); err != nil && !errors.Is(err, unix.ENXIO) {
		return fmt.Errorf("release %s: %w", path, err)
	}
	return nil
}

// releaseLoop takes away the device of a writer that runs, and waits until it is gone. It is the
// gate's job: no signal ends the kernel's wait for a flush, and a daemon that is caught in it could
// not be replaced by one that drops the failed copy.
func releaseLoop(dir string) error {
	exports, err := listExports(dir)
	if err != nil {
		return err
	}
	for _, export := range exports {
		if err := clearLoop(export, os.O_EXCL); err != nil {
			return err
		}
		deadline := time.After(releaseTimeout)
		for device := findLoop(export); device != ""; device = findLoop(export) {
			select {
			case <-deadline:
				return fmt.Errorf("a process still has %s open: end it, and close the writer again", device)
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
	return nil
}
