package localdisk

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// blockDevice is an open device that shows a volume: a loop device, or a logical volume.
type blockDevice struct{ *os.File }

// attachDevice returns the image's device, and makes it if there is none; see attachLoop.
func attachDevice(image string, autoclear bool) (blockDevice, error) {
	if isLogical(image) {
		f, err := openLogical(image)
		return blockDevice{f}, err
	}
	return attachLoop(image, autoclear)
}

// findDevice returns the image's device, a zero one if it has none.
func findDevice(image string) (blockDevice, error) {
	if isLogical(image) {
		f, err := openLogical(image)
		return blockDevice{f}, err
	}
	return findLoop(image)
}

// detachDevice takes the image's device away where it was made for its users alone.
func detachDevice(image string) error {
	if isLogical(image) {
		return nil
	}
	return detachLoop(image)
}

// growDevice has the image's device take its new length.
func growDevice(image string, dev blockDevice) error {
	if isLogical(image) {
		return nil // it has grown with the volume
	}
	return growLoop(dev)
}

// isInUse reports whether the image is mounted, or shown as a device.
func isInUse(image string) (bool, error) {
	if isLogical(image) {
		name, err := nameLogical(image)
		if err != nil {
			return false, err
		}
		f, err := os.OpenFile("/dev/"+name, os.O_RDONLY|unix.O_EXCL, 0)
		switch {
		case errors.Is(err, unix.EBUSY):
			return true, nil
		case errors.Is(err, os.ErrNotExist):
			return false, nil
		case err != nil:
			return false, fmt.Errorf("look for users of volume: %w", err)
		}
		return false, f.Close() //nolint:wrapcheck // only looked at
	}
	dev, err := findLoop(image)
	if err != nil || dev.File == nil {
		return false, err
	}
	return true, dev.Close() //nolint:wrapcheck // only looked at
}
