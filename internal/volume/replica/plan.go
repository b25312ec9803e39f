package replica

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// DefaultRebuildAfter leaves a machine the time to reboot before its copies are rebuilt elsewhere.
	DefaultRebuildAfter = 10 * time.Minute
	// Patience is how long a pod waits for what only saves a whole catch-up: for the last
	// writer to close, or for the files of a new volume.
	Patience = 10 * time.Second
)

// Machine is one that has the data path.
type Machine struct {
	Name, Zone string
	Up         bool
	// Draining says that its copies are to move away.
	Draining bool
	// Free is the room for new copies in bytes, less that of copies which are placed but not yet made.
	Free int64
}

// Cluster is what the leader knows around one volume. All of it may be old or wrong:
// that costs time or copies, but no acknowledged write on a current copy.
type Cluster struct {
	// Machines lacks those that have left the mesh.
	Machines []Machine
	// Consumer is the machine whose pod is to use the volume, if any. The caller names
	// another only when that pod has ended or is fenced.
	Consumer string
	// Behind says, by the leader's own clock, for how long a copy has not been current on a
	// machine that is up. A new leader starts from 0.
	Behind map[CopyID]time.Duration
	// Releasing says likewise for how long the record has had Release.
	Releasing time.Duration
	// RebuildAfter is for how long a copy may be behind; 0 means [DefaultRebuildAfter].
	RebuildAfter time.Duration
}

// Reason says why a volume cannot become what was asked for. It is an event's reason.
type Reason string

// The reasons, the worst first.
const (
	DataMissing    Reason = "DataMissing"
	NoCurrentCopy  Reason = "NoCurrentCopy"
	TooFewMachines Reason = "TooFewMachines"
	CannotMove     Reason = "CannotMove"
)

// Verdict is the leader's next change, and what to tell the user. Either may be empty.
type Verdict struct {
	Change  Change
	Reason  Reason
	Message string
}

// Plan returns what the leader does next for a volume. It never changes a copy's state:
// only the writer knows which copies have its writes.
func Plan(r Record, c Cluster) Verdict {
	if c.RebuildAfter == 0 {
		c.RebuildAfter = DefaultRebuildAfter
	}
	p := planner{r, c}
	if r.Epoch > 0 && !slices.ContainsFunc(r.Copies, p.isAvailable) {
		v := p.explainOutage()
		v.Change = p.planWriter()
		return v
	}
	v := p.planCopies()
	// Failover goes first. But a new volume's copies are equal for free only before its first epoch.
	if r.Epoch > 0 || v.Change.Op == "" && !slices.ContainsFunc(r.Copies, p.isAwaited) {
		if change := p.planWriter(); change.Op != "" {
			v.Change = change
		}
	}
	return v
}

type planner struct {
	Record
	Cluster
}

// findMachine returns the zero value for one that has left.
func (p *planner) findMachine(name string) Machine {
	for _, m := range p.Machines {
		if m.Name == name {
			return m
		}
	}
	return Machine{}
}

func (p *planner) isUp(machine string) bool { return p.findMachine(machine).Up }

// isAvailable reports whether a writer could start from the copy now.
func (p *planner) isAvailable(c Copy) bool { return c.holdsData() && p.isUp(c.Machine) }

func (p *planner) isAwaited(c Copy) bool {
	return c.State == New && p.isUp(c.Machine) && p.Behind[c.ID] < Patience
}

func (p *planner) planWriter() Change {
	next := p.chooseWriter()
	switch {
	case next == p.Writer && !p.Release:
	case next == p.Writer: // a pod may be using the session again, which so cannot close and must not be ended
		return Change{Op: OpRetain}
	case !p.Serving || !p.isUp(p.Writer) || p.Release && p.Releasing >= Patience:
		return Change{Op: OpAppoint, Machine: next}
	case !p.Release:
		return Change{Op: OpRelease}
	}
	return Change{}
}

// chooseWriter returns the consumer. A volume without one has a writer only while copies
// need one to catch up, or to be given up as missing.
func (p *planner) chooseWriter() string {
	if p.Consumer != "" {
		return p.Consumer
	}
	needsWriter := func(c Copy) bool {
		if c.Missing {
			return c.State == Current
		}
		return (c.State == Stale || c.State == Syncing) && p.isUp(c.Machine)
	}
	available := p.countCopies(p.isAvailable)
	mayDiffer := p.Dirty && !p.Serving && available > 1
	switch {
	case available == 0 || !mayDiffer && !slices.ContainsFunc(p.Copies, needsWriter):
		return ""
	case p.isUp(p.Writer): // it may have tracked the changes
		return p.Writer
	}
	return p.Copies[slices.IndexFunc(p.Copies, p.isAvailable)].Machine
}

func (p *planner) explainOutage() Verdict {
	var down, missing []string
	for _, c := range p.Copies {
		if c.holdsData() {
			down = append(down, c.Machine)
		} else if c.State == Current {
			missing = append(missing, c.Machine)
		}
	}
	if len(down) > 0 {
		return Verdict{Reason: NoCurrentCopy, Message: fmt.Sprintf(
			"no machine with a current copy is up: bring back %s", strings.Join(down, " or "))}
	}
	return Verdict{Reason: DataMissing, Message: fmt.Sprintf(
		"every current copy is missing from its disk: bring back the disk of %s, or restore a backup", strings.Join(missing, " or "))}
}
