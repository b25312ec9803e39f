package replica

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// planCopies adds or removes one copy. The volume is empty, or has a copy that is available.
func (p *planner) planCopies() Verdict {
	if c, ok := p.chooseSurplus(); ok {
		return Verdict{Change: Change{Op: OpRemove, Copy: c.ID}}
	}
	var v Verdict
	target := ""
	for _, c := range p.Copies {
		if c.MoveTo == "" || p.hasCopyOn(c.MoveTo) {
			continue
		}
		if obstacle := p.findObstacle(p.findMachine(c.MoveTo)); obstacle != "" {
			v.Reason, v.Message = CannotMove, fmt.Sprintf(
				"the copy on %s stays, because %s is %s: change that, or move it to another machine", c.Machine, c.MoveTo, obstacle)
		} else {
			target = c.MoveTo
		}
	}
	if lasting := p.countCopies(p.isLasting); target == "" && lasting < p.Want {
		if target = p.chooseMachine(); target == "" {
			return p.explainShortage(lasting)
		}
	}
	switch {
	case target == "":
	case len(p.Copies) < p.Want+maxSpare:
		v.Change = Change{Op: OpAdd, Machine: target}
	default: // replacements have failed, too
		if i := slices.IndexFunc(p.Copies, func(c Copy) bool { return c.State != Current && !p.isLasting(c) }); i >= 0 {
			v.Change = Change{Op: OpRemove, Copy: p.Copies[i].ID}
		}
	}
	return v
}

// isLasting reports whether the copy needs no replacement: it is to stay where it is, and
// is current or expected to become so.
func (p *planner) isLasting(c Copy) bool {
	m := p.findMachine(c.Machine)
	switch {
	case c.Missing || m.Name == "" || m.Draining:
		return false
	case c.MoveTo != "" && (p.hasCopyOn(c.MoveTo) || p.findObstacle(p.findMachine(c.MoveTo)) == ""):
		return false
	}
	return m.Up && (c.State == Current || c.State == Syncing) || p.Behind[c.ID] < p.RebuildAfter
}

// chooseSurplus returns a copy that is missing, or else the least useful of those without
// which as many as are wanted are still available. A missing one that is current is left to a
// writer, which has reached another: those that seem up may have just died, and its disk may come back.
func (p *planner) chooseSurplus() (worst Copy, ok bool) {
	if i := slices.IndexFunc(p.Copies, func(c Copy) bool { return c.Missing && (c.State != Current || p.Epoch == 0) }); i >= 0 {
		return p.Copies[i], true // and its machine can take a new one
	}
	if len(p.Copies) <= p.Want {
		return Copy{}, false
	}
	available, lasting := p.countCopies(p.isAvailable), p.countCopies(p.isLasting)
	for _, c := range p.Copies {
		needed := available-toInt(p.isAvailable(c)) < p.Want || p.isLasting(c) && lasting <= p.Want
		if !needed && (!ok || p.compareCopies(c, worst) <= 0) {
			worst, ok = c, true
		}
	}
	return worst, ok
}

// compareCopies is negative if a is less useful than b.
func (p *planner) compareCopies(a, b Copy) int {
	return cmp.Or(
		toInt(p.isLasting(a))-toInt(p.isLasting(b)),
		toInt(p.isAvailable(a))-toInt(p.isAvailable(b)),
		p.countInZone(p.findMachine(b.Machine).Zone)-p.countInZone(p.findMachine(a.Machine).Zone),
		toInt(a.Machine == p.Consumer)-toInt(b.Machine == p.Consumer),
	)
}

// chooseMachine returns the best machine for another copy: in the zone with the fewest,
// then the consumer, then the one with the most room.
func (p *planner) chooseMachine() string {
	var best Machine
	for _, m := range p.Machines {
		if p.hasCopyOn(m.Name) || p.findObstacle(m) != "" {
			continue
		}
		if best.Name == "" || cmp.Or(
			p.countInZone(best.Zone)-p.countInZone(m.Zone),
			toInt(m.Name == p.Consumer)-toInt(best.Name == p.Consumer),
			cmp.Compare(m.Free, best.Free),
			cmp.Compare(best.Name, m.Name),
		) > 0 {
			best = m
		}
	}
	return best.Name
}

func (p *planner) countInZone(zone string) int {
	return p.countCopies(func(c Copy) bool { return p.isLasting(c) && p.findMachine(c.Machine).Zone == zone })
}

// findObstacle returns why the machine cannot take a copy, in words that follow "it is".
func (p *planner) findObstacle(m Machine) string {
	switch {
	case m.Name == "":
		return "unknown"
	case !m.Up:
		return "down"
	case m.Draining:
		return "draining"
	case m.Free < p.Size:
		return "short of disk space"
	}
	return ""
}

// explainShortage counts machines as the scheduler's message does, so that it stays short in a large mesh.
func (p *planner) explainShortage(lasting int) Verdict {
	isMoving := func(c Copy) bool { return c.MoveTo != "" && p.isAvailable(c) }
	if i := slices.IndexFunc(p.Copies, isMoving); i >= 0 && p.countCopies(p.isAvailable) >= p.Want {
		return Verdict{Reason: CannotMove, Message: fmt.Sprintf(
			"the copy on %s stays, because the volume needs it to have %d: add a machine, or ask for fewer copies", p.Copies[i].Machine, p.Want)}
	}
	counts := map[string]int{}
	for _, m := range p.Machines {
		if p.hasCopyOn(m.Name) && m.Up && !m.Draining {
			counts["with a copy already"]++
		} else {
			counts[p.findObstacle(m)]++
		}
	}
	parts := []string{fmt.Sprintf("machines: %d", len(p.Machines))}
	for _, obstacle := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s: %d", obstacle, counts[obstacle]))
	}
	return Verdict{Reason: TooFewMachines, Message: fmt.Sprintf(
		"only %d of %d copies have a place (%s): add a machine with %d MiB free, or ask for fewer copies",
		lasting, p.Want, strings.Join(parts, ", "), (p.Size-1)>>20+1)}
}

func toInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
