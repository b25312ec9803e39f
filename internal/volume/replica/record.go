// Package replica decides where the copies of a replicated volume lie, which of them are
// current, and who may write. It moves no data and reads no clock.
//
// Its invariant: no write is acknowledged that a copy on record as current lacks.
//
// A volume has one [Record] in the store, changed by compare-and-swap, one [Change] at a
// time. The leader follows [Plan] and each machine follows [Decide]. Both may see a record
// of any age, and need not learn whether a change went through.
//
// The states of a copy:
//
//	            OpCreated                OpSync                OpCurrent
//	OpAdd ► New ─────────► Stale ──────────────────► Syncing ────────────► Current
//	         │               ▲                          │                   │   ▲
//	         │               └──── OpStale, OpOpen ─────┴───────────────────┘   │
//	         └──────────── OpCreated, before the first epoch ───────────────────┘
//
// The session of a writer, on record and on its machine:
//
//	none ─ Start, OpClaim ─► claimed ─ Fence, OpOpen ─► serving ─ Close, OpClose ─► none
//	                         epoch + 1                  dirty; Serve                clean
//
// A crash or OpAppoint ends a session at any point, and leaves a dirty volume dirty.
// The reasons are in docs/decisions/0052-replicated-volumes.md.
package replica

import (
	"fmt"
	"math"
	"slices"
)

const (
	// MaxWant is the most copies that a volume can ask for.
	MaxWant = 3
	// maxSpare is how many copies may be on record beyond those wanted, while others are replaced.
	maxSpare = 2
	// blockSize divides the size of every copy.
	blockSize = 4096
)

// Epoch numbers the sessions of a volume. A copy refuses an epoch below the highest that it has seen.
type Epoch uint64

// CopyID names a copy within its volume. It starts at 1 and is never used again.
type CopyID uint64

// State says what is known of a copy's data.
type State string

const (
	// New has no file yet.
	New State = "New"
	// Stale may lack acknowledged writes. The writer need not wait for it.
	Stale State = "Stale"
	// Syncing is catching up. The writer waits for it, because a change that makes it
	// current may be on its way to the store.
	Syncing State = "Syncing"
	// Current has every acknowledged write.
	Current State = "Current"
)

// Copy is one file of the volume's size on a machine.
type Copy struct {
	ID      CopyID `json:"id"`
	Machine string `json:"machine"`
	State   State  `json:"state"`
	// Stamp is the random name that the file got when it was made. It tells the file from
	// what a wiped disk, or another machine of the same name, has in its place.
	Stamp string `json:"stamp,omitempty"`
	// Attempt counts the catch-ups. It tells a record that gives up the writer's present
	// link from an old record that gave up an earlier one.
	Attempt uint64 `json:"attempt,omitempty"`
	// Missing says that the machine does not find the file.
	Missing bool `json:"missing,omitempty"`
	// MoveTo is the machine on which a user wants this copy instead.
	MoveTo string `json:"moveTo,omitempty"`
}

// holdsData reports whether a writer could start from the copy.
func (c Copy) holdsData() bool { return c.State == Current && !c.Missing }

// Record is what the store has of a volume. No function changes one that it is given.
type Record struct {
	// Size is in bytes, and a multiple of 4096.
	Size int64 `json:"size"`
	// Want is the number of copies that the volume should have.
	Want   int    `json:"want"`
	Copies []Copy `json:"copies,omitempty"`
	// LastID is that of the newest copy. It tells a removed copy from one that this record is too old to know.
	LastID CopyID `json:"lastID,omitempty"`

	// Writer is the machine that may claim an epoch. It need not have a copy.
	Writer string `json:"writer,omitempty"`
	// Release asks the writer to close its session.
	Release bool `json:"release,omitempty"`
	// Epoch is the last one claimed. While it is 0 the volume holds only zeros.
	Epoch Epoch `json:"epoch,omitempty"`
	// Session is the one that claimed Epoch, until it ends.
	Session string `json:"session,omitempty"`
	// Serving says that Session has fenced the current copies and may serve.
	Serving bool `json:"serving,omitempty"`
	// Dirty says that the last session that served has not closed: current copies may
	// differ in writes that were never acknowledged.
	Dirty bool `json:"dirty,omitempty"`
}

// NewRecord returns the record of an empty volume, its size rounded up to whole blocks. The leader places its copies.
func NewRecord(size int64, want int) (Record, error) {
	if size <= 0 || size > math.MaxInt64-blockSize {
		return Record{}, fmt.Errorf("a volume cannot have %d bytes: ask for a size above 0 and below 8 EiB", size)
	}
	if err := checkWant(want); err != nil {
		return Record{}, err
	}
	return Record{Size: (size + blockSize - 1) / blockSize * blockSize, Want: want}, nil
}

// AdoptFile returns the record of a volume whose data are in one file, to which nothing writes any more.
func AdoptFile(size int64, want int, machine, stamp string) (Record, error) {
	r, err := NewRecord(size, want)
	if err != nil {
		return Record{}, err
	}
	if r.Size != size {
		return Record{}, fmt.Errorf("adopt a file of %d bytes: extend it to %d first, a multiple of %d", size, r.Size, blockSize)
	}
	if machine == "" || stamp == "" {
		return Record{}, fmt.Errorf("adopt a file: its machine (%q) and its stamp (%q) are required", machine, stamp)
	}
	r.Epoch, r.LastID, r.Copies = 1, 1, []Copy{{ID: 1, Machine: machine, State: Current, Stamp: stamp}}
	return r, nil
}

func checkWant(want int) error {
	if want < 1 || want > MaxWant {
		return fmt.Errorf("a volume cannot have %d copies: ask for 1 to %d", want, MaxWant)
	}
	return nil
}

// CheckConnection returns an error unless the machine has claimed the epoch. A copy's machine
// asks before it admits a connection, or any machine could lock the writer out by a high
// epoch. An old record may refuse the right writer, which then tries again.
func (r Record) CheckConnection(machine string, epoch Epoch) error {
	if r.Session == "" || machine != r.Writer || epoch != r.Epoch {
		return fmt.Errorf("%s is not on record as the writer of epoch %d", machine, epoch)
	}
	return nil
}

// findCopy returns the index of a copy, or -1.
func (r Record) findCopy(id CopyID) int {
	return slices.IndexFunc(r.Copies, func(c Copy) bool { return c.ID == id })
}

func (r Record) hasCopyOn(machine string) bool {
	return slices.ContainsFunc(r.Copies, func(c Copy) bool { return c.Machine == machine })
}

func (r Record) hasRemoved(id CopyID) bool { return id <= r.LastID && r.findCopy(id) < 0 }

func (r Record) countCopies(match func(Copy) bool) (n int) {
	for _, c := range r.Copies {
		if match(c) {
			n++
		}
	}
	return n
}

// listCurrent returns the copies on record as current.
func (r Record) listCurrent() (ids []CopyID) {
	for _, c := range r.Copies {
		if c.State == Current {
			ids = append(ids, c.ID)
		}
	}
	return ids
}
