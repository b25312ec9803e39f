package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// fault is one thing that happens to a mesh.
type fault struct {
	kind string
	// victims are the numbers of peers, from 0 on. With a target the first of them gives
	// its place to whoever is that at the moment.
	victims []int
	target  target
	lasts   time.Duration
	// rest is the time between the mesh's recovery and the next fault.
	rest time.Duration
}

// target is a peer that matters more than others; empty: none.
type target string

const (
	storeLeader  target = "leader"
	databaseNode target = "database"
)

// String is how the log names the fault.
func (f fault) String() string {
	var who []string
	for i, v := range f.victims {
		if i == 0 && f.target != "" {
			who = append(who, string(f.target))
		} else {
			who = append(who, fmt.Sprintf("p%d", v+1))
		}
	}
	return fmt.Sprintf("%s of %s for %.0f s", f.kind, strings.Join(who, " "), f.lasts.Seconds())
}

// faultKind says how to begin a kind of fault and how to end it, in verbs of the lab, each
// of which gets the victims' names.
type faultKind struct {
	name       string
	most       int // victims
	begin, end []string
	each       bool // the verbs take one peer at a time
	// suspends is set if a machine does not notice that time passes. What it writes as it wakes
	// up only its storage could refuse (docs/reference/guarantees.md).
	suspends bool
}

func listFaultKinds() []faultKind {
	return []faultKind{
		{name: "daemon killed", most: 2, begin: []string{"kill --daemon-only"}, each: true},
		{name: "machine killed", most: 2, begin: []string{"kill"}, end: []string{"start"}, each: true},
		// What it sends at its end reaches nobody: no connection is closed.
		{name: "power cut", most: 2, begin: []string{"cut", "kill"}, end: []string{"heal", "start"}, each: true},
		{name: "network cut", most: 2, begin: []string{"cut"}, end: []string{"heal"}},
		{name: "mute", most: 2, begin: []string{"mute"}, end: []string{"heal"}},
		{name: "daemon paused", most: 2, begin: []string{"pause --daemon-only"}, end: []string{"resume"}, each: true},
		{name: "machine paused", most: 2, begin: []string{"pause"}, end: []string{"resume"}, each: true, suspends: true},
		{name: "disk full", most: 1, begin: []string{"fill"}, end: []string{"make-room"}, each: true},
		{name: "planned restart", most: 1, begin: []string{"stop"}, end: []string{"start"}, each: true},
		{name: "leave and join", most: 1, begin: []string{"leave"}, end: []string{"up"}, each: true},
		{name: "clock ahead", most: 2, begin: []string{"clock-ahead"}, end: []string{"clock-right"}, each: true},
		{name: "clock behind", most: 2, begin: []string{"clock-behind"}, end: []string{"clock-right"}, each: true},
		{name: "all killed", most: 99, begin: []string{"kill"}, end: []string{"start"}, each: true},
	}
}

// wrongTaint is no fault of the mesh: the machine of a database that is not fenced is cut off, and
// an operator says that it is off. A run that sees no two writers then would see none ever.
func wrongTaint() (faultKind, fault) {
	k := faultKind{name: "wrong taint", most: 1, begin: []string{"cut", "declare-off"}, end: []string{"heal", "declare-on"}}
	return k, fault{kind: k.name, victims: []int{0}, target: databaseNode, lasts: 30 * time.Second}
}

func findFaultKind(name string) (faultKind, error) {
	all := listFaultKinds()
	i := slices.IndexFunc(all, func(k faultKind) bool { return k.name == name })
	if i < 0 {
		var names []string
		for _, k := range all {
			names = append(names, k.name)
		}
		return faultKind{}, fmt.Errorf("fault %q: want one of %s", name, strings.Join(names, ", "))
	}
	return all[i], nil
}

// selectFaultKinds returns the kinds with these names, separated by commas; all if there is none.
func selectFaultKinds(names string) ([]faultKind, error) {
	if names == "" {
		return listFaultKinds(), nil
	}
	var kinds []faultKind
	for name := range strings.SplitSeq(names, ",") {
		k, err := findFaultKind(name)
		if err != nil {
			return nil, err
		}
		kinds = append(kinds, k)
	}
	return kinds, nil
}

// makePlan returns an endless plan: the n-th fault depends on nothing but the seed, the
// kinds and the number of peers.
func makePlan(seed uint64, peers int, kinds []faultKind) func(n int) fault {
	return func(n int) fault {
		rng := rand.New(rand.NewPCG(seed, uint64(n)))
		k := kinds[rng.IntN(len(kinds))]
		f := fault{
			kind: k.name, victims: rng.Perm(peers), target: []target{"", storeLeader, databaseNode}[rng.IntN(3)],
			lasts: time.Duration(1+rng.IntN(30)) * time.Second, rest: time.Duration(rng.IntN(8)) * time.Second,
		}
		if k.most < peers {
			f.victims = f.victims[:1+rng.IntN(min(k.most, (peers-1)/2))]
		}
		return f
	}
}
