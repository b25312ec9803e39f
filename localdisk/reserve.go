package localdisk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// refuseDiscards keeps fstrim and mkfs from punching holes into the image of a loop device. Where
// /sys cannot be written they still do, and reserveAll fills the holes. Recent kernels keep the
// setting for the device's later users, and take no other value after 0.
func refuseDiscards(dev blockDevice) {
	limit := filepath.Join("/sys/block", filepath.Base(dev.Name()), "queue", "discard_max_bytes")
	if f, err := os.OpenFile(limit, os.O_WRONLY, 0); err == nil {
		_, _ = f.WriteString("0") // see above
		_ = f.Close()
	}
}

// refusesDiscards reports whether a loop device is left from a volume that refused discards.
func refusesDiscards(n int) bool {
	queue := fmt.Sprintf("/sys/block/loop%d/queue/", n)
	return readSetting(queue+"discard_max_bytes") == "0" && readSetting(queue+"discard_max_hw_bytes") != "0"
}

// reserveAll calls reserveAgain for all volumes. A loop device punches a hole also for a request
// to write zeros, and ext4 makes such requests for hours after it was made or has grown.
func (d *Driver) reserveAll() error {
	all, err := d.volumes.listOwnImages()
	for _, id := range all {
		err = errors.Join(err, d.reserveAgain(id))
	}
	return err
}

// reserveAgain gives the holes in a volume's image their place on the disk back, unless that
// has been taken by others. The volume may be in use: no byte of it changes.
func (d *Driver) reserveAgain(id string) error {
	path := d.volumes.pathOf(id)
	if isLogical(path) || d.volumes.isThin(id) || d.volumes.hasMark(id, sharedFile) {
		return nil
	}
	size, placed, err := d.volumes.statImage(id)
	if err != nil || placed >= size {
		return err
	}
	d.space.Lock()
	defer d.space.Unlock()
	if free, err := d.measureFree(""); err != nil || free < 0 { // the holes count as taken
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("reserve space of volume %s: %w", id, err)
	}
	defer func() { _ = f.Close() }() // nothing was written
	if err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, size); err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("reserve space of volume %s: %w", id, err)
	}
	return nil
}
