package replica

import "slices"

// Decide returns what a machine does next for a volume. It needs no memory of earlier
// calls, so the daemon may restart between any two steps. Calls for one volume, with
// their steps, must not overlap.
func Decide(s Snapshot) Effects {
	var e Effects
	e.decideSession(s) // first, because writes may be waiting for its change
	e.decideFiles(s)
	return e
}

// proposeChange keeps the first change: a second one against the same record could not be stored.
func (e *Effects) proposeChange(c Change) {
	if e.Change.Op == "" {
		e.Change = c
	}
}

func (e *Effects) addStep(a Action, copies ...Copy) {
	e.Steps = append(e.Steps, Step{Action: a, Copies: copies})
}

func (e *Effects) decideFiles(s Snapshot) {
	for _, f := range s.Files {
		// Until it is replaced, the file may be what is left if the others are lost.
		if s.Record.hasRemoved(f.Copy) && s.Record.countCopies(Copy.holdsData) >= s.Record.Want {
			e.addStep(Delete, Copy{ID: f.Copy, Stamp: f.Stamp})
		}
	}
	for _, c := range s.Record.Copies {
		if c.Machine != s.Machine {
			continue
		}
		i := slices.IndexFunc(s.Files, func(f File) bool { return f.Copy == c.ID && f.Stamp != "" })
		found := i >= 0 && s.Files[i].Stamp == c.Stamp
		switch {
		case c.State == New && i < 0:
			e.addStep(Create, c)
		case c.State == New:
			e.proposeChange(Change{Op: OpCreated, Copy: c.ID, Stamp: s.Files[i].Stamp})
		case !found && !c.Missing:
			e.proposeChange(Change{Op: OpMissing, Copy: c.ID})
		case found && c.Missing:
			e.proposeChange(Change{Op: OpFound, Copy: c.ID})
		}
	}
}

func (e *Effects) decideSession(s Snapshot) {
	r, own := s.Record, s.Session
	wanted := r.Writer == s.Machine && !r.Release && slices.ContainsFunc(r.Copies, Copy.holdsData)
	switch {
	case own == nil:
		if wanted {
			e.addStep(Start)
		}
	case r.Epoch < own.Epoch: // the record is older than the session
	case own.Epoch == 0 && r.Session != own.ID && wanted:
		e.proposeChange(Change{Op: OpClaim, Session: own.ID})
	case r.Session != own.ID || own.Epoch != 0 && own.Epoch != r.Epoch:
		e.addStep(Stop)
	case own.Phase == Starting && r.Serving:
		e.addStep(Serve, slices.DeleteFunc(slices.Clone(r.Copies), func(c Copy) bool { return c.State != Current })...)
	case own.Phase == Starting:
		e.decideFencing(s)
	case !r.Serving: // the record is from before the session opened
	case own.Phase == Closed:
		e.proposeChange(Change{Op: OpClose})
	default:
		e.decideServing(s)
	}
}

// decideFencing fences the current copies and opens with those that have answered. One is
// enough to stop every earlier writer, which acknowledges nothing that a current copy lacks.
//
// Those that it leaves out are stale from then on, so it opens without a copy that can take
// writes only if all are full.
func (e *Effects) decideFencing(s Snapshot) {
	var fenced, full []CopyID
	var retries []Step
	waiting := false
	for _, c := range s.Record.Copies {
		if !c.holdsData() {
			continue
		}
		state, avoided := s.Session.findLink(c.ID).State, slices.Contains(s.Avoid, c.ID)
		fence := Step{Action: Fence, Copies: []Copy{c}, Epoch: s.Record.Epoch}
		switch {
		case state == Fenced && c.Machine == s.Machine && s.Record.Dirty:
			e.proposeChange(Change{Op: OpOpen, Keep: []CopyID{c.ID}}) // no other is better, so failover waits for none
			fenced = append(fenced, c.ID)
		case state == Fenced:
			fenced = append(fenced, c.ID)
		case state == Full:
			if full = append(full, c.ID); !avoided {
				retries = append(retries, fence)
			}
		case state == "" || state == Failed && !avoided:
			e.Steps = append(e.Steps, fence)
		}
		waiting = waiting || !avoided && (state == "" || state == Fencing)
	}
	keep := slices.Concat(fenced, full)
	switch {
	case len(fenced) == 0 && len(full) < s.Record.countCopies(Copy.holdsData):
		e.Steps = append(e.Steps, retries...) // somebody may have made room
	case waiting || len(keep) == 0:
	case s.Record.Dirty:
		e.proposeChange(Change{Op: OpOpen, Keep: keep[:1]})
	default:
		e.proposeChange(Change{Op: OpOpen, Keep: keep})
	}
}

func (e *Effects) decideServing(s Snapshot) {
	r, own := s.Record, s.Session
	isEqual := func(c Copy) bool { return !c.Missing && own.findLink(c.ID).State == Equal }
	isUsable := func(l Link) bool {
		i := r.findCopy(l.Copy)
		return l.State == Equal && (l.Copy > r.LastID || i >= 0 && !r.Copies[i].Missing)
	}
	if !slices.ContainsFunc(own.Links, isUsable) {
		// A copy that comes back may have lost what it had not flushed, and no other is left
		// to repair that. The user must see the error, as with a local disk. All stay current.
		e.addStep(Stop)
		return
	}
	for _, l := range own.Links {
		if l.State != Dropped && mayDrop(r, l) {
			e.addStep(Drop, Copy{ID: l.Copy, Attempt: l.Attempt})
		}
	}
	if slices.ContainsFunc(r.Copies, func(c Copy) bool { return c.State == Current && isEqual(c) }) {
		for _, c := range r.Copies {
			if hasFailed(c, own.findLink(c.ID)) || c.State == Current && c.Missing {
				e.proposeChange(Change{Op: OpStale, Copy: c.ID})
			}
		}
	}
	for _, c := range r.Copies {
		e.decideCatchUp(s, c)
	}
	if r.Release && own.Phase == Serving {
		e.addStep(Close)
	}
}

// mayDrop reports whether the record proves that the copy is not current, and that no
// change in flight can make it so: that would need a link of a later attempt. An old record
// may have had a link attached for an attempt that was over; that one is dropped, too.
func mayDrop(r Record, l Link) bool {
	i := r.findCopy(l.Copy)
	if i < 0 {
		return r.hasRemoved(l.Copy)
	}
	c := r.Copies[i]
	return c.State == Stale && c.Attempt >= l.Attempt || c.State == Syncing && c.Attempt > l.Attempt
}

// hasFailed reports whether the record relies on a link that is broken. The data path may
// drop a link by itself as long as it has never been equal.
func hasFailed(c Copy, l Link) bool {
	return (c.State == Current || c.State == Syncing) && l.Attempt == c.Attempt && (l.State == Failed || l.State == Dropped)
}

func (e *Effects) decideCatchUp(s Snapshot, c Copy) {
	l := s.Session.findLink(c.ID)
	detached := l.State == "" || l.State == Dropped
	switch {
	case c.State == Syncing && l.State == Equal && l.Attempt == c.Attempt:
		e.proposeChange(Change{Op: OpCurrent, Copy: c.ID})
	case !detached || s.Session.Phase != Serving:
	case c.State == Stale && !c.Missing && !slices.Contains(s.Avoid, c.ID):
		e.proposeChange(Change{Op: OpSync, Copy: c.ID})
	case c.State == Syncing && c.Attempt > l.Attempt && l.Tracked:
		e.addStep(CopyChanged, c)
	case c.State == Syncing && c.Attempt > l.Attempt:
		e.addStep(CopyWhole, c)
	}
}
