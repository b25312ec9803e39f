package history

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/member"
)

// Block is one file of a [Dir]: what one machine recorded in a span of time. It never changes.
// What is in it, checksums too, is its store's matter.
type Block struct {
	Source           member.Name
	MinTime, MaxTime int64 // of its first and last record, in milliseconds since 1970
	Size             int64 // in bytes
	Path             string
}

// blockName is the format of a block's file name: its times, and a number that tells it from
// others of the same times.
const blockName = "%d_%d_%08x.block"

// maxBlocks bounds the files of a [Dir], however small: each counts as this part of MaxBytes at least.
const maxBlocks = 64 << 10

// Limits bound a [Dir].
type Limits struct {
	// MaxBytes is for all blocks together; a twentieth of the file system if that is less.
	MaxBytes int64
	// MaxAge is how long after its last record a block is removed; 0: only to make room.
	MaxAge time.Duration
}

// Dir keeps blocks, this machine's and copies, within limits. It is safe for concurrent use. A
// listed block may be removed before it is read: readers skip those that do not exist.
type Dir struct {
	path   string
	limits Limits

	mu     sync.Mutex // guards the field below
	blocks []Block    // by MaxTime
}

// OpenDir makes the directory if need be and lists its blocks. It removes what writes that were
// cut off have left.
func OpenDir(path string, limits Limits) (*Dir, error) {
	if err := atomicfile.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("create the history directory: %w", err)
	}
	var disk syscall.Statfs_t
	if syscall.Statfs(path, &disk) == nil && disk.Blocks > 0 {
		limits.MaxBytes = min(limits.MaxBytes, int64(disk.Blocks)*disk.Bsize/20)
	}
	d := &Dir{path: path, limits: limits}
	files, err := fs.Glob(os.DirFS(path), "*/*")
	if err != nil {
		return nil, fmt.Errorf("list history: %w", err)
	}
	for _, file := range files {
		b := Block{Source: member.Name(filepath.Dir(file)), Path: filepath.Join(path, file)}
		if _, isPart := atomicfile.NameOfPart(filepath.Base(file)); isPart {
			_ = os.Remove(b.Path) // it is never read
		} else if _, err := fmt.Sscanf(filepath.Base(file), blockName, &b.MinTime, &b.MaxTime, new(uint32)); err == nil {
			if info, err := os.Stat(b.Path); err == nil {
				b.Size = info.Size()
				d.blocks = append(d.blocks, b)
			}
		}
	}
	slices.SortFunc(d.blocks, compareBlocks)
	return d, nil
}

func compareBlocks(a, b Block) int {
	return cmp.Or(cmp.Compare(a.MaxTime, b.MaxTime), cmp.Compare(a.Path, b.Path))
}

// Write adds a block with data, which survives a power cut when Write has returned, and prunes.
// On a full disk old blocks give way to it.
func (d *Dir) Write(source member.Name, minTime, maxTime int64, data []byte) (Block, error) {
	if name := string(source); !filepath.IsLocal(name) || filepath.Base(name) != name || name == "." {
		return Block{}, fmt.Errorf("write history: %q is not a machine name", source)
	}
	b := Block{Source: source, MinTime: minTime, MaxTime: maxTime, Size: int64(len(data))}
	b.Path = filepath.Join(d.path, string(source), fmt.Sprintf(blockName, minTime, maxTime, rand.Uint32()))
	err := writeFile(b.Path, data)
	if errors.Is(err, syscall.ENOSPC) && d.freeRoom(b.Size) == nil {
		err = writeFile(b.Path, data)
	}
	if err != nil {
		return Block{}, fmt.Errorf("write history: %w", err)
	}
	d.mu.Lock()
	at, _ := slices.BinarySearchFunc(d.blocks, b, compareBlocks)
	d.blocks = slices.Insert(d.blocks, at, b)
	d.mu.Unlock()
	return b, d.Prune()
}

func writeFile(path string, data []byte) error {
	if err := atomicfile.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteSynced(path, data, 0o600)
}

// freeRoom removes blocks for one of the given size. A quarter of MaxBytes stays: who keeps the
// disk full must not erase all history by that.
func (d *Dir) freeRoom(size int64) error {
	const spare = 256 << 10 // for what the file system and the store write beside it
	d.mu.Lock()
	var total int64
	for _, b := range d.blocks {
		total += b.Size
	}
	var excess []Block
	if floor := d.limits.MaxBytes / 4; total > floor {
		excess = chooseExcess(d.blocks, Limits{MaxBytes: max(total-size-spare, floor)}, time.Now())
	}
	d.mu.Unlock()
	return d.Remove(excess...)
}

// List returns the blocks that overlap the span, both ends included, by their last record.
func (d *Dir) List(minTime, maxTime int64) []Block {
	d.mu.Lock()
	defer d.mu.Unlock()
	var found []Block
	for _, b := range d.blocks {
		if b.MaxTime >= minTime && b.MinTime <= maxTime {
			found = append(found, b)
		}
	}
	return found
}

// Remove deletes blocks: damaged ones, or those that a larger one replaces.
func (d *Dir) Remove(blocks ...Block) error {
	var errs []error
	for _, b := range blocks {
		if err := os.Remove(b.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("remove history: %w", err))
			continue
		}
		d.mu.Lock()
		if at, ok := slices.BinarySearchFunc(d.blocks, b, compareBlocks); ok {
			d.blocks = slices.Delete(d.blocks, at, at+1)
		}
		d.mu.Unlock()
	}
	return errors.Join(errs...)
}

// Prune removes the blocks that exceed the limits.
func (d *Dir) Prune() error {
	d.mu.Lock()
	excess := chooseExcess(d.blocks, d.limits, time.Now())
	d.mu.Unlock()
	return d.Remove(excess...)
}

// chooseExcess returns which of the blocks, sorted by their last record, are to go. Room is taken
// from the machine that has most, so one that floods pushes out only its own.
func chooseExcess(blocks []Block, limits Limits, now time.Time) []Block {
	var excess []Block
	var total int64
	sizes, kept := map[member.Name]int64{}, map[member.Name][]Block{}
	least := limits.MaxBytes / maxBlocks
	for _, b := range blocks {
		if limits.MaxAge > 0 && b.MaxTime < now.Add(-limits.MaxAge).UnixMilli() {
			excess = append(excess, b)
			continue
		}
		total += max(b.Size, least)
		sizes[b.Source] += max(b.Size, least)
		kept[b.Source] = append(kept[b.Source], b)
	}
	for total > limits.MaxBytes {
		largest := slices.MaxFunc(slices.Sorted(maps.Keys(sizes)), func(a, b member.Name) int { return cmp.Compare(sizes[a], sizes[b]) })
		oldest := kept[largest][0]
		excess, kept[largest] = append(excess, oldest), kept[largest][1:]
		total -= max(oldest.Size, least)
		sizes[largest] -= max(oldest.Size, least)
	}
	return excess
}
