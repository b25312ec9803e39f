package localdisk

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// copyInto fills an image with the blocks of another. Where the file system can, both
// share them (reflink), else only what was written is copied. Holes stay as they are in
// the new file, which must hold nothing but zeros.
func (d imageDir) copyInto(ctx context.Context, id, dir string, to *os.File) error {
	from, err := os.Open(d.pathOf(id))
	if err != nil {
		return fmt.Errorf("open source: %w", err)
	}
	defer func() { _ = from.Close() }() // only read
	if d.hasMark(id, formattedFile) {
		if err := writeMark(dir, formattedFile, ""); err != nil {
			return err
		}
	}
	size, _, err := d.statImage(id)
	if err != nil {
		return err
	}
	info, err := to.Stat()
	if err != nil {
		return fmt.Errorf("read copy: %w", err)
	}
	if err := unix.IoctlFileClone(int(to.Fd()), int(from.Fd())); err == nil {
		return errors.Join(to.Truncate(max(size, info.Size())), writeMark(dir, sharedFile, ""))
	}
	if err := d.checkStill(id); err != nil {
		return err
	}
	if info.Size() < size {
		if err := to.Truncate(size); err != nil {
			return fmt.Errorf("extend copy to the size of its source: %w", err)
		}
	}
	return eachWritten(from, func(at, end int64) error { return copyRange(ctx, to, from, at, end) })
}

// checkStill refuses an image that a pod has as a raw device. Nothing holds up its writes, so a
// copy that takes time would be of many moments, which is worse than a power cut.
func (d imageDir) checkStill(id string) error {
	if d.hasMark(id, frozenFile) {
		return nil
	}
	dev, err := findDevice(d.pathOf(id))
	if err != nil || dev.File == nil {
		return err
	}
	_ = dev.Close() // it stays attached
	return status.Errorf(codes.FailedPrecondition,
		"volume %s is in use as a raw block device, and this disk cannot copy it atomically (xfs and btrfs can): it will be copied once its pod has terminated", id)
}

// eachWritten calls f for each part of the file that is no hole.
func eachWritten(file *os.File, f func(at, end int64) error) error {
	for end := int64(0); ; {
		at, err := unix.Seek(int(file.Fd()), end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return nil // holes from here on
		}
		if err == nil {
			end, err = unix.Seek(int(file.Fd()), at, unix.SEEK_HOLE)
		}
		if err != nil {
			return fmt.Errorf("find written blocks: %w", err)
		}
		if err := f(at, end); err != nil {
			return err
		}
	}
}

// copyRange copies a part of a file to the same place in another, until ctx ends.
func copyRange(ctx context.Context, to, from *os.File, at, end int64) error {
	buf := make([]byte, min(end-at, sizeUnit))
	for at < end && ctx.Err() == nil {
		part := buf[:min(end-at, int64(len(buf)))]
		if _, err := from.ReadAt(part, at); err != nil {
			return fmt.Errorf("read source: %w", err)
		}
		if _, err := to.WriteAt(part, at); err != nil {
			return fmt.Errorf("write copy: %w", err)
		}
		at += int64(len(part))
	}
	return ctx.Err() //nolint:wrapcheck // says why it was given up
}

// measureCopy returns how many bytes a copy of the image takes.
func (d imageDir) measureCopy(id string) (sum int64, err error) {
	err = d.eachPart(id, func(at, end int64) error { sum += end - at; return nil })
	return sum, err
}

// reserveCopy gives an empty file the place on the disk that a copy of the image takes, where the
// file system can do that.
func (d imageDir) reserveCopy(id string, to *os.File) error {
	return d.eachPart(id, func(at, end int64) error {
		if err := unix.Fallocate(int(to.Fd()), 0, at, end-at); err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
			return fmt.Errorf("reserve space for the copy: %w", err)
		}
		return nil
	})
}

// eachPart calls f for each part of the image that is no hole.
func (d imageDir) eachPart(id string, f func(at, end int64) error) error {
	image, err := os.Open(d.pathOf(id))
	if err != nil {
		return fmt.Errorf("open volume: %w", err)
	}
	defer func() { _ = image.Close() }() // only looked at
	return eachWritten(image, f)
}
