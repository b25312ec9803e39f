package writer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/internal/volume/gate"
)

const (
	// attachTries bounds how often another program may take the free loop device that the kernel named.
	attachTries = 16
	// sectorSize is that of local volumes, so that one kind can become the other.
	sectorSize = 512
	loopMajor  = 7
)

// RunLoop attaches a loop device to the writer's export. Closing the export is a flush, in which no
// signal ends the wait for a failed copy: neither the gate nor its caller may be caught in that.
func RunLoop(_ context.Context, p *gate.Process) error {
	exports, err := listExports(p.Dir)
	if err != nil {
		return err
	}
	if len(exports) != 1 {
		return fmt.Errorf("%s has %d exports instead of one: stop the writer", p.Dir, len(exports))
	}
	file, err := os.OpenFile(exports[0], os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("open the export: %w", err)
	}
	defer file.Close()
	var fs unix.Statfs_t
	if err := unix.Fstatfs(int(file.Fd()), &fs); err != nil || fs.Type != unix.FUSE_SUPER_MAGIC {
		return fmt.Errorf("%s is no longer mounted: stop the writer", exports[0])
	}
	for try := 1; ; try++ {
		err := configureFreeLoop(file)
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.EBUSY) || try == attachTries {
			return fmt.Errorf("attach the volume to a loop device (modprobe loop): %w", err)
		}
	}
}

func configureFreeLoop(file *os.File) error {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer control.Close()
	n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return err
	}
	path := "/dev/loop" + strconv.Itoa(n)
	_ = unix.Mknod(path, unix.S_IFBLK|0o660, int(unix.Mkdev(loopMajor, uint32(n)))) // only a container's /dev lacks it
	device, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer device.Close()
	cfg := unix.LoopConfig{Fd: uint32(file.Fd()), Size: sectorSize, Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_DIRECT_IO}}
	if err := unix.IoctlLoopConfigure(int(device.Fd()), &cfg); err != nil {
		return err
	}
	// The kernel may silently do without. Requests would then pass the limit of serializeRequests.
	info, err := unix.IoctlLoopGetStatus64(int(device.Fd()))
	if err == nil && info.Flags&unix.LO_FLAGS_DIRECT_IO == 0 {
		err = errors.New("this kernel has no direct I/O from a loop device to FUSE")
	}
	if err != nil {
		return errors.Join(err, detachLoop(device))
	}
	return nil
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

// openLoop opens the export's loop device, and returns nil if there is none. With O_EXCL in flags
// it refuses one that is mounted, and keeps it from being mounted.
func openLoop(export string, flags int) (*os.File, error) {
	path := findLoop(export)
	if path == "" {
		return nil, nil
	}
	device, err := os.OpenFile(path, os.O_RDONLY|flags, 0)
	if errors.Is(err, unix.ENXIO) { // it is going
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("release the volume's device, which must be unmounted: %w", err)
	}
	if findLoop(export) != path { // it went, and may be another's by now
		return nil, device.Close()
	}
	return device, nil
}

// detachLoop has a loop device go with its last user.
func detachLoop(device *os.File) error {
	if err := unix.IoctlSetInt(int(device.Fd()), unix.LOOP_CLR_FD, 0); err != nil && !errors.Is(err, unix.ENXIO) {
		return fmt.Errorf("release %s: %w", device.Name(), err)
	}
	return nil
}

// clearLoop detaches the loop device of an export whose engine has ended, if there is one.
func clearLoop(export string) error {
	device, err := openLoop(export, 0)
	if device == nil {
		return err
	}
	defer device.Close()
	return detachLoop(device)
}

// releaseLoop flushes, detaches and closes the device of a writer that runs, which may be nil, and
// waits until it is gone. It is the gate's job: no signal ends the kernel's wait for a flush, and a
// daemon that is caught in it could not be replaced by one that drops the failed copy.
func releaseLoop(ctx context.Context, export string, device *os.File) error {
	if device != nil {
		if err := errors.Join(device.Sync(), detachLoop(device), device.Close()); err != nil {
			return fmt.Errorf("take away the volume's device: %w", err)
		}
	}
	for findLoop(export) != "" {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(50 * time.Millisecond):
		}
	}
	return nil
}
