package firewall

import (
	"cmp"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"

	"skein.dev/skein/network/lb"
)

// needs is what the cluster needs of the firewall at one moment. Its slices are sorted.
type needs struct {
	members  []netip.Addr
	inside   []lb.Port  // open to members and pods
	public   []lb.Port  // open to everybody
	fronts   []lb.Front // of Services and host ports, for clients outside the cluster
	otherCNI bool
	outer    []string // with another CNI: the interfaces that certainly lead to none of this machine's pods
	// complete is false until the proxy has written its Services. Until then nothing is closed that
	// an earlier daemon has opened, so that a restart interrupts no Service.
	complete bool

	// guarded says that firewalld accepts more than is needed, and the table of marks drops the excess.
	guarded  bool
	podPorts []portRange // are exempt from that
}

// portRange includes both of its ends.
type portRange struct {
	protocol    lb.Protocol
	first, last uint16
}

// declared has the ports that users have asked for through the API.
type declared struct {
	mu        sync.Mutex // guards the fields below
	known     bool
	fronts    map[lb.Front]bool
	backends  map[lb.Front][]lb.Port // on this machine's own network
	listeners map[*exposed]lb.Port
}

// Observe takes note of a change that the proxy has written, and of the error with which that ended.
func (k *Keeper) Observe(ch lb.Change, result error) {
	refused, partly := errors.AsType[*lb.RefusedError](result)
	if result != nil && !partly {
		return // the proxy writes it again
	}
	d := &k.declared
	d.mu.Lock()
	defer d.mu.Unlock()
	changed := !d.known
	if !d.known {
		d.known, d.fronts, d.backends = true, map[lb.Front]bool{}, map[lb.Front][]lb.Port{}
	}
	record := func(f lb.Front, public bool, ports []lb.Port) {
		changed = changed || d.fronts[f] != public || !slices.Equal(d.backends[f], ports)
		delete(d.fronts, f)
		delete(d.backends, f)
		if public {
			d.fronts[f] = true
		}
		if len(ports) > 0 {
			d.backends[f] = ports
		}
	}
	for _, f := range ch.Remove {
		record(f, false, nil)
	}
	for _, s := range ch.Set {
		record(s.Front, k.isPublic(s), k.listOwnBackends(s))
	}
	if partly {
		for _, s := range refused.Services { // its port may be another program's
			record(s.Front, false, nil)
		}
	}
	if changed {
		k.Wake()
	}
}

// isPublic reports whether a front is for everybody. Cluster addresses are not, and neither is the
// API's virtual address, which is one of Skein's ports with a machine behind it.
func (k *Keeper) isPublic(s lb.Service) bool {
	isAPI := slices.Contains(k.cfg.Ports, lb.Port{Protocol: s.Front.Protocol, Number: s.Front.Port}) &&
		slices.ContainsFunc(s.Backends, func(b netip.AddrPort) bool { return b.Port() == s.Front.Port && !containsAddress(k.cfg.Pods, b.Addr()) })
	return !isAPI && !containsAddress(k.cfg.Services, s.Front.Addr)
}

// listOwnBackends returns the ports at which other members reach a Service's backends on this
// machine's own network.
func (k *Keeper) listOwnBackends(s lb.Service) (ports []lb.Port) {
	for _, all := range [][]netip.AddrPort{s.Backends, s.Inside} {
		for _, b := range all {
			if slices.Contains(k.cfg.Addresses, b.Addr()) {
				ports = append(ports, lb.Port{Protocol: s.Front.Protocol, Number: b.Port()})
			}
		}
	}
	return ports
}

// Expose opens the TCP port of l to everybody until the returned listener is closed.
func (k *Keeper) Expose(l net.Listener, port uint16) net.Listener {
	e := &exposed{Listener: l, keeper: k}
	k.declared.mu.Lock()
	defer k.declared.mu.Unlock()
	if k.declared.listeners == nil {
		k.declared.listeners = map[*exposed]lb.Port{}
	}
	k.declared.listeners[e] = lb.Port{Protocol: lb.TCP, Number: port}
	k.Wake()
	return e
}

type exposed struct {
	net.Listener

	keeper *Keeper
}

func (e *exposed) Close() error {
	d := &e.keeper.declared
	d.mu.Lock()
	delete(d.listeners, e)
	d.mu.Unlock()
	e.keeper.Wake()
	return e.Listener.Close()
}

func (k *Keeper) gatherNeeds() needs {
	n := k.gatherDeclared()
	n.fronts = dropOwnPorts(k.cfg, n.fronts)
	if n.otherCNI {
		n.outer = listOuterLinks(k.cfg)
	}
	return n
}

func (k *Keeper) gatherDeclared() needs {
	c, d := k.cfg.Cluster(), &k.declared
	d.mu.Lock()
	defer d.mu.Unlock()
	inside := slices.Clone(k.cfg.Ports)
	for _, ports := range d.backends {
		inside = append(inside, ports...)
	}
	return needs{
		members:  slices.Compact(slices.SortedFunc(slices.Values(c.Members), netip.Addr.Compare)),
		inside:   sortPorts(inside),
		public:   sortPorts(slices.AppendSeq(slices.Clone(c.Public), maps.Values(d.listeners))),
		fronts:   slices.SortedFunc(maps.Keys(d.fronts), lb.Front.Compare),
		otherCNI: c.OtherCNI, complete: d.known,
	}
}

func sortPorts(all []lb.Port) []lb.Port {
	slices.SortFunc(all, func(a, b lb.Port) int {
		return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.Protocol, b.Protocol))
	})
	return slices.Compact(all)
}

func containsAddress(ranges []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(a) })
}
