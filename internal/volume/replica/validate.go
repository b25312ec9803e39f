package replica

import (
	"errors"
	"slices"
)

// ValidateUpdate returns an error unless after is before, or follows from it by one
// [Change] that the actor may make. It is for the API server, which sees only the two records.
//
// So a machine can speak only of its own copy, unless the leader has made it the writer.
// What a writer says of the copies is believed: it could overwrite their data anyway.
func ValidateUpdate(before, after Record, by Actor) error {
	if isSameRecord(before, after) {
		return nil
	}
	c := inferChange(before, after, by.Role)
	if c.Op != "" {
		want, err := before.Apply(by, c)
		if err != nil || isSameRecord(want, after) {
			return err
		}
	}
	return errors.New("the update is not one change of a volume's record: make one change at a time")
}

func isSameRecord(a, b Record) bool {
	return a.Size == b.Size && a.Want == b.Want && a.LastID == b.LastID && slices.Equal(a.Copies, b.Copies) &&
		a.Writer == b.Writer && a.Release == b.Release &&
		a.Epoch == b.Epoch && a.Session == b.Session && a.Serving == b.Serving && a.Dirty == b.Dirty
}

// inferChange returns the only change that could lead from a to b. A wrong guess can only
// refuse an update, because the caller applies it and compares.
func inferChange(a, b Record, role Role) Change {
	switch {
	case a.Want != b.Want:
		return Change{Op: OpWant, Want: b.Want}
	case a.Epoch != b.Epoch:
		return Change{Op: OpClaim, Session: b.Session}
	case !a.Serving && b.Serving:
		return Change{Op: OpOpen, Keep: b.listCurrent()}
	case a.Session != b.Session && role == Agent:
		return Change{Op: OpClose}
	case !a.Release && b.Release:
		return Change{Op: OpRelease}
	case a.Writer != b.Writer || a.Session != b.Session:
		return Change{Op: OpAppoint, Machine: b.Writer}
	case a.Release != b.Release:
		return Change{Op: OpRetain}
	case len(b.Copies) > len(a.Copies):
		return Change{Op: OpAdd, Machine: b.Copies[len(b.Copies)-1].Machine}
	}
	for i, was := range a.Copies {
		if i >= len(b.Copies) || b.Copies[i].ID != was.ID {
			return Change{Op: OpRemove, Copy: was.ID}
		}
		if is := b.Copies[i]; is != was {
			return Change{Op: inferCopyOp(was, is), Copy: is.ID, Machine: is.MoveTo, Stamp: is.Stamp}
		}
	}
	return Change{}
}

func inferCopyOp(was, is Copy) Op {
	switch {
	case was.MoveTo != is.MoveTo:
		return OpMove
	case was.State == New:
		return OpCreated
	case !was.Missing && is.Missing:
		return OpMissing
	case was.Missing && !is.Missing:
		return OpFound
	case is.State == Syncing:
		return OpSync
	case is.State == Current:
		return OpCurrent
	default:
		return OpStale
	}
}
