package localdisk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/utils/exec"
)

// attachTries bounds how often another program may take the free loop device
// that the kernel named.
const attachTries = 16

// sectorSize is that of every volume's device. Left to itself the kernel chooses it by
// the image's place, and a copy could not be mounted where its original was.
const sectorSize = 512

// attachLoop returns the loop device of the image, a new one if it has none.
// One that is made here goes with its last user when autoclear is set: a mount
// counts as a user.
func attachLoop(image string, autoclear bool) (blockDevice, error) {
	if dev, err := findLoop(image); err != nil || dev.File != nil {
		return dev, err
	}
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return blockDevice{}, fmt.Errorf("open volume: %w", err)
	}
	defer func() { _ = f.Close() }() // the device holds it from here
	control, err := openLoopControl()
	if err != nil {
		return blockDevice{}, err
	}
	defer func() { _ = control.Close() }() // only asked
	thin := isThinImage(image)
	for range attachTries {
		n, err := findFreeLoop(control, thin)
		if err != nil {
			return blockDevice{}, fmt.Errorf("find a free loop device: %w", err)
		}
		dev, err := openLoop(n)
		if err != nil {
			return blockDevice{}, err
		}
		err = configureLoop(dev, f, autoclear)
		if err == nil {
			if !thin {
				refuseDiscards(dev)
			}
			return dev, nil
		}
		if err := errors.Join(err, dev.Close()); !errors.Is(err, unix.EBUSY) {
			return blockDevice{}, fmt.Errorf("attach volume to a loop device: %w", err)
		}
	}
	return blockDevice{}, errors.New("attach volume: every free loop device was taken by another program")
}

// findFreeLoop returns the number of a loop device that shows no file. If it must pass discards on, those
// that no longer do are passed over, and a new one is added if need be.
func findFreeLoop(control *os.File, discards bool) (int, error) {
	n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil || !discards {
		return n, err //nolint:wrapcheck // the caller says what it was for
	}
	for refusesDiscards(n) || readSetting(fmt.Sprintf("/sys/block/loop%d/loop/backing_file", n)) != "" {
		n++
	}
	if err := unix.IoctlSetInt(int(control.Fd()), unix.LOOP_CTL_ADD, n); err != nil && !errors.Is(err, unix.EEXIST) {
		return 0, err //nolint:wrapcheck // as above
	}
	return n, nil
}

// openLoopControl opens the device that hands out loop devices, and has the
// kernel load its module where that is missing.
func openLoopControl() (*os.File, error) {
	const control = "/dev/loop-control"
	f, err := os.OpenFile(control, os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ENODEV) {
		_ = exec.New().Command("modprobe", "loop").Run() // what follows tells
		f, err = os.OpenFile(control, os.O_RDWR, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("this machine has no loop devices, which local volumes need (modprobe loop): %w", err)
	}
	return f, nil
}

// openLoop opens a loop device, and makes its node where nothing does so for
// us: in a container's /dev.
func openLoop(n int) (blockDevice, error) {
	path := "/dev/loop" + strconv.Itoa(n)
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		const loopMajor = 7
		if err := unix.Mknod(path, unix.S_IFBLK|0o660, int(unix.Mkdev(loopMajor, uint32(n)))); err != nil && !errors.Is(err, unix.EEXIST) { //nolint:gosec // a minor number
			return blockDevice{}, fmt.Errorf("create %s: %w", path, err)
		}
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return blockDevice{}, fmt.Errorf("open loop device: %w", err)
	}
	return blockDevice{f}, nil
}

// configureLoop shows the file on the device. Direct I/O keeps its pages from
// being cached twice; not every file system can do it, nor for every file.
func configureLoop(dev blockDevice, file *os.File, autoclear bool) error {
	flags := uint32(unix.LO_FLAGS_DIRECT_IO)
	if autoclear {
		flags |= unix.LO_FLAGS_AUTOCLEAR
	}
	cfg := unix.LoopConfig{Fd: uint32(file.Fd()), Size: sectorSize} //nolint:gosec // a file descriptor
	cfg.Info.Flags = flags
	copy(cfg.Info.File_name[:len(cfg.Info.File_name)-1], filepath.Base(filepath.Dir(file.Name()))) // for losetup's list
	err := unix.IoctlLoopConfigure(int(dev.Fd()), &cfg)
	if errors.Is(err, unix.EINVAL) {
		cfg.Info.Flags &^= unix.LO_FLAGS_DIRECT_IO
		err = unix.IoctlLoopConfigure(int(dev.Fd()), &cfg)
	}
	return err //nolint:wrapcheck // the caller looks at it
}

// findLoop returns the loop device that shows the image, a zero one if there
// is none.
func findLoop(image string) (blockDevice, error) {
	var want unix.Stat_t
	if err := unix.Stat(image, &want); err != nil {
		return blockDevice{}, fmt.Errorf("read volume: %w", err)
	}
	attached, err := filepath.Glob("/sys/block/loop*/loop") // only there while something is attached
	if err != nil {
		return blockDevice{}, fmt.Errorf("list loop devices: %w", err)
	}
	for _, path := range attached {
		// Only devices with a file of this name are opened: others may be forbidden
		// to us, or in use by programs that mind.
		file, err := os.ReadFile(filepath.Join(path, "backing_file"))
		if err != nil || !strings.Contains(string(file), filepath.Join("/", filepath.Base(filepath.Dir(image)), imageFile)) {
			continue // another's, or gone meanwhile
		}
		n, err := strconv.Atoi(filepath.Base(filepath.Dir(path))[len("loop"):])
		if err != nil {
			continue // some other device's name
		}
		dev, err := openLoop(n)
		if err != nil {
			return blockDevice{}, err
		}
		info, err := unix.IoctlLoopGetStatus64(int(dev.Fd()))
		if err == nil && info.Inode == want.Ino && info.Device == want.Dev {
			return dev, nil
		}
		_ = dev.Close() // another's, or gone meanwhile
	}
	return blockDevice{}, nil
}

// detachLoop takes the image's loop device away, if it has one.
func detachLoop(image string) error {
	dev, err := findLoop(image)
	if err != nil || dev.File == nil {
		return err
	}
	err = unix.IoctlSetInt(int(dev.Fd()), unix.LOOP_CLR_FD, 0)
	if errors.Is(err, unix.ENXIO) {
		err = nil // it went by itself
	}
	return errors.Join(err, dev.Close())
}

// growLoop has the device take the file's new length.
func growLoop(dev blockDevice) error {
	if err := unix.IoctlSetInt(int(dev.Fd()), unix.LOOP_SET_CAPACITY, 0); err != nil {
		return fmt.Errorf("grow loop device: %w", err)
	}
	return nil
}

// DetachAll takes away the loop devices of all volumes in dir. It is for a
// machine whose pods have ended and whose file systems are unmounted.
func DetachAll(dir string) error {
	images, err := filepath.Glob(filepath.Join(dir, "*", imageFile))
	if err != nil {
		return fmt.Errorf("list volumes: %w", err)
	}
	for _, image := range images {
		err = errors.Join(err, detachDevice(image))
	}
	return err
}
