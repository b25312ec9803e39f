package localdisk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// volumeGroup is the name of an LVM volume group, "" for none. A volume in a group has the
// same directory as the others; its image there is a link to the logical volume.
type volumeGroup string

// logicalPrefix begins the names of the logical volumes that are made here.
const logicalPrefix = "skein-"

// runLVM calls one of LVM's programs and returns what it printed.
func runLVM(name string, args ...string) (string, error) {
	var out, complaints bytes.Buffer
	cmd := exec.Command(name, args...) //nolint:noctx // LVM must not be killed in the middle
	cmd.Stdout, cmd.Stderr = &out, &complaints
	err := cmd.Run()
	if errors.Is(err, exec.ErrNotFound) {
		return "", fmt.Errorf("%s is not installed on this machine: install lvm2: %w", name, err)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, strings.Join(strings.Fields(complaints.String()), " "))
	}
	return strings.TrimSpace(out.String()), nil
}

// measureFree returns how many bytes of the group no volume has.
func (g volumeGroup) measureFree() (int64, error) {
	out, err := runLVM("vgs", "--noheadings", "--nosuffix", "--units", "b", "-o", "vg_free", string(g))
	if err != nil {
		return 0, err
	}
	free, err := strconv.ParseInt(out, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read free space of volume group %s: %w", g, err)
	}
	return free, nil
}

// createLogical makes a logical volume and a link to it, the link first: by that it is found
// if this is cut off.
func (g volumeGroup) createLogical(link, id string, size int64) error {
	if err := os.Symlink(filepath.Join("/dev", string(g), logicalPrefix+id), link); err != nil {
		return fmt.Errorf("create volume: %w", err)
	}
	// Without the marks of an old file system, which would be taken for the new volume's.
	_, err := runLVM("lvcreate", "--yes", "--wipesignatures", "y", "--zero", "y", "--name", logicalPrefix+id, "--size", strconv.FormatInt(size, 10)+"b", string(g))
	return err
}

// openEmpty opens a new logical volume. A raw one is filled with zeros, by the disk itself
// where that can do it: it would show what others have deleted.
func openEmpty(image string, raw bool) (*os.File, error) {
	f, err := openLogical(image)
	if err != nil || !raw {
		return f, err
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err == nil {
		err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_ZERO_RANGE|unix.FALLOC_FL_KEEP_SIZE, 0, size)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("clear volume: %w", err), f.Close())
	}
	return f, nil
}

// isLogical reports whether the image is a link to a logical volume.
func isLogical(image string) bool {
	info, err := os.Lstat(image)
	return err == nil && info.Mode()&os.ModeSymlink != 0
}

// groupOf returns the volume group that has the image, "" for a file.
func groupOf(image string) volumeGroup {
	name, err := nameLogical(image)
	if err != nil {
		return ""
	}
	return volumeGroup(filepath.Dir(name))
}

// nameLogical returns the logical volume of an image as LVM's programs take it.
func nameLogical(image string) (string, error) {
	device, err := os.Readlink(image)
	if err != nil {
		return "", fmt.Errorf("read volume: %w", err)
	}
	return strings.TrimPrefix(device, "/dev/"), nil
}

// openLogical opens the logical volume of an image, and has LVM show it where it does not,
// as after a boot of some machines.
func openLogical(image string) (*os.File, error) {
	name, err := nameLogical(image)
	if err != nil {
		return nil, err
	}
	device := "/dev/" + name
	f, err := os.OpenFile(device, os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		if _, err := runLVM("lvchange", "--activate", "y", name); err != nil {
			return nil, err
		}
		f, err = os.OpenFile(device, os.O_RDWR, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("open logical volume: %w", err)
	}
	return f, nil
}

// measureLogical returns the size of an image's logical volume.
func measureLogical(image string) (int64, error) {
	f, err := openLogical(image)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // only looked at
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return 0, fmt.Errorf("read size of logical volume: %w", err)
	}
	return size, nil
}

// growLogical makes the logical volume of an image larger, by extents of the group that are named
// as LVM's programs take them; without any by whichever are free.
func growLogical(image string, size int64, by ...string) error {
	name, err := nameLogical(image)
	if err != nil {
		return err
	}
	_, err = runLVM("lvextend", append([]string{"--size", strconv.FormatInt(size, 10) + "b", name}, by...)...)
	return err
}

// growByZeros makes a raw logical volume larger. Its pods see new blocks at once, and in them what
// others have deleted: so these are a volume of their own first, until they have been filled with
// zeros. temp is a directory for that, which is removed.
func growByZeros(image, temp string, size int64) (err error) {
	have, err := measureLogical(image)
	if err != nil {
		return err
	}
	name, err := nameLogical(image)
	if err != nil {
		return err
	}
	if err := errors.Join(removeDir(temp), os.Mkdir(temp, 0o700)); err != nil {
		return fmt.Errorf("grow volume: %w", err)
	}
	defer func() { err = errors.Join(err, removeDir(temp)) }()
	group, logical, _ := strings.Cut(name, "/")
	more := filepath.Join(temp, imageFile)
	if err := volumeGroup(group).createLogical(more, "more-"+strings.TrimPrefix(logical, logicalPrefix), size-have); err != nil {
		return err
	}
	f, err := openEmpty(more, true)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("clear volume: %w", err)
	}
	if name, err = nameLogical(more); err != nil {
		return err
	}
	extents, err := runLVM("lvs", "--noheadings", "-o", "seg_pe_ranges", name)
	if err != nil {
		return err
	}
	if err := removeLogical(more); err != nil {
		return err
	}
	// If another volume has taken some of them since, this fails, and is tried again.
	return growLogical(image, size, strings.Fields(extents)...)
}

// removeLogical deletes the logical volume of an image; for one that is gone, or that never
// was, there is nothing to do.
func removeLogical(image string) error {
	name, err := nameLogical(image)
	if err != nil {
		return err
	}
	group, _, _ := strings.Cut(name, "/")
	all, err := runLVM("lvs", "--noheadings", "-o", "vg_name,lv_name", "--separator", "/", group)
	if err != nil {
		return err
	}
	for line := range strings.Lines(all) {
		if strings.TrimSpace(line) == name {
			_, err = runLVM("lvremove", "--yes", name)
			return err
		}
	}
	return nil
}
