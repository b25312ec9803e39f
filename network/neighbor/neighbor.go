// Package neighbor answers for addresses that are on no interface of the machine: other machines
// of its network, routers above all, then send it their packets. It speaks ARP (RFC 826) for IPv4
// and neighbor discovery (RFC 4861) for IPv6.
//
// Its invariant: before each answer it asks whether it may still give it. So a program that hangs,
// or was stopped, answers nothing.
package neighbor

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
)

// Config configures a Responder.
type Config struct {
	// MayAnswer reports whether the machine may answer for an address now. It is called from
	// several goroutines.
	MayAnswer func(netip.Addr) bool
	// Own are the machine's addresses in the cluster. Where no interface is in the network of an
	// address that is answered for, it is announced on theirs.
	Own []netip.Addr
	// Log may be nil.
	Log *slog.Logger
}

// Responder answers for addresses. Its methods are for one goroutine.
type Responder struct {
	cfg      Config
	stations map[int]*station // by the index of the interface
	links    []link           // as Listen has found them last
	readers  sync.WaitGroup
}

// New opens nothing.
func New(cfg Config) *Responder {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Responder{cfg: cfg, stations: map[int]*station{}}
}

// Listen makes the responder answer for these addresses and no others. An interface that has
// changed or is new is found by the next call.
func (r *Responder) Listen(all []netip.Addr) error {
	links, err := listLinks()
	if err != nil {
		return err
	}
	r.links = links
	want := map[int][]netip.Addr{}
	for _, a := range all {
		for _, l := range chooseLinks(links, a, r.cfg.Own) {
			want[l.Index] = append(want[l.Index], a)
		}
	}
	for i, s := range r.stations {
		if len(want[i]) == 0 || s.ended.Load() || !slices.ContainsFunc(links, func(l link) bool { return l.Index == i && slices.Equal(l.HardwareAddr, s.link.HardwareAddr) }) {
			s.close()
			delete(r.stations, i)
		}
	}
	var errs []error
	for i, addrs := range want {
		s := r.stations[i]
		if s == nil {
			l := links[slices.IndexFunc(links, func(l link) bool { return l.Index == i })]
			if s, err = r.openStation(l); err != nil {
				errs = append(errs, fmt.Errorf("answer on %s: %w", l.Name, err))
				continue
			}
			r.stations[i] = s
		}
		errs = append(errs, s.joinGroups(addrs))
	}
	return errors.Join(errs...)
}

// Announce tells all machines of the address's network that this one answers for it, so that they
// forget who did before. Those that do not hear it ask again after a while.
func (r *Responder) Announce(a netip.Addr) error {
	if !r.cfg.MayAnswer(a) {
		return nil
	}
	var errs []error
	for _, s := range r.stations {
		if slices.Contains(s.addresses, a) {
			errs = append(errs, s.announceAddress(a))
		}
	}
	return errors.Join(errs...)
}

// FindNetwork returns the index of the interface on which an address is answered for, as of the last
// Listen, and which of Config.Own is there, with the length of its prefix. ok is false if none of
// the address's family is.
func (r *Responder) FindNetwork(a netip.Addr) (index int, own netip.Prefix, ok bool) {
	for _, l := range chooseLinks(r.links, a, r.cfg.Own) {
		for _, p := range l.networks {
			if p.Addr().Is4() == a.Is4() && slices.Contains(r.cfg.Own, p.Addr()) {
				return l.Index, p, true
			}
		}
	}
	return 0, netip.Prefix{}, false
}

// Close answers for nothing any more.
func (r *Responder) Close() {
	for i, s := range r.stations {
		s.close()
		delete(r.stations, i)
	}
	r.readers.Wait()
}

// link is an interface with the networks that it is in.
type link struct {
	net.Interface

	networks []netip.Prefix
}

// listLinks returns the interfaces on which neighbors are found by broadcast.
func listLinks() ([]link, error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	var out []link
	for _, i := range all {
		if i.Flags&net.FlagUp == 0 || i.Flags&net.FlagLoopback != 0 || i.Flags&net.FlagBroadcast == 0 || len(i.HardwareAddr) != 6 {
			continue
		}
		addrs, err := i.Addrs()
		if err != nil {
			continue // it has gone
		}
		l := link{Interface: i}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				l.networks = append(l.networks, p)
			}
		}
		out = append(out, l)
	}
	return out, nil
}

// chooseLinks returns the interfaces in whose network an address is, or else those that have the
// machine's own addresses: a router may know the address to be there.
func chooseLinks(all []link, a netip.Addr, own []netip.Addr) []link {
	pick := func(fits func(netip.Prefix) bool) (out []link) {
		for _, l := range all {
			if slices.ContainsFunc(l.networks, fits) {
				out = append(out, l)
			}
		}
		return out
	}
	if in := pick(func(p netip.Prefix) bool { return p.Contains(a) && !p.IsSingleIP() }); len(in) > 0 {
		return in
	}
	return pick(func(p netip.Prefix) bool { return slices.Contains(own, p.Addr()) })
}
