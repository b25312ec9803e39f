// Package userspace forwards the connections to services in this process, for kernels that have
// neither nftables nor IPVS. It listens at each front, by TCP or UDP, and connects to a backend.
//
// So backends see the machine as their client, and nothing is forwarded while the process is away.
//
// Its invariant: no address of a service becomes one of the machine's. Fronts at other addresses
// than the machine's have their sockets in a network namespace of their own (annex.go).
package userspace

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

// Config configures a Forwarder. Its zero value is the process's own network namespace.
type Config struct {
	// NetNS is the path of the machine's network namespace.
	NetNS string
	// Own are addresses of the machine that no front may take, Ports the mesh's own, which none may
	// take at any address of the machine.
	Own   []netip.Addr
	Ports []lb.Port
	// Pods are the ranges of the cluster's pods.
	Pods []netip.Prefix
	// Services are ranges that have only addresses of services. Each front outside of them costs a
	// routing rule.
	Services []netip.Prefix
	// AdmitConnection and AdmitFlow bound the TCP connections and the UDP flows: they may close any
	// that has not left, at any time. inside says that the client is a pod or the machine.
	// nil: there is no bound.
	AdmitConnection, AdmitFlow func(c net.Conn, inside bool) (leave func())
	// CheckEvery is how often Watch looks at the machine's addresses, and whether another program
	// has removed something. Default: 10 s.
	CheckEvery time.Duration
}

// Forwarder forwards connections from its first Apply until Clean. Its methods are safe for
// concurrent use.
type Forwarder struct {
	cfg       Config
	addresses atomic.Pointer[[]netip.Addr] // the machine's, sorted; without loopback and link-local ones
	onMachine sync.Map                     // has the lb.Front of each socket in the machine's namespace
	running   sync.WaitGroup               // all goroutines

	mu       sync.Mutex // guards the fields below
	checked  bool       // the kernel is known to have the ways into the annex
	annex    annex
	services map[lb.Front]*service
	sockets  map[lb.Front]*socket // by their address, which is never the unspecified one
	quota    quota
	spawn    func(func(context.Context))
	stop     context.CancelFunc // ends what spawn has started
}

// New returns a Forwarder; it does not touch the kernel.
func New(c Config) (*Forwarder, error) {
	if c.CheckEvery == 0 {
		c.CheckEvery = 10 * time.Second
	}
	for _, admit := range []*func(net.Conn, bool) func(){&c.AdmitConnection, &c.AdmitFlow} {
		if *admit == nil {
			*admit = func(net.Conn, bool) func() { return func() {} }
		}
	}
	f := &Forwarder{
		cfg: c, annex: annex{machine: c.NetNS, ranges: c.Services},
		services: map[lb.Front]*service{}, sockets: map[lb.Front]*socket{}, quota: quota{},
	}
	f.addresses.Store(new([]netip.Addr))
	return f, nil
}

// Fronts returns the fronts that this Forwarder has been given.
func (f *Forwarder) Fronts(context.Context) ([]lb.Front, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.SortedFunc(maps.Keys(f.services), lb.Front.Compare), nil
}

// OpenPorts returns the ports of the machine on which it listens.
func (f *Forwarder) OpenPorts() (ports []lb.Port) {
	for key := range f.onMachine.Range {
		if at, ok := key.(lb.Front); ok {
			ports = append(ports, lb.Port{Protocol: at.Protocol, Number: at.Port})
		}
	}
	return ports
}

// Forget makes the next Apply write the link and the routing rules again, because another program
// may have changed them.
func (f *Forwarder) Forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.checked = false
}

// Apply makes a change. Services that it cannot have are removed and returned in an
// *lb.RefusedError: those of SCTP, those whose port a program of the machine has or is that of SSH,
// and those for which there are too many sockets.
func (f *Forwarder) Apply(ctx context.Context, ch lb.Change) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.spawn == nil {
		life, stop := context.WithCancel(context.WithoutCancel(ctx))
		f.spawn, f.stop = func(run func(context.Context)) { f.running.Go(func() { run(life) }) }, stop
	}
	if !f.checked {
		if err := f.annex.restore(ctx); err != nil {
			return err
		}
		f.checked = true
	}
	if err := f.followAddressesLocked(ctx); err != nil {
		return err
	}
	for _, front := range ch.Remove {
		if err := f.removeLocked(ctx, front); err != nil {
			return err
		}
	}
	set, refused := ch.Sift()
	for _, s := range set {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("open services: %w", err)
		}
		if err := f.setLocked(ctx, s); err != nil {
			refused = append(refused, lb.Refused{Service: s, Err: errors.Join(err, f.removeLocked(ctx, s.Front))})
		}
	}
	return lb.Refusal(refused)
}

func (f *Forwarder) setLocked(ctx context.Context, s lb.Service) error {
	switch {
	case s.Front.Protocol != lb.TCP && s.Front.Protocol != lb.UDP:
		return fmt.Errorf("%s is not forwarded in user space", s.Front.Protocol)
	case s.SendsDatagramsTo(f.cfg.Ports):
		return errors.New("UDP cannot be forwarded in user space on a port that skein uses")
	case isSSH(s.Front) && (s.Front.Addr.IsUnspecified() || f.isMachine(s.Front.Addr)):
		return errors.New("port 22 is reserved for the machine's SSH server")
	}
	sockets := 1
	if s.Front.Addr.IsUnspecified() {
		sockets = max(1, len(f.listAddressesLike(s.Front.Addr)))
	}
	svc := f.services[s.Front]
	if svc == nil {
		svc = &service{}
	} else {
		svc.release()
	}
	release, err := f.quota.reserve(s.Name, sockets)
	if err != nil {
		delete(f.services, s.Front)
		return err
	}
	f.services[s.Front], svc.release = svc, release
	svc.update(s)
	return f.syncFrontLocked(ctx, s.Front)
}

// isSSH reports whether the front has the port of SSH. A socket that has it before the machine's
// server starts would keep that from starting, and the administrator out.
func isSSH(at lb.Front) bool { return at.Protocol == lb.TCP && at.Port == 22 }

func (f *Forwarder) removeLocked(ctx context.Context, front lb.Front) error {
	if svc := f.services[front]; svc != nil {
		svc.release()
	}
	delete(f.services, front)
	return f.syncFrontLocked(ctx, front)
}

// syncFrontLocked syncs the socket of a front, or those of a port of all addresses.
func (f *Forwarder) syncFrontLocked(ctx context.Context, front lb.Front) error {
	if !front.Addr.IsUnspecified() {
		return f.syncSocketLocked(ctx, front)
	}
	var errs []error
	for _, a := range f.listAddressesLike(front.Addr) {
		errs = append(errs, f.syncSocketLocked(ctx, lb.Front{Addr: a, Protocol: front.Protocol, Port: front.Port}))
	}
	return errors.Join(errs...)
}

// listAddressesLike returns the machine's addresses of the family of like.
func (f *Forwarder) listAddressesLike(like netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(*f.addresses.Load()), func(a netip.Addr) bool { return a.Is4() != like.Is4() })
}

// isMachine reports whether the address is one of the machine's.
func (f *Forwarder) isMachine(a netip.Addr) bool {
	return a.IsLoopback() || slices.Contains(*f.addresses.Load(), a)
}

// isInside reports whether a client is a pod or the machine itself.
func (f *Forwarder) isInside(a netip.Addr) bool {
	return f.isMachine(a) || slices.ContainsFunc(f.cfg.Pods, func(p netip.Prefix) bool { return p.Contains(a) })
}

// findServiceLocked returns the service that gets the connections to an address and port, or nil.
func (f *Forwarder) findServiceLocked(at lb.Front) *service {
	machine := f.isMachine(at.Addr)
	reserved := isSSH(at) || slices.Contains(f.cfg.Ports, lb.Port{Protocol: at.Protocol, Number: at.Port})
	if slices.Contains(f.cfg.Own, at.Addr) || machine && reserved {
		return nil
	}
	if s := f.services[at]; s != nil && (machine || !s.current().Local) {
		return s
	}
	if !machine || at.Addr.IsLoopback() {
		return nil
	}
	if at.Addr.Is4() {
		at.Addr = netip.IPv4Unspecified()
	} else {
		at.Addr = netip.IPv6Unspecified()
	}
	return f.services[at]
}

// syncSocketLocked opens, changes or closes the socket at an address and port, as the services
// require.
func (f *Forwarder) syncSocketLocked(ctx context.Context, at lb.Front) error {
	svc, annexed := f.findServiceLocked(at), !f.isMachine(at.Addr)
	s := f.sockets[at]
	if s != nil && (svc == nil || s.annexed != annexed) {
		s.close()
		delete(f.sockets, at)
		if err := f.annex.remove(at); err != nil {
			return err
		}
		s = nil
	}
	if svc == nil {
		return nil
	}
	if s == nil {
		s = &socket{Forwarder: f, at: at, annexed: annexed}
		f.sockets[at] = s
	}
	if !annexed {
		return s.serveLocked(ctx, f.cfg.NetNS, svc)
	}
	if err := f.annex.add(ctx, at); err != nil {
		return err
	}
	return s.serveLocked(ctx, f.annex.path, svc)
}

// Reap ends the UDP flows to these services whose backend is none of theirs any more.
func (f *Forwarder) Reap(_ context.Context, services []lb.Service) error {
	changed := map[lb.Front]lb.Service{}
	for _, s := range services {
		changed[s.Front] = s
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.sockets {
		if s.flows == nil {
			continue
		}
		if now, ok := changed[s.service.Load().current().Front]; ok {
			s.flows.EndUnless(now.Leads)
		}
	}
	return nil
}

// Clean closes all sockets and connections, and removes the link and the routing rules.
func (f *Forwarder) Clean(context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.sockets {
		s.close()
	}
	if f.stop != nil {
		f.stop()
	}
	f.running.Wait()
	clear(f.sockets)
	clear(f.services)
	clear(f.quota)
	f.checked, f.spawn, f.stop = false, nil, nil
	f.annex.close()
	return CleanUp(f.cfg.NetNS)
}

// CleanUp removes what a Forwarder has left in the network namespace at the path, as when its
// process was killed.
func CleanUp(netns string) error { return ns.Do(netns, deleteWaysIn) }
