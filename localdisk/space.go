package localdisk

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	defaultSize = 1 << 30
	// sizeUnit is what sizes are rounded up to.
	sizeUnit = 1 << 20
)

// fileSystems lists the file systems that the driver makes, with the size below which they have no
// room for their journals.
func fileSystems() map[string]int64 { return map[string]int64{"ext4": 16 << 20, "xfs": 300 << 20} }

// fileSystemOf returns the file system that the volume is to have, "" for a raw device.
func fileSystemOf(all []*csi.VolumeCapability) string {
	for _, c := range all {
		if m := c.GetMount(); m != nil {
			return cmp.Or(m.FsType, "ext4")
		}
	}
	return ""
}

// chooseSize returns the size of a volume with this file system for which r was asked.
func chooseSize(r *csi.CapacityRange, fs string) (int64, error) {
	size := r.GetRequiredBytes()
	switch {
	case size < 0 || r.GetLimitBytes() < 0:
		return 0, status.Error(codes.InvalidArgument, "a size is negative")
	case size == 0:
		size = defaultSize
		if l := r.GetLimitBytes(); l > 0 {
			size = min(size, l/sizeUnit*sizeUnit)
		}
	}
	size = (max(size, fileSystems()[fs]) + sizeUnit - 1) / sizeUnit * sizeUnit
	if l := r.GetLimitBytes(); l > 0 && size > l {
		return 0, status.Errorf(codes.OutOfRange, "the smallest volume that does has %d bytes, above the limit of %d", size, l)
	}
	return size, nil
}

// checkMaker says why this machine cannot make the file system; another one may.
func (d *Driver) checkMaker(fs string) error {
	if fs == "" {
		return nil
	}
	if _, err := exec.LookPath("mkfs." + fs); err != nil {
		return status.Errorf(codes.ResourceExhausted, "node %s has no program mkfs.%s: install it (%s), or use another file system",
			d.cfg.NodeID, fs, map[string]string{"xfs": "package xfsprogs", "ext4": "package e2fsprogs"}[fs])
	}
	return nil
}

// groupPeriod is the time for which the free space of a volume group is remembered that was
// not changed from here: to ask LVM has it read all disks.
const groupPeriod = 10 * time.Minute

// measureCapacity returns how large a new volume may be.
func (d *Driver) measureCapacity() (int64, error) {
	group := volumeGroup(d.cfg.VolumeGroup)
	if group == "" {
		free, err := d.measureFree("")
		return max(free, 0) / sizeUnit * sizeUnit, err
	}
	d.space.Lock()
	defer d.space.Unlock()
	if d.groupAsked.IsZero() || time.Since(d.groupAsked) > groupPeriod {
		free, err := group.measureFree()
		if err != nil {
			return 0, err
		}
		d.groupFree, d.groupAsked = free, time.Now()
	}
	return d.groupFree, nil
}

// forgetCapacity is called when volumes have changed.
func (d *Driver) forgetCapacity() {
	d.space.Lock()
	defer d.space.Unlock()
	d.groupAsked = time.Time{}
}

// measureDisk returns how many bytes are free on the disk of the files, and how many volumes leave alone.
func (d *Driver) measureDisk() (free, reserve int64, err error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(d.cfg.Dir, &fs); err != nil {
		return 0, 0, fmt.Errorf("read free space of %s: %w", d.cfg.Dir, err)
	}
	if d.cfg.KeepFree != nil {
		reserve = d.cfg.KeepFree(int64(fs.Blocks) * fs.Bsize) //nolint:gosec // no disk has 2^63 bytes
	}
	return int64(fs.Bavail) * fs.Bsize, reserve, nil //nolint:gosec // likewise
}

// measureFree returns how large a new volume in the group may be. For "" that is a file: it may have
// what is free on the disk, less a reserve and less what volumes and snapshots were promised and
// have no place for yet. That is negative where others have taken too much.
func (d *Driver) measureFree(group volumeGroup) (int64, error) {
	if group != "" {
		return group.measureFree()
	}
	free, reserve, err := d.measureDisk()
	if err != nil {
		return 0, err
	}
	promised := int64(0)
	for _, dir := range []imageDir{d.volumes, d.snapshots} {
		all, err := dir.listImages()
		if err != nil {
			return 0, err
		}
		for _, id := range all {
			if isLogical(dir.pathOf(id)) {
				continue // it takes nothing of this disk
			}
			size, placed, err := dir.statImage(id)
			if errors.Is(err, errNoVolume) || dir == d.snapshots && !dir.hasMark(id, sharedFile) {
				continue // a snapshot that shares nothing takes no more than it has
			}
			if err != nil {
				return 0, err
			}
			promised += max(size-placed, 0)
		}
	}
	return free - reserve - promised, nil
}

// takeSpace calls take if there is room for so many bytes in the group, or for "" on the disk of
// the files; two volumes never count on the same space. Otherwise it returns a *noRoomError.
func (d *Driver) takeSpace(size int64, group volumeGroup, take func() error) error {
	d.space.Lock()
	defer d.space.Unlock()
	d.groupAsked = time.Time{}
	free, err := d.measureFree(group)
	if err != nil {
		return err
	}
	if size > free {
		return &noRoomError{node: d.cfg.NodeID, group: group, free: max(free, 0), wanted: size}
	}
	return take()
}

// noRoomError says that a volume or a snapshot does not fit.
type noRoomError struct {
	node         string
	group        volumeGroup
	free, wanted int64
}

func (e *noRoomError) Error() string { return e.GRPCStatus().Err().Error() }

// GRPCStatus makes the error a status of CSI.
func (e *noRoomError) GRPCStatus() *status.Status {
	return status.Newf(codes.ResourceExhausted, "node %s has %d MiB left for volumes, %d MiB are wanted", e.node, e.free>>20, e.wanted>>20)
}
