package localdisk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// thinMount is a thin volume whose file system is mounted, as it was last measured.
type thinMount struct {
	path, device string // where it is mounted, and from what: "loop3"
	number       uint64 // of the device

	blockSize int64
	free      int64 // blocks, the withheld ones included
	withheld  int64 // blocks; 0 before the first allowance
	// least is how many blocks are always withheld: one more than by default, which tells other
	// drivers that the volume has an allowance.
	least int64

	taken       int64 // bytes that the file system has handed out, or needs itself
	takenBefore int64 // at the last round
	placed      int64 // bytes that the image has on the disk
	untrimmable int64 // by how much placed exceeded taken after the last trim
}

// describeDemand returns what the volume could use.
func (m *thinMount) describeDemand() demand {
	return demand{free: max(m.free-m.least, 0) * m.blockSize, grown: max(m.taken-m.takenBefore, 0)}
}

// measureUse reads how much the volume has taken of its file system and of the disk.
func (m *thinMount) measureUse(image string) error {
	var root, file unix.Stat_t
	var fs unix.Statfs_t
	if err := errors.Join(unix.Stat(image, &file), unix.Statfs(m.path, &fs), unix.Stat(m.path, &root)); err != nil {
		return fmt.Errorf("measure the volume at %s: %w", m.path, err)
	}
	if root.Dev != m.number {
		return fmt.Errorf("%s is no longer mounted at %s", m.device, m.path)
	}
	// statfs leaves the overhead out. The image is larger than the file system while that has yet to grow.
	overhead := min(file.Size-int64(fs.Blocks)*fs.Bsize, estimateOverhead(file.Size))
	m.blockSize, m.free, m.least = fs.Bsize, int64(fs.Bfree), countWithheldByDefault(file.Size/fs.Bsize)+1
	m.taken, m.placed = overhead+int64(fs.Blocks-fs.Bfree)*fs.Bsize, file.Blocks*512
	return nil
}

// thinMounts are the thin volumes that a driver has mounted.
type thinMounts struct {
	// added holds one value after a volume was added.
	added chan struct{}

	// mu guards the field below. It is held while a file system is looked at, which would
	// keep that from being unmounted.
	mu   sync.Mutex
	byID map[string]*thinMount
}

// addMount notes a volume if it is mounted.
func (t *thinMounts) addMount(dir imageDir, id string) error {
	dev, err := findDevice(dir.pathOf(id))
	if err != nil || dev.File == nil {
		return err
	}
	defer func() { _ = dev.Close() }() // it stays attached
	at, err := findMount(dev)
	if err != nil || at == "" {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(dev.Fd()), &st); err != nil {
		return fmt.Errorf("read device of volume %s: %w", id, err)
	}
	m := &thinMount{path: at, device: filepath.Base(dev.Name()), number: st.Rdev}
	if err := m.measureUse(dir.pathOf(id)); err != nil {
		return err
	}
	m.takenBefore = m.taken
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byID[id] = m
	select {
	case t.added <- struct{}{}:
	default:
	}
	return nil
}

// adoptMounts notes the volumes that an earlier process has mounted.
func (t *thinMounts) adoptMounts(dir imageDir) error {
	all, err := dir.listImages()
	for _, id := range all {
		if dir.isThin(id) {
			err = errors.Join(err, t.addMount(dir, id))
		}
	}
	return err
}

// removeMount forgets a volume. Its allowance holds until it is unmounted.
func (t *thinMounts) removeMount(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byID, id)
}

// copyMounts returns the volumes as they were last measured.
func (t *thinMounts) copyMounts() map[string]thinMount {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make(map[string]thinMount, len(t.byID))
	for id, m := range t.byID {
		out[id] = *m
	}
	return out
}

// measureMounts measures all volumes anew. One that is no longer at its path is looked for, and
// forgotten if somebody else has unmounted it.
func (t *thinMounts) measureMounts(dir imageDir) {
	var lost []string
	t.mu.Lock()
	for id, m := range t.byID {
		if m.measureUse(dir.pathOf(id)) != nil {
			lost = append(lost, id)
			delete(t.byID, id)
		}
	}
	t.mu.Unlock()
	for _, id := range lost {
		_ = t.addMount(dir, id) // else it keeps its last allowance
	}
}

// noteTrim records what a volume keeps of the disk after it was trimmed.
func (t *thinMounts) noteTrim(dir imageDir, id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.byID[id]; m != nil && m.measureUse(dir.pathOf(id)) == nil {
		m.untrimmable = max(m.placed-m.taken, 0)
	}
}

// setAllowances divides room among the volumes, as they were when it was measured.
func (t *thinMounts) setAllowances(room int64, measured map[string]thinMount) (demands []demand, allowances []int64, err error) {
	var ids []string
	for id, m := range measured {
		ids, demands = append(ids, id), append(demands, m.describeDemand())
	}
	allowances = divideRoom(room, demands)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, lowering := range []bool{true, false} { // no room is given to one volume before another has lost it
		for i, id := range ids {
			m, was := t.byID[id], measured[id]
			if m == nil || m.number != was.number {
				continue
			}
			m.takenBefore = was.taken
			withheld := max(was.free-allowances[i]/was.blockSize, was.least)
			if withheld == m.withheld || (withheld > m.withheld) != lowering {
				continue
			}
			if failed := withholdBlocks(m.device, withheld); failed != nil {
				err = errors.Join(err, failed)
				continue
			}
			m.withheld = withheld
		}
	}
	return demands, allowances, err
}

// measureNeighbors returns how many bytes of the disk at dir the thin volumes of other drivers may
// still take, and whether there are any. The peers of a lab share one disk.
func measureNeighbors(dir string, own map[string]thinMount) (allowed int64, found bool) {
	var disk unix.Stat_t
	devices, err := os.ReadDir(ext4Settings)
	if err != nil || unix.Stat(dir, &disk) != nil {
		return 0, false
	}
	for _, m := range own {
		devices = slices.DeleteFunc(devices, func(e os.DirEntry) bool { return e.Name() == m.device })
	}
	for _, e := range devices {
		image := readSetting(filepath.Join("/sys/block", e.Name(), "loop", "backing_file"))
		var st unix.Stat_t
		if filepath.Base(image) != imageFile || !isThinImage(image) || unix.Stat(image, &st) != nil || st.Dev != disk.Dev {
			continue
		}
		if ceiling, ok := readCeiling(e.Name(), image); ok {
			allowed, found = allowed+max(ceiling-st.Blocks*512, 0), true
		}
	}
	return allowed, found
}
