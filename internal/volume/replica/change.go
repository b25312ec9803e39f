package replica

import (
	"errors"
	"fmt"
	"slices"
)

// Op is a kind of change to a record.
type Op string

// A user's changes.
const (
	OpWant Op = "Want" // sets the number of copies to Want
	OpMove Op = "Move" // asks for Copy to move to Machine; without one, to stay
)

// The leader's changes.
const (
	OpAdd     Op = "Add"     // places a new copy on Machine
	OpRemove  Op = "Remove"  // removes Copy
	OpAppoint Op = "Appoint" // makes Machine the writer, or none, and ends the session
	OpRelease Op = "Release" // asks the writer to close its session
	OpRetain  Op = "Retain"  // takes that back; a session that has begun to close still finishes
)

// The changes of a copy's machine.
const (
	OpCreated Op = "Created" // Copy has a file with Stamp
	OpMissing Op = "Missing" // that file is gone
	OpFound   Op = "Found"   // it is back
)

// The writer's changes.
const (
	OpClaim   Op = "Claim"   // takes the next epoch for Session
	OpOpen    Op = "Open"    // the session has fenced the copies in Keep; all others are stale
	OpStale   Op = "Stale"   // writes are to go on without Copy
	OpSync    Op = "Sync"    // Copy is to catch up
	OpCurrent Op = "Current" // Copy is attached and equal
	OpClose   Op = "Close"   // the session has ended with all current copies equal
)

// Change is one transition of a record. Each [Op] names the fields that it reads. The zero
// value means that there is nothing to change.
type Change struct {
	Op      Op
	Copy    CopyID
	Machine string
	Stamp   string
	Session string
	Keep    []CopyID
	Want    int
}

// Role is the capacity in which somebody changes a record.
type Role string

// The roles. A full peer acts in one of them at a time.
const (
	User   Role = "user"
	Leader Role = "leader"
	Agent  Role = "agent"
)

// Actor is who changes a record.
type Actor struct {
	Role Role
	// Machine is an agent's, as authenticated.
	Machine string
}

// Apply returns the record after a change, or why the actor may not make it. The result
// may be stored only by a compare-and-swap against r.
func (r Record) Apply(by Actor, c Change) (Record, error) {
	next := r
	next.Copies = slices.Clone(r.Copies)
	var err error
	switch c.Op {
	case OpWant, OpMove:
		err = next.applyAsUser(by, c)
	case OpAdd, OpRemove, OpAppoint, OpRelease, OpRetain:
		err = next.applyAsLeader(by, c)
	case OpCreated, OpMissing, OpFound:
		err = next.applyAsHolder(by, c)
	case OpClaim, OpOpen, OpStale, OpSync, OpCurrent, OpClose:
		err = next.applyAsWriter(by, c)
	default:
		err = errors.New("there is no such change")
	}
	if err == nil && c.Op != OpMissing {
		err = checkDataKept(r, next)
	}
	if err != nil {
		return Record{}, fmt.Errorf("change %q: %w", c.Op, err)
	}
	return next, nil
}

// checkDataKept refuses to give up the last current copy. One that is missing is no
// substitute for one that is there, but is kept if it is the last: its disk may come back.
func checkDataKept(before, after Record) error {
	if after.Epoch == 0 || slices.ContainsFunc(after.Copies, Copy.holdsData) {
		return nil
	}
	if slices.ContainsFunc(before.Copies, Copy.holdsData) || len(after.listCurrent()) < max(1, len(before.listCurrent())) {
		return errors.New("no current copy would be left")
	}
	return nil
}

// editCopy returns the copy for a change in place.
func (r *Record) editCopy(id CopyID) (*Copy, error) {
	i := r.findCopy(id)
	if i < 0 {
		return nil, fmt.Errorf("the volume has no copy %d", id)
	}
	return &r.Copies[i], nil
}

func (r *Record) applyAsUser(by Actor, c Change) error {
	if by.Role != User {
		return errors.New("only a user may make it")
	}
	if c.Op == OpWant {
		r.Want = c.Want
		return checkWant(c.Want)
	}
	moved, err := r.editCopy(c.Copy)
	if err != nil {
		return err
	}
	taken := func(o Copy) bool { return o.Machine == c.Machine || o.ID != c.Copy && o.MoveTo == c.Machine }
	if c.Machine != "" && slices.ContainsFunc(r.Copies, taken) {
		return fmt.Errorf("%s has a copy already, or is about to get one: choose another machine", c.Machine)
	}
	moved.MoveTo = c.Machine
	return nil
}

func (r *Record) applyAsLeader(by Actor, c Change) error {
	if by.Role != Leader {
		return errors.New("only the leader may make it")
	}
	switch c.Op {
	case OpAdd:
		if c.Machine == "" || r.hasCopyOn(c.Machine) {
			return fmt.Errorf("%q is no machine without a copy", c.Machine)
		}
		if len(r.Copies) >= r.Want+maxSpare {
			return fmt.Errorf("the volume has %d copies already", len(r.Copies))
		}
		r.LastID++
		r.Copies = append(r.Copies, Copy{ID: r.LastID, Machine: c.Machine, State: New})
	case OpRemove:
		if _, err := r.editCopy(c.Copy); err != nil {
			return err
		}
		r.Copies = slices.DeleteFunc(r.Copies, func(o Copy) bool { return o.ID == c.Copy })
	case OpAppoint:
		r.Writer, r.Release = c.Machine, false
		r.endSession()
	default:
		if r.Writer == "" {
			return errors.New("the volume has no writer")
		}
		r.Release = c.Op == OpRelease
	}
	return nil
}

func (r *Record) applyAsHolder(by Actor, c Change) error {
	own, err := r.editCopy(c.Copy)
	switch {
	case err != nil:
		return err
	case by.Role != Agent || by.Machine != own.Machine:
		return fmt.Errorf("only %s, which has copy %d, may make it", own.Machine, own.ID)
	case (own.State == New) != (c.Op == OpCreated):
		return fmt.Errorf("copy %d is %s", own.ID, own.State)
	case c.Op != OpCreated:
		own.Missing = c.Op == OpMissing
	case c.Stamp == "":
		return errors.New("the file has no stamp")
	case r.Epoch == 0: // zeros are all that there is
		own.State, own.Stamp = Current, c.Stamp
	default:
		own.State, own.Stamp = Stale, c.Stamp
	}
	return nil
}

func (r *Record) applyAsWriter(by Actor, c Change) error {
	switch {
	case by.Role != Agent || r.Writer == "" || by.Machine != r.Writer:
		return errors.New("only the volume's writer may make it")
	case c.Op == OpClaim:
		if c.Session == "" || c.Session == r.Session {
			return errors.New("a new epoch needs a new session")
		}
		r.endSession()
		r.Epoch, r.Session = r.Epoch+1, c.Session
		return nil
	case c.Op == OpOpen:
		return r.openSession(c.Keep)
	case !r.Serving:
		return errors.New("no session is serving")
	case c.Op == OpClose:
		r.endSession()
		r.Dirty = false
		return nil
	}
	changed, err := r.editCopy(c.Copy)
	switch {
	case err != nil:
		return err
	case c.Op == OpStale && (changed.State == Current || changed.State == Syncing):
		changed.State = Stale
	case c.Op == OpSync && changed.State == Stale:
		changed.State = Syncing
		changed.Attempt++
	case c.Op == OpCurrent && changed.State == Syncing:
		changed.State = Current
	default:
		return fmt.Errorf("copy %d is %s", changed.ID, changed.State)
	}
	return nil
}

func (r *Record) openSession(keep []CopyID) error {
	if r.Session == "" || r.Serving {
		return errors.New("no session is waiting to open")
	}
	if r.Dirty && len(keep) > 1 {
		return errors.New("the last writer did not close, so copies may differ: keep one")
	}
	for _, id := range keep {
		if i := r.findCopy(id); i < 0 || r.Copies[i].State != Current {
			return fmt.Errorf("copy %d is not current", id)
		}
	}
	for i, c := range r.Copies {
		if c.State == Current && !slices.Contains(keep, c.ID) {
			r.Copies[i].State = Stale
		}
	}
	r.Serving, r.Dirty = true, true
	return nil
}

// endSession also ends its catch-ups, which only that session could finish.
func (r *Record) endSession() {
	r.Session, r.Serving = "", false
	for i, c := range r.Copies {
		if c.State == Syncing {
			r.Copies[i].State = Stale
		}
	}
}
