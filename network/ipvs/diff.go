package ipvs

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"skein.dev/skein/network/lb"
)

// State has virtual services by their front.
type State map[lb.Front]Virtual

// Virtual is a virtual service of IPVS.
type Virtual struct {
	// Persistence is lb.Service's Affinity, in whole seconds.
	Persistence time.Duration
	// Weights has the real servers. Those with 0 drain: they get no new connections.
	Weights map[netip.AddrPort]int
}

// isServing reports whether new connections find a server.
func (v Virtual) isServing() bool {
	for _, w := range v.Weights {
		if w > 0 {
			return true
		}
	}
	return false
}

// Verb is what an Op does.
type Verb string

// The verbs, as ipvsadm has them.
const (
	AddService    Verb = "add-service"
	EditService   Verb = "edit-service"
	DeleteService Verb = "delete-service"
	AddServer     Verb = "add-server"
	EditServer    Verb = "edit-server"
	DeleteServer  Verb = "delete-server"
)

// Op is one change of IPVS, and one netlink message. Doing it twice is the same as once.
type Op struct {
	Verb        Verb
	Front       lb.Front
	Persistence time.Duration  // for services
	Server      netip.AddrPort // for servers
	Weight      int            // likewise
}

// Diff returns what leads from have to want, front by front: one Op for each service and each
// server that differs. It is pure.
//
// New servers come before old ones go. A server that goes gets the weight 0, so that its
// connections may end by themselves, and a service without servers stays for them. UDP has no end
// to wait for: there they are deleted at once. So is a service whose front is not in want.
func Diff(have, want State) []Op {
	var ops []Op
	for _, f := range slices.SortedFunc(maps.Keys(have), lb.Front.Compare) {
		if _, stays := want[f]; !stays {
			ops = append(ops, Op{Verb: DeleteService, Front: f})
		}
	}
	for _, f := range slices.SortedFunc(maps.Keys(want), lb.Front.Compare) {
		old, exists := have[f]
		next := want[f]
		switch {
		case !exists && len(next.Weights) == 0:
			continue
		case !exists:
			ops = append(ops, Op{Verb: AddService, Front: f, Persistence: next.Persistence})
		case len(next.Weights) == 0 && f.Protocol == lb.UDP:
			ops = append(ops, Op{Verb: DeleteService, Front: f})
			continue
		case old.Persistence != next.Persistence:
			ops = append(ops, Op{Verb: EditService, Front: f, Persistence: next.Persistence})
		}
		ops = append(ops, diffServers(f, old.Weights, next.Weights)...)
	}
	return ops
}

func diffServers(f lb.Front, have, want map[netip.AddrPort]int) (ops []Op) {
	for _, at := range slices.SortedFunc(maps.Keys(want), netip.AddrPort.Compare) {
		if weight, exists := have[at]; !exists {
			ops = append(ops, Op{Verb: AddServer, Front: f, Server: at, Weight: want[at]})
		} else if weight != want[at] {
			ops = append(ops, Op{Verb: EditServer, Front: f, Server: at, Weight: want[at]})
		}
	}
	for _, at := range slices.SortedFunc(maps.Keys(have), netip.AddrPort.Compare) {
		switch _, stays := want[at]; {
		case stays:
		case f.Protocol == lb.UDP:
			ops = append(ops, Op{Verb: DeleteServer, Front: f, Server: at})
		case have[at] > 0:
			ops = append(ops, Op{Verb: EditServer, Front: f, Server: at})
		}
	}
	return ops
}

// Record changes the state as op changes the kernel's.
func (s State) Record(op Op) {
	switch op.Verb {
	case AddService:
		s[op.Front] = Virtual{op.Persistence, map[netip.AddrPort]int{}}
	case EditService:
		s[op.Front] = Virtual{op.Persistence, s[op.Front].Weights}
	case DeleteService:
		delete(s, op.Front)
	case AddServer, EditServer:
		s[op.Front].Weights[op.Server] = op.Weight
	case DeleteServer:
		delete(s[op.Front].Weights, op.Server)
	}
}
