package localdisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"skein.dev/skein/api/sleep"
)

const (
	// thinFile is beside an image that takes its place on the disk as it is written to.
	thinFile = "thin"
	// largestJournal is that of the largest ext4.
	largestJournal = 1 << 30
	// A volume is trimmed when it keeps trimSlack bytes that it does not use. That is looked at every trimPeriod.
	trimSlack  = 16 << 20
	trimPeriod = 10 * time.Second
	// keptPeriod is the time for which allowances rely on one answer of KeepFree, which reads files.
	keptPeriod = 30 * time.Second
)

// isThinImage reports whether the image at a path is thin.
func isThinImage(image string) bool {
	_, err := os.Lstat(filepath.Join(filepath.Dir(image), thinFile))
	return err == nil
}

// isThin reports whether a volume is thin, or a snapshot is of one.
func (d imageDir) isThin(id string) bool { return isThinImage(d.pathOf(id)) }

// makesThin reports whether a new volume with these parameters and this file system is thin. Those that
// cannot be held to an allowance are reserved, whatever their class says.
func (d *Driver) makesThin(parameters map[string]string, fs string) bool {
	return parameters[parameterProvisioning] == provisionThin && fs == "ext4" && d.cfg.VolumeGroup == "" && canWithhold()
}

// imageRef names a volume or a snapshot; the zero value names none.
type imageRef struct {
	dir imageDir
	id  string
}

// createSparse makes the image of a thin volume at a path, with the place for a copy of from.
func (d *Driver) createSparse(path string, size int64, from imageRef) (f *os.File, err error) {
	var copied, taken int64
	if from.id != "" {
		if copied, err = from.dir.measureCopy(from.id); err != nil {
			return nil, err
		}
		taken = readSuperblock(from.dir.pathOf(from.id)).countTaken()
	}
	if f, err = createFile(path); err != nil {
		return nil, err
	}
	err = d.takeThinSpace(max(estimateOverhead(size), copied, taken), func() error {
		if err := errors.Join(f.Truncate(size), writeMark(filepath.Dir(path), thinFile, "")); err != nil || copied == 0 {
			return err
		}
		return from.dir.reserveCopy(from.id, f)
	})
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// measureThinImage returns how many bytes a thin image has on the disk, and how many more it was
// promised: those that its file system has taken, and at least its overhead. What a file has preallocated
// is a hole in the image, and no allowance holds up writes to it.
func (d imageDir) measureThinImage(id string, mounts map[string]thinMount) (placed, promised int64) {
	var st unix.Stat_t
	if unix.Stat(d.pathOf(id), &st) != nil {
		return 0, 0 // removed meanwhile
	}
	placed = st.Blocks * 512
	if m, ok := mounts[id]; ok {
		promised = max(m.taken-placed, 0)
	} else if filepath.Base(string(d)) != snapshotsDir {
		promised = max(d.measureNeed(id, st.Size)-placed, 0)
	}
	if d.hasMark(id, sharedFile) {
		promised += placed
	}
	return placed, promised
}

// measureNeed returns how many bytes of the disk a thin volume of a size needs while it is not mounted.
func (d imageDir) measureNeed(id string, size int64) int64 {
	return max(estimateOverhead(size), min(readSuperblock(d.pathOf(id)).countTaken(), size))
}

// ThinSpace says how much room the thin volumes of a node have, in bytes.
type ThinSpace struct {
	// Capacity is the size of their disk.
	Capacity int64
	// Room is what they may still take of it together.
	Room int64
	// Wanted is the free space of those that are in use, by their sizes.
	Wanted int64
}

// MeasureThinSpace returns how much room the thin volumes have.
func (d *Driver) MeasureThinSpace() (ThinSpace, error) {
	disk, err := d.measureDisk()
	if err != nil {
		return ThinSpace{}, err
	}
	room, mounts, err := d.measureRoom(disk.reserve + disk.margin)
	s := ThinSpace{Capacity: disk.capacity, Room: max(room, 0)}
	for _, m := range mounts {
		s.Wanted += m.describeDemand().free
	}
	return s, err
}

// measureRoom returns what the thin volumes in use may take together if so many bytes are to stay
// free, and those volumes as they were counted.
func (d *Driver) measureRoom(kept int64) (room int64, mounts map[string]thinMount, err error) {
	if room, mounts, err = d.measureUnpromised(); err != nil {
		return 0, nil, err
	}
	room -= kept
	if allowed, found := measureNeighbors(d.cfg.Dir, mounts); found {
		room = (room - allowed) / 2 // the other half is for the neighbors to grow into
	}
	return room, mounts, nil
}

// renewAllowances divides the disk's room among the thin volumes. It returns when that is due again.
func (d *Driver) renewAllowances() (time.Duration, error) {
	d.space.Lock()
	defer d.space.Unlock()
	return d.renewAllowancesLocked(0)
}

// renewAllowancesLocked is renewAllowances for who holds d.space, and is about to take so many bytes.
func (d *Driver) renewAllowancesLocked(taking int64) (time.Duration, error) {
	if len(d.thin.copyMounts()) == 0 {
		return longestRound, nil
	}
	if time.Since(d.keptAsked) > keptPeriod {
		disk, err := d.measureDisk()
		if err != nil {
			return longestRound, err
		}
		d.kept, d.keptAsked = disk.reserve+disk.margin, time.Now()
	}
	room, mounts, err := d.measureRoom(d.kept + taking)
	if err != nil {
		return longestRound, err
	}
	demands, allowances, err := d.thin.setAllowances(room, mounts)
	return chooseRound(demands, allowances), err
}

// keepAllowances renews the allowances until ctx ends. Without thin volumes in use it does not wake.
func (d *Driver) keepAllowances(ctx context.Context) {
	for failing := false; ; {
		round, err := d.renewAllowances()
		if err != nil && !failing {
			d.cfg.Log.WarnContext(ctx, "cannot give thin volumes more space", "err", err)
		}
		failing = err != nil
		var due <-chan time.Time
		if len(d.thin.copyMounts()) > 0 {
			due = time.After(round)
		}
		select {
		case <-ctx.Done():
			return
		case <-d.thin.added:
		case <-due:
		}
	}
}

// limitVolume gives a thin volume that was just mounted its first allowance. No pod may have it before.
func (d *Driver) limitVolume(ctx context.Context, id string) error {
	if err := d.thin.addMount(d.volumes, id); err != nil {
		return err
	}
	round, err := d.renewAllowances()
	if _, found := measureNeighbors(d.cfg.Dir, d.thin.copyMounts()); found && err == nil && round < longestRound {
		// A neighbor that was alone has all of the room until its next round.
		if err = sleep.For(ctx, longestRound+shortestRound); err == nil {
			_, err = d.renewAllowances()
		}
	}
	if d.thin.copyMounts()[id].withheld == 0 {
		d.thin.removeMount(id)
		return errors.Join(fmt.Errorf("thin volume %s cannot be kept from filling the disk: make /sys writable, or delete %s to reserve its whole size",
			id, filepath.Join(d.cfg.Dir, id, thinFile)), err)
	}
	return nil
}

// checkRoomToMount refuses to mount a thin volume on a full disk. Its journal may have to be replayed
// into holes of the image, and e2fsck may drop a journal whose replay has failed.
func (d *Driver) checkRoomToMount(id string) error {
	size, _, err := d.volumes.statImage(id)
	if err != nil || !d.volumes.isThin(id) {
		return err
	}
	disk, err := statDisk(d.cfg.Dir)
	if need := min(estimateOverhead(size), largestJournal); err == nil && disk.free < need {
		return status.Errorf(codes.ResourceExhausted, "the disk of %s is full: volume %s will be mounted once %d MiB are free", d.cfg.Dir, id, need>>20)
	}
	return err
}

// keepTrimmed gives the disk back what thin volumes have freed, until ctx ends. The mount option
// discard does most of that at once, but ext4 drops discards while it is short of blocks.
func (d *Driver) keepTrimmed(ctx context.Context) {
	for sleep.For(ctx, trimPeriod) == nil {
		if err := d.trimVolumes(); err != nil {
			d.cfg.Log.DebugContext(ctx, "cannot trim thin volumes", "err", err)
		}
	}
}

// trimVolumes trims the thin volumes that have more of the disk than they use.
func (d *Driver) trimVolumes() (errs error) {
	for id, m := range d.thin.copyMounts() {
		if m.placed-m.taken < m.untrimmable+trimSlack {
			continue
		}
		unlock, err := d.lockVolume(id)
		if err != nil {
			continue // it is trimmed the next time
		}
		if d.thin.copyMounts()[id].path == m.path { // else it was unmounted meanwhile
			errs = errors.Join(errs, trimFileSystem(m.path))
			d.thin.noteTrim(d.volumes, id)
		}
		unlock()
	}
	return errs
}
