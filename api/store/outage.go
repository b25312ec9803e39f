package store

import (
	"fmt"
	"strings"
)

// Outage is an ErrNoQuorum or ErrNoSpace that names the peers that cause it.
// Its text is for users.
type Outage struct {
	// Kind is ErrNoQuorum or ErrNoSpace.
	Kind error
	// Voters counts the voters that the reporting peer knows.
	Voters int
	// Unreachable names the voters that do not answer that peer, DiskFull the
	// voters that report a full disk, DiskFailed those that report another error of theirs.
	Unreachable, DiskFull, DiskFailed []string
}

// Available counts the voters that can take part in a majority.
func (o *Outage) Available() int {
	return o.Voters - len(o.Unreachable) - len(o.DiskFull) - len(o.DiskFailed)
}

// LacksMajority reports whether the available voters are no majority: then no
// leader can be elected until others come back.
func (o *Outage) LacksMajority() bool { return o.Voters > 0 && o.Available() <= o.Voters/2 }

func (o *Outage) Error() string {
	var faults []string
	if len(o.DiskFull) > 0 {
		faults = append(faults, "the disk of "+joinNames(o.DiskFull)+" is full")
	}
	if len(o.DiskFailed) > 0 {
		faults = append(faults, "the disk of "+joinNames(o.DiskFailed)+" is failing")
	}
	disks := strings.Join(faults, ", and ")
	switch {
	case disks != "" && len(o.Unreachable) == 0:
		return disks
	case o.Voters == 0:
		return "no quorum: no voter has reached this peer yet"
	case !o.LacksMajority():
		return "no quorum: the voters have not elected a leader yet"
	}
	text := "no quorum: " + joinNames(o.Unreachable) + " " + singularOrPlural(len(o.Unreachable), "does", "do") + " not answer"
	if disks != "" {
		text += ", and " + disks
	}
	if o.Voters == 1 {
		return text + ", the only voter"
	}
	return text + fmt.Sprintf(" (%d of %d voters are needed)", o.Voters/2+1, o.Voters)
}

// Unwrap returns the kind.
func (o *Outage) Unwrap() error { return o.Kind }

// joinNames returns "a, b and c".
func joinNames(names []string) string {
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last]
}

func singularOrPlural(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}
