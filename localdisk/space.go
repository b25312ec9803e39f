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
		return 0, status.Errorf(codes.OutOfRange, "the smallest suitable volume has %d bytes, above the limit of %d", size, l)
	}
	return size, nil
}

// checkMaker says why this machine cannot make the file system; another one may.
func (d *Driver) checkMaker(fs string) error {
	if fs == "" {
		return nil
	}
	if _, err := exec.LookPath("mkfs." + fs); err != nil {
		return status.Errorf(codes.ResourceExhausted, "node %s does not have mkfs.%s: install it (%s), or use another file system",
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

// diskSpace describes the disk of the files, in bytes.
type diskSpace struct {
	capacity, free int64
	reserve        int64 // volumes leave it free
	margin         int64 // thin volumes leave it free beyond the reserve
}

// statDisk returns the capacity and the free space of the disk at dir.
func statDisk(dir string) (diskSpace, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return diskSpace{}, fmt.Errorf("read free space of %s: %w", dir, err)
	}
	return diskSpace{capacity: int64(fs.Blocks) * fs.Bsize, free: int64(fs.Bavail) * fs.Bsize}, nil //nolint:gosec // no disk has 2^63 bytes
}

// measureDisk is statDisk for the disk of the files, with what volumes leave free there.
func (d *Driver) measureDisk() (diskSpace, error) {
	s, err := statDisk(d.cfg.Dir)
	if err != nil {
		return s, err
	}
	if d.cfg.KeepFree != nil {
		s.reserve = d.cfg.KeepFree(s.capacity)
	}
	s.margin = computeMargin(s.capacity, s.reserve)
	return s, nil
}

// measureFree returns how large a new reserved volume in the group may be; for "" that is a file. It is
// negative where others have taken too much.
func (d *Driver) measureFree(group volumeGroup) (int64, error) {
	if group != "" {
		return group.measureFree()
	}
	disk, err := d.measureDisk()
	if err != nil {
		return 0, err
	}
	free, _, err := d.measureUnpromised()
	return free - disk.reserve, err
}

// measureUnpromised returns what is free on the disk, less what volumes and snapshots were promised and
// have no place for yet. It also returns the thin volumes in use as they were counted.
func (d *Driver) measureUnpromised() (free int64, mounts map[string]thinMount, err error) {
	d.thin.measureMounts(d.volumes)
	mounts = d.thin.copyMounts()
	for _, dir := range []imageDir{d.volumes, d.snapshots} {
		all, err := dir.listImages()
		if err != nil {
			return 0, nil, err
		}
		for _, id := range all {
			promised, err := d.measurePromised(dir, id, mounts)
			if err != nil {
				return 0, nil, err
			}
			free -= promised
		}
	}
	// The disk last: what is written meanwhile counts twice rather than not at all.
	disk, err := statDisk(d.cfg.Dir)
	return free + disk.free, mounts, err
}

// measurePromised returns how many bytes of the disk an image may take beyond those that it has.
func (d *Driver) measurePromised(dir imageDir, id string, mounts map[string]thinMount) (int64, error) {
	switch {
	case isLogical(dir.pathOf(id)):
		return 0, nil // it takes nothing of this disk
	case dir == d.snapshots && !dir.hasMark(id, sharedFile):
		return 0, nil // a snapshot that shares nothing takes no more than it has
	case dir.isThin(id):
		_, promised := dir.measureThinImage(id, mounts)
		return promised, nil
	}
	size, placed, err := dir.statImage(id)
	if errors.Is(err, errNoVolume) {
		return 0, nil
	}
	return max(size-placed, 0), err
}

// takeSpace calls take if there is room for so many bytes in the group, or for "" on the disk of
// the files; two volumes never count on the same space. Otherwise it returns a *noRoomError.
func (d *Driver) takeSpace(size int64, group volumeGroup, take func() error) error {
	return d.takeSpaceAbove(0, size, group, take)
}

// takeThinSpace is takeSpace for a thin volume, which leaves the margin free.
func (d *Driver) takeThinSpace(size int64, take func() error) error {
	disk, err := d.measureDisk()
	if err != nil {
		return err
	}
	return d.takeSpaceAbove(disk.margin, size, "", take)
}

// takeSpaceAbove is takeSpace for who leaves so many bytes free.
func (d *Driver) takeSpaceAbove(margin, size int64, group volumeGroup, take func() error) error {
	d.space.Lock()
	defer d.space.Unlock()
	d.groupAsked = time.Time{}
	free, err := d.measureFree(group)
	if err != nil {
		return err
	}
	if size > free-margin {
		return &noRoomError{node: d.cfg.NodeID, group: group, free: max(free-margin, 0), wanted: size, margin: margin}
	}
	if group != "" {
		return take()
	}
	if _, err := d.renewAllowancesLocked(size); err != nil { // thin volumes may have been allowed this room
		return err
	}
	return take()
}

// noRoomError says that a volume or a snapshot does not fit.
type noRoomError struct {
	node         string
	group        volumeGroup
	free, wanted int64
	margin       int64 // had to stay free, and is not counted in free
}

func (e *noRoomError) Error() string { return e.GRPCStatus().Err().Error() }

// GRPCStatus makes the error a status of CSI.
func (e *noRoomError) GRPCStatus() *status.Status {
	return status.Newf(codes.ResourceExhausted, "node %s has %d MiB left for volumes, but %d MiB are requested", e.node, e.free>>20, e.wanted>>20)
}
