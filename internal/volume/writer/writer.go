// Package writer joins the copies of a replicated volume to one block device. The engine sends each
// write to all copies, tracks changes and copies blocks; the gate between them holds what a copy
// has not confirmed.
//
// Its invariant: a write or flush succeeds only when every copy that is Attached or Failed has
// confirmed it. If the gate or the engine dies, I/O fails.
package writer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"skein.dev/skein/internal/volume/copies"
	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/qsd"
)

const (
	// Role is that of a writer's gate.
	Role gate.Role = "writer"
	// LoopRole is that of its child, which makes the device.
	LoopRole gate.Role = "loop"
)

const maxPlaces = 5 // three copies, and two that replace some of them

// Config describes a writer.
type Config struct {
	Gate gate.Config
	// Epoch is presented to every copy. No other writer of the volume may ever have the same.
	Epoch uint64
	// Copies are attached from the start. The caller vouches that they are equal, which after the
	// crash of a writer no two are.
	Copies []Copy
	// Credentials are needed for copies on other machines.
	Credentials copies.Credentials
	// Places is the most copies that the writer has at one time: 3 by default, at most 5.
	// Each costs every write and flush a round trip to the gate, also while it is empty.
	Places int
	// Silence is how long a copy may leave all requests unanswered before it has failed: 5 s by default.
	// While no other attached copy answers, nothing is gained by that, and it has 24 times as long.
	Silence time.Duration
	// Checkpoint is how often each copy is flushed, which empties its set of changes: 5 s by default.
	// That finds an idle copy whose process or link has failed, but does not touch its disk.
	Checkpoint time.Duration
}

// Copy names a copy, and one attempt to use it.
type Copy struct {
	copies.Target
	// Attempt is the caller's number. It keeps a late Drop from hitting a copy that has since returned.
	Attempt uint64 `json:"attempt"`
}

// CatchUp describes how a copy is made equal.
type CatchUp struct {
	Copy
	// Whole copies every block. Otherwise only changes are copied, and the copy must be Tracked.
	Whole bool `json:"whole,omitempty"`
	// BytesPerSecond limits the copying, but for blocks that are about to be written. 0 is no limit.
	BytesPerSecond int64 `json:"bytesPerSecond,omitempty"`
}

// State is where a copy stands with its writer.
type State string

// The states of a copy.
const (
	// Attached copies have every acknowledged write.
	Attached State = "Attached"
	// Failed copies have them too, but hold up all further writes until Drop. A copy fails by an
	// error reply, silence or a lost connection, and never recovers: it may have lost its cache.
	Failed State = "Failed"
	// Dropped copies get no I/O.
	Dropped State = "Dropped"
	// CatchingUp ends in Attached, or in Dropped if the copy fails.
	CatchingUp State = "CatchingUp"
)

// CopyStatus is what a writer reports of a copy.
type CopyStatus struct {
	Copy
	State State `json:"state"`
	// Reason says why the copy failed, if it did.
	Reason string `json:"reason,omitempty"`
	// Tracked says that the writer knows all blocks in which the copy may differ, even after a power cut.
	Tracked bool `json:"tracked"`
	// Copied and Total are the bytes of the last catch-up.
	Copied int64 `json:"copied"`
	Total  int64 `json:"total"`
}

// Status is what a writer reports.
type Status struct {
	Epoch uint64 `json:"epoch"`
	// Closing says that Close was accepted. It stays true.
	Closing bool `json:"closing"`
	// Closed says that no more is written, and that the copies that are not Dropped are equal and durable.
	Closed bool `json:"closed"`
	// Copies lacks those that were dropped and whose place another has taken.
	Copies []CopyStatus `json:"copies"`
}

// request is a call of the gate. The empty one only asks for the Status, which all but Device return.
type request struct {
	Drop    *Copy    `json:"drop,omitempty"`
	CatchUp *CatchUp `json:"catchUp,omitempty"`
	Close   bool     `json:"close,omitempty"`
	Device  bool     `json:"device,omitempty"`
}

// Writer is the handle of a writer's gate, and holds no resource. Its methods wrap
// gate.ErrNotRunning if the gate has ended. They may be called at any time, and end with their
// context. Only Device waits for a failed copy.
type Writer struct{ dir string }

// Attach starts a writer. It fails unless all copies admit it; Stop then removes what is left.
func Attach(ctx context.Context, cfg Config) (Writer, error) {
	cfg.Places = cmp.Or(cfg.Places, 3)
	cfg.Silence = cmp.Or(cfg.Silence, 5*time.Second)
	cfg.Checkpoint = cmp.Or(cfg.Checkpoint, 5*time.Second)
	if err := cfg.checkFields(); err != nil {
		return Writer{}, err
	}
	if _, err := qsd.Find(); err != nil {
		return Writer{}, err
	}
	return Open(cfg.Gate.Dir), gate.Start(ctx, cfg.Gate, Role, cfg)
}

func (c Config) checkFields() error {
	stamps := map[copies.Stamp]bool{}
	for _, each := range c.Copies {
		stamps[each.Stamp] = true
	}
	switch {
	case c.Places > maxPlaces || len(c.Copies) < 1 || len(c.Copies) > c.Places:
		return fmt.Errorf("a writer needs at least one copy and has at most %d places, not %d copies in %d places", maxPlaces, len(c.Copies), c.Places)
	case len(stamps) < len(c.Copies):
		return errors.New("a writer was given the same copy twice")
	case c.Silence < time.Millisecond || c.Checkpoint < time.Millisecond:
		return errors.New("a writer's intervals must be at least 1 ms")
	}
	return nil
}

// Open returns the handle of the writer that was attached in gateDir, by whichever process.
func Open(gateDir string) Writer { return Writer{gateDir} }

// Observe returns the writer's state.
func (w Writer) Observe(ctx context.Context) (Status, error) {
	var status Status
	err := gate.Call(ctx, w.dir, request{}, &status)
	return status, err
}

// Device returns the path of the block device, which it makes if there is none. Like a write, that
// waits for a failed copy to be dropped. It fails once the writer is Closing.
func (w Writer) Device(ctx context.Context) (string, error) {
	var path string
	err := gate.Call(ctx, w.dir, request{Device: true}, &path)
	return path, err
}

// Drop lets I/O go on without a copy, which must be on record as stale by then. It does nothing
// for another attempt, and refuses the last copy that has all writes.
func (w Writer) Drop(ctx context.Context, c Copy) error {
	return gate.Call(ctx, w.dir, request{Drop: &c}, nil)
}

// CatchUp begins to make a new or dropped copy equal; Observe tells how it ends. It does nothing for
// the attempt that the copy is at. Of several, one copies at a time.
func (w Writer) CatchUp(ctx context.Context, c CatchUp) error {
	return gate.Call(ctx, w.dir, request{CatchUp: &c}, nil)
}

// Close begins to take away the device, end catch-ups and flush the copies. It changes nothing if
// the device is mounted or being made. The writer reports Closing until the device's last user has
// gone and failed copies are dropped, and then also Closed until Stop.
func (w Writer) Close(ctx context.Context) error {
	return gate.Call(ctx, w.dir, request{Close: true}, nil)
}

// Stop ends the writer at once, and removes what it or a dead one has left. I/O that waits fails.
// A device that is in use goes with its last user.
func (w Writer) Stop(ctx context.Context) error {
	if err := gate.Stop(ctx, w.dir); err != nil {
		return err
	}
	return removeExports(w.dir)
}
