// Package ipvs has the kernel's IPVS balance the connections to services, over netlink and
// without ipvsadm.
//
// IPVS only draws the backend. Package nft has every front, as in its own mode: it checks sources,
// refuses, masquerades, and hands the connection over. It also keeps the fronts that IPVS cannot
// express (see canBalance). No address of a service is put on an interface; packets reach IPVS by
// a mark and a routing rule (docs/decisions/0024-proxy-modes.md).
//
// Its invariant: IPVS serves a front only while nftables has it, too, and services of IPVS that
// other programs have made are never changed.
package ipvs

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/ns"
)

// Config configures a Balancer. Its zero value is the process's own network namespace.
type Config struct {
	// Config is that of the nftables beside IPVS; HandOver is set by New.
	nft.Config
	// CheckEvery is how often Watch deletes servers that have drained, and looks whether another
	// program has removed something: IPVS has no events. Default: 10 s.
	CheckEvery time.Duration
	// ClusterOnly leaves the fronts for clients outside of the cluster to nftables. The kernel bounds
	// the connections that it tracks for those, and not the ones of IPVS.
	ClusterOnly bool
}

// Balancer is Skein's services in IPVS and the nftables that lead to them. Its methods are safe
// for concurrent use.
type Balancer struct {
	cfg   Config
	table *nft.Table

	mu        sync.Mutex        // guards the fields below
	written   State             // what IPVS has; nil: it is to be read, with the others
	inTable   map[lb.Front]bool // the fronts that nftables has
	orphans   []lb.Front        // found in IPVS and not there
	delivered map[int]bool      // the address families whose packets reach IPVS
}

// New returns a Balancer; it does not touch the kernel.
func New(c Config) (*Balancer, error) {
	if c.CheckEvery == 0 {
		c.CheckEvery = 10 * time.Second
	}
	c.HandOver = c.canBalance
	table, err := nft.New(c.Config)
	if err != nil {
		return nil, err
	}
	return &Balancer{cfg: c, table: table}, nil
}

// canHave reports whether a virtual service may be at the front. It has one address, and takes
// packets there also where nftables leaves them to the machine.
func (c Config) canHave(f lb.Front) bool {
	const ftp = 21 // there it would take other ports of the address, too
	return !f.Addr.IsUnspecified() && !f.Addr.IsLoopback() && f.Port != ftp &&
		!slices.Contains(c.Own, f.Addr) && !slices.Contains(c.Ports, lb.Port{Protocol: f.Protocol, Number: f.Port})
}

// canBalance reports whether IPVS gets the service's connections. It has the same servers for all
// clients, and does not ask whose the address is. Nor does it check sources: at an address of the
// machine it would serve everybody once the nftables are flushed.
func (c Config) canBalance(s lb.Service) bool {
	return c.canHave(s.Front) && len(s.Backends) > 0 && len(s.Inside) == 0 && len(s.Sources) == 0 &&
		!s.Local && !s.SendsDatagramsTo(c.Ports) && (!c.ClusterOnly || !s.Masquerade)
}

// Fronts returns the fronts that are in the kernel.
func (b *Balancer) Fronts(ctx context.Context) ([]lb.Front, error) { return b.table.Fronts(ctx) }

// Forget makes the next Apply read the kernel's state again, because another program may have
// changed it.
func (b *Balancer) Forget() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.written = nil
	b.table.Forget()
}

// Reap deletes the stale flows to these services, as [nft.Table.Reap] does.
// IPVS forgets its own with their server.
func (b *Balancer) Reap(ctx context.Context, services []lb.Service) error {
	return b.table.Reap(ctx, services)
}

// Apply writes a change. Services that the kernel refuses are returned in an *lb.RefusedError.
// After any other error parts may be written, and the same change may be applied again.
func (b *Balancer) Apply(ctx context.Context, ch lb.Change) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	k, err := openKernel(b.cfg.NetNS)
	if err != nil {
		return err
	}
	defer k.Close()
	set, refused := ch.Sift()
	w := &write{Balancer: b, kernel: k, refused: refused, failed: map[lb.Front]bool{}}
	if err := w.applyChange(ctx, set, ch.Remove); err != nil {
		b.written = nil
		return err
	}
	return lb.Refusal(w.refused)
}

// write is one call of Apply. It holds the Balancer's lock.
type write struct {
	*Balancer
	kernel  kernel
	refused []lb.Refused
	failed  map[lb.Front]bool // of refused, those that the kernel has refused
}

// applyChange writes nftables before IPVS, so that no connection passes IPVS unchecked. Only
// fronts that nftables has and IPVS does not serve yet are handed over after it, when it does;
// and fronts are removed from nftables last.
func (w *write) applyChange(ctx context.Context, set []lb.Service, remove []lb.Front) error {
	if err := w.readKernel(ctx); err != nil {
		return err
	}
	var first, last lb.Change
	gone := map[lb.Front]bool{}
	for _, f := range slices.Concat(remove, w.orphans) {
		gone[f] = true
	}
	w.orphans = nil
	for _, s := range set {
		delete(gone, s.Front)
		if w.cfg.canBalance(s) && w.inTable[s.Front] && !w.written[s.Front].isServing() {
			last.Set = append(last.Set, s)
		} else {
			first.Set = append(first.Set, s)
		}
	}
	if err := w.writeTable(ctx, first); err != nil {
		return err
	}
	for _, s := range set {
		if !w.inTable[s.Front] {
			gone[s.Front] = true // refused; IPVS may have it from before a flush
			continue
		}
		if err := w.writeService(ctx, s); err != nil {
			return err
		}
		if w.failed[s.Front] && w.cfg.canBalance(s) && !w.written[s.Front].isServing() {
			gone[s.Front] = true
		}
	}
	for f := range gone {
		if err := w.writeDifference(f, nil); err != nil {
			return err
		}
		last.Remove = append(last.Remove, f)
	}
	last.Set = slices.DeleteFunc(last.Set, func(s lb.Service) bool { return gone[s.Front] })
	return w.writeTable(ctx, last)
}

// readKernel adopts what the kernel has, unless that is known.
func (w *write) readKernel(ctx context.Context) error {
	if w.written != nil {
		return nil
	}
	w.delivered = map[int]bool{}
	// Before all else: by this rule CleanUp knows that there is something to do.
	if err := errors.Join(w.deliverFamily(unix.AF_INET), w.kernel.configure(w.cfg.NetNS)); err != nil {
		return err
	}
	fronts, err := w.table.Fronts(ctx)
	if err != nil {
		return err
	}
	w.inTable, w.orphans = make(map[lb.Front]bool, len(fronts)), nil
	for _, f := range fronts {
		w.inTable[f] = true
	}
	if w.written, err = w.kernel.readState(); err != nil {
		return err
	}
	for f := range w.written {
		if !w.inTable[f] {
			w.orphans = append(w.orphans, f)
		}
	}
	return nil
}

// deliverFamily has the packets of an address family reach IPVS.
func (w *write) deliverFamily(family int) error {
	if w.delivered[family] {
		return nil
	}
	if err := ns.Do(w.cfg.NetNS, func() error { return addDelivery(family) }); err != nil {
		return err
	}
	w.delivered[family] = true
	return nil
}

// writeTable makes a change in nftables.
func (w *write) writeTable(ctx context.Context, ch lb.Change) error {
	err := w.table.Apply(ctx, ch)
	if some := (*lb.RefusedError)(nil); errors.As(err, &some) {
		for _, r := range some.Services {
			w.refuse(r.Service, r.Err)
		}
	} else if err != nil {
		return err
	}
	for _, s := range ch.Set {
		if !w.failed[s.Front] {
			w.inTable[s.Front] = true
		}
	}
	for _, f := range ch.Remove {
		delete(w.inTable, f)
	}
	return nil
}

func (w *write) refuse(s lb.Service, why error) {
	if !w.failed[s.Front] {
		w.refused, w.failed[s.Front] = append(w.refused, lb.Refused{Service: s, Err: why}), true
	}
}

// writeService brings IPVS in line with a service, unless nftables has refused it. Where nftables
// has taken over, the servers drain.
func (w *write) writeService(ctx context.Context, s lb.Service) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("write services: %w", err)
	}
	if w.failed[s.Front] {
		return nil
	}
	if !w.cfg.canHave(s.Front) {
		return w.writeDifference(s.Front, nil)
	}
	want := Virtual{Persistence: s.Affinity.Round(time.Second), Weights: map[netip.AddrPort]int{}}
	if w.cfg.canBalance(s) {
		if err := w.deliverFamily(cni.FamilyOf(s.Front.Addr)); err != nil {
			w.refuse(s, err) // the machine may have no IPv6
			return nil
		}
		for _, at := range s.Backends {
			want.Weights[at] = 1
		}
	}
	err := w.writeDifference(s.Front, State{s.Front: want})
	if errors.Is(err, errForeign) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EAFNOSUPPORT) {
		w.refuse(s, err)
		return nil
	}
	return err
}

// writeDifference makes IPVS have at a front what want has. A server that it refuses keeps no
// other from coming or going.
func (w *write) writeDifference(f lb.Front, want State) error {
	have := State{}
	if v, exists := w.written[f]; exists {
		have[f] = v
	}
	var refused error
	for _, op := range Diff(have, want) {
		switch err := w.kernel.perform(op); {
		case err == nil:
			w.written.Record(op)
		case op.Verb == AddServer && errors.Is(err, unix.EINVAL):
			refused = err
		default:
			return err
		}
	}
	return refused
}

// Clean removes the services from IPVS and nftables, and the routing rules.
func (b *Balancer) Clean(ctx context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.written = nil
	return errors.Join(CleanUp(ctx, b.cfg.NetNS), b.table.Clean(ctx))
}

// CleanUp does what Clean does if a Balancer has left something in the network namespace at the
// path; else it leaves nftables alone, too. It loads no module and needs none.
func CleanUp(ctx context.Context, netns string) error {
	services, err := deleteServices(netns)
	if err != nil {
		return err
	}
	return ns.Do(netns, func() error {
		if deliveries, err := countDeliveries(); err != nil || deliveries+services == 0 {
			return errors.Join(err, deleteDeliveries())
		}
		table, err := nft.New(nft.Config{NetNS: netns})
		if err == nil {
			err = table.Clean(ctx)
		}
		if err != nil {
			return err
		}
		return deleteDeliveries()
	})
}

// deleteServices deletes our virtual services and returns how many there were.
func deleteServices(netns string) (int, error) {
	if some, err := mayHaveServices(netns); !some {
		return 0, err
	}
	k, err := openKernel(netns)
	if err != nil {
		return 0, err
	}
	defer k.Close()
	have, err := k.listServices()
	for _, op := range Diff(have, nil) {
		err = errors.Join(err, k.perform(op))
	}
	return len(have), err
}
