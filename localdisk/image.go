package localdisk

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/atomicfile"
)

// imageDir has volumes, or snapshots: for each a directory with one file for its
// blocks, whose length is its size. A directory that begins with a dot is not
// finished, or half removed.
type imageDir string

const (
	imageFile  = "disk.img"
	unfinished = ".new-"
	// snapshotsDir is beside the volumes.
	snapshotsDir = ".snapshots"
	// formattedFile is there once the volume has had a file system: it is never
	// formatted again, whatever its first blocks look like.
	formattedFile = "formatted"
	// sharedFile is there when the image shares its blocks with the one that it was
	// copied from. Each of both takes its own place when it is written to.
	sharedFile = "shared"
	// sourceFile names the volume that a snapshot is of; its time is the snapshot's.
	sourceFile = "source"
	// volumePrefix begins the ids of the volumes that are made for claims.
	volumePrefix = "pvc-"
)

var (
	errNoVolume = errors.New("no such volume")
	plainName   = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]{0,127}$`)
)

// imageID derives the id of a volume or snapshot, a file name, from the name its
// creator gave it, so that a second call with the name finds what the first has made.
func imageID(name string) string {
	if plainName.MatchString(name) {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return "sha256-" + hex.EncodeToString(sum[:])
}

// pathOf returns the file that holds the image.
func (d imageDir) pathOf(id string) string { return filepath.Join(string(d), id, imageFile) }

// hasMark reports whether one of the files beside the image is there, or may be.
func (d imageDir) hasMark(id, mark string) bool {
	_, err := os.Lstat(filepath.Join(string(d), id, mark))
	return !errors.Is(err, os.ErrNotExist)
}

// statImage returns the image's size and the bytes of it that have their place on the disk;
// errNoVolume when there is none.
func (d imageDir) statImage(id string) (size, placed int64, err error) {
	if !plainName.MatchString(id) {
		return 0, 0, errNoVolume // and no way out of the directory
	}
	var st unix.Stat_t
	switch err := unix.Lstat(d.pathOf(id), &st); {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR):
		return 0, 0, errNoVolume
	case err != nil:
		return 0, 0, fmt.Errorf("read volume %s: %w", id, err)
	case st.Mode&unix.S_IFMT == unix.S_IFLNK:
		size, err = measureLogical(d.pathOf(id))
		return size, size, err
	}
	if d.hasMark(id, sharedFile) {
		return st.Size, 0, nil
	}
	return st.Size, st.Blocks * 512, nil
}

// listImages returns the ids of all images.
func (d imageDir) listImages() ([]string, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	var out []string
	for _, e := range entries {
		if plainName.MatchString(e.Name()) {
			out = append(out, e.Name())
		}
	}
	return out, nil
}

// listOwnImages returns the ids of the images that a driver has made. The directory may have more
// on it, such as the disks of virtual machines.
func (d imageDir) listOwnImages() ([]string, error) {
	all, err := d.listImages()
	return slices.DeleteFunc(all, func(id string) bool {
		info, err := os.Lstat(filepath.Join(string(d), id))
		own := strings.HasPrefix(id, volumePrefix) || filepath.Base(string(d)) == snapshotsDir || d.hasMark(id, formattedFile)
		return err == nil && !info.IsDir() || !own || !d.hasMark(id, imageFile)
	}), err
}

// ListVolumes returns the ids of the volumes and of the snapshots in a driver's directory.
func ListVolumes(dir string) (volumes, snapshots []string, err error) {
	if volumes, err = imageDir(dir).listOwnImages(); err != nil {
		return nil, nil, err
	}
	snapshots, err = imageDir(filepath.Join(dir, snapshotsDir)).listOwnImages()
	return volumes, snapshots, err
}

// CountVolumes returns how many volumes and snapshots are in a driver's directory. One that
// cannot be read counts as having one: callers delete what has none.
func CountVolumes(dir string) int {
	volumes, snapshots, err := ListVolumes(dir)
	if err != nil {
		return 1
	}
	return len(volumes) + len(snapshots)
}

// DeleteAll deletes all volumes and snapshots of a driver that has ended, with their data.
func DeleteAll(dir string) error {
	var errs []error
	for _, d := range []imageDir{imageDir(filepath.Join(dir, snapshotsDir)), imageDir(dir)} {
		all, err := d.listOwnImages()
		errs = append(errs, err, d.sweepUnfinished())
		for _, id := range all {
			errs = append(errs, d.removeImage(id))
		}
	}
	_ = unix.Rmdir(filepath.Join(dir, snapshotsDir)) // there may be none
	return errors.Join(errs...)
}

// createFile makes an empty file for an image.
func createFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("create volume: %w", err)
	}
	return f, nil
}

// createImage makes an image that is there whole or not at all: create makes it at a path,
// fill gets its directory and the image. The directory for all images must be there.
func (d imageDir) createImage(id string, create func(path string) (*os.File, error), fill func(dir string, f *os.File) error) error {
	temp := filepath.Join(string(d), unfinished+id)
	if err := errors.Join(removeDir(temp), os.Mkdir(temp, 0o700)); err != nil {
		return fmt.Errorf("create volume: %w", err)
	}
	f, err := create(filepath.Join(temp, imageFile))
	if err != nil {
		_ = removeDir(temp) // else it is swept at the next start
		return err
	}
	if err := fill(temp, f); err != nil {
		_, _ = f.Close(), removeDir(temp) // likewise
		return err
	}
	err = errors.Join(f.Sync(), f.Close(), atomicfile.SyncDir(temp))
	if err == nil {
		err = atomicfile.Rename(temp, filepath.Join(string(d), id))
	}
	if err != nil {
		return fmt.Errorf("create volume: %w", err)
	}
	return nil
}

// removeDir deletes an image's directory and, before it, the image where that is elsewhere.
func removeDir(dir string) error {
	if image := filepath.Join(dir, imageFile); isLogical(image) {
		if err := removeLogical(image); err != nil {
			return err
		}
	}
	return os.RemoveAll(dir) //nolint:wrapcheck // names the path itself
}

// growImage makes the image longer.
func (d imageDir) growImage(id string, size int64) error {
	switch {
	case !isLogical(d.pathOf(id)):
	case d.hasMark(id, formattedFile): // pods see files, and no blocks
		return growLogical(d.pathOf(id), size)
	default:
		return growByZeros(d.pathOf(id), filepath.Join(string(d), unfinished+"more-"+id), size)
	}
	f, err := os.OpenFile(d.pathOf(id), os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("grow volume: %w", err)
	}
	grow := reserveSpace
	if d.isThin(id) {
		grow = (*os.File).Truncate
	}
	if err := errors.Join(grow(f, size), f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("grow volume: %w", err)
	}
	return nil
}

// removeImage deletes the image with its data.
func (d imageDir) removeImage(id string) error {
	temp := filepath.Join(string(d), unfinished+id)
	if err := removeDir(temp); err != nil {
		return fmt.Errorf("remove volume: %w", err)
	}
	if err := atomicfile.Rename(filepath.Join(string(d), id), temp); err != nil {
		return fmt.Errorf("remove volume: %w", err)
	}
	if err := removeDir(temp); err != nil {
		if isLogical(filepath.Join(temp, imageFile)) { // something still uses it: it can be tried again
			err = errors.Join(err, atomicfile.Rename(temp, filepath.Join(string(d), id)))
		}
		return fmt.Errorf("remove volume: %w", err)
	}
	if err := atomicfile.SyncDir(string(d)); err != nil {
		return fmt.Errorf("remove volume: %w", err)
	}
	return nil
}

// sweepUnfinished removes what was being made or removed when the driver died.
func (d imageDir) sweepUnfinished() error {
	entries, err := os.ReadDir(string(d))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list volumes: %w", err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), unfinished) {
			err = errors.Join(err, removeDir(filepath.Join(string(d), e.Name())))
		}
	}
	return err
}

// reserveSpace gives the file its size and all of its place on the disk: whatever else
// fills the disk later, what was promised to a database can be written. Some file
// systems cannot do that; there the file is sparse.
func reserveSpace(f *os.File, size int64) error {
	if err := unix.Fallocate(int(f.Fd()), 0, 0, size); err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("reserve space: %w", err)
	}
	return f.Truncate(size) //nolint:wrapcheck // names the path itself
}

// writeMark makes one of the files beside an image.
func writeMark(dir, name, content string) error {
	if err := atomicfile.WriteSynced(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
		return fmt.Errorf("write volume metadata: %w", err)
	}
	return nil
}
