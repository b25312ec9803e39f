package userspace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"go4.org/netipx"
	"golang.org/x/sys/unix"

	"skein.dev/skein/api/osthread"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/iprule"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

// Link is the machine's interface to the sockets of services.
const Link = "skein-svc"

// bypassMark is the bit of the mark of sockets to backends. Their packets are not led into the
// annex: a backend may have the address and port of a front.
const bypassMark = 0x8000

// annex is a network namespace that has the addresses of services, behind a veth pair. Routing
// rules of the machine lead the packets to fronts there.
//
// On the machine itself the addresses would be answered for by ARP and by every program that
// listens on all addresses, and these programs and the fronts would take each other's ports. The
// annex ends with the process, and so does the link. Both ends of that are named Link.
type annex struct {
	machine string         // the path of the machine's namespace
	ranges  []netip.Prefix // Config.Services

	handle    netns.NsHandle
	path      string // of the handle; empty: there is no annex
	fronts    map[lb.Front]bool
	addresses map[netip.Addr]int // how many fronts have each
	routed    map[int]bool       // the address families that have routes, and the rules of ranges
}

// restore makes the annex if there is none, and writes the ways into it anew. Connections go on.
func (a *annex) restore(ctx context.Context) error {
	if a.path == "" {
		if err := a.open(); err != nil {
			return err
		}
	}
	if err := ns.Do(a.machine, a.addLink); err != nil {
		return err
	}
	for _, path := range []string{a.path, a.machine} {
		if err := ns.Do(path, setLinkUp); err != nil {
			return err
		}
	}
	for _, path := range []string{a.path, a.machine} {
		if err := waitUntil(ctx, path, isLinkUp); err != nil {
			return err
		}
	}
	clear(a.routed)
	for f := range a.fronts {
		if err := a.addWayIn(f); err != nil {
			return err
		}
	}
	return nil
}

// open makes the namespace, and removes the ways into that of an earlier process.
func (a *annex) open() error {
	if err := ns.Do(a.machine, deleteWaysIn); err != nil {
		return err
	}
	if err := osthread.Do(func() (err error) { a.handle, err = netns.New(); return err }); err != nil {
		return fmt.Errorf("make network namespace for services: %w", err)
	}
	a.path = fmt.Sprintf("/proc/self/fd/%d", int(a.handle))
	a.fronts, a.addresses, a.routed = map[lb.Front]bool{}, map[netip.Addr]int{}, map[int]bool{}
	return nil
}

func (a *annex) close() {
	if a.path != "" {
		_ = a.handle.Close() // nothing was written to it
	}
	a.path, a.fronts, a.addresses, a.routed = "", nil, nil, nil
}

// addLink adds the pair unless it exists. Both ends have one MAC address and use no ARP: then each
// sends to its own address, which is the other's.
func (a *annex) addLink() error {
	mac := net.HardwareAddr{0x02, 's', 'k', 'e', 'i', 'n'}
	err := netlink.LinkAdd(&netlink.Veth{
		LinkAttrs: netlink.LinkAttrs{Name: Link, HardwareAddr: mac, TxQLen: -1},
		PeerName:  Link, PeerHardwareAddr: mac, PeerNamespace: netlink.NsFd(int(a.handle)), PeerTxQLen: -1,
	})
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("create link %s: %w", Link, err)
	}
	return nil
}

func setLinkUp() error {
	l, err := netlink.LinkByName(Link)
	if err == nil {
		err = errors.Join(
			netlink.LinkSetARPOff(l),
			// Loose: only packets to a front's own port are routed here, not errors about them.
			os.WriteFile("/proc/sys/net/ipv4/conf/"+Link+"/rp_filter", []byte("2"), 0o644),
			netlink.LinkSetUp(l),
		)
	}
	if err != nil {
		return fmt.Errorf("set up %s: %w", Link, err)
	}
	return nil
}

func isLinkUp() bool {
	l, err := netlink.LinkByName(Link)
	return err == nil && l.Attrs().OperState == netlink.OperUp
}

// waitUntil returns when the kernel has finished something in the background, in the namespace at
// the path.
func waitUntil(ctx context.Context, path string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return ns.Do(path, func() error {
		for !done() {
			if err := sleep.For(ctx, time.Millisecond); err != nil {
				return fmt.Errorf("wait for link %s: %w", Link, err)
			}
		}
		return nil
	})
}

// add has the packets to a front arrive in the annex.
func (a *annex) add(ctx context.Context, f lb.Front) error {
	if a.fronts[f] {
		return nil
	}
	if a.addresses[f.Addr] == 0 {
		if err := a.addAddress(ctx, f.Addr); err != nil {
			return err
		}
	}
	a.fronts[f] = true
	a.addresses[f.Addr]++
	return a.addWayIn(f)
}

// loopback is the index of that interface in every namespace.
const loopback = 1

func (a *annex) addAddress(ctx context.Context, addr netip.Addr) error {
	err := ns.Do(a.path, func() error {
		lo := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: loopback}}
		return errors.Join(netlink.LinkSetUp(lo), netlink.AddrReplace(lo, &netlink.Addr{IPNet: cni.HostNet(addr), Flags: unix.IFA_F_NODAD}))
	})
	if err != nil {
		return fmt.Errorf("add address %s: %w", addr, err)
	}
	return waitUntil(ctx, a.path, func() bool { // one of IPv6 takes a moment
		routes, err := netlink.RouteGet(addr.AsSlice())
		return err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL
	})
}

// remove undoes add.
func (a *annex) remove(f lb.Front) error {
	if !a.fronts[f] {
		return nil
	}
	if !a.isInRange(f.Addr) {
		if err := ns.Do(a.machine, func() error { return iprule.Delete(newFrontRule(f)) }); err != nil {
			return err
		}
	}
	delete(a.fronts, f)
	if a.addresses[f.Addr]--; a.addresses[f.Addr] > 0 {
		return nil
	}
	delete(a.addresses, f.Addr)
	err := ns.Do(a.path, func() error {
		return netlink.AddrDel(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: loopback}}, &netlink.Addr{IPNet: cni.HostNet(f.Addr)})
	})
	if err != nil {
		return fmt.Errorf("delete address %s: %w", f.Addr, err)
	}
	return nil
}

func (a *annex) isInRange(addr netip.Addr) bool {
	return slices.ContainsFunc(a.ranges, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// addWayIn adds the rule that leads to a front, and the routes of its address family.
func (a *annex) addWayIn(f lb.Front) error {
	if family := cni.FamilyOf(f.Addr); !a.routed[family] {
		if err := a.routeFamily(family); err != nil {
			return err
		}
		a.routed[family] = true
	}
	if a.isInRange(f.Addr) {
		return nil
	}
	return ns.Do(a.machine, func() error { return iprule.Add(newFrontRule(f)) })
}

func (a *annex) routeFamily(family int) error {
	if err := ns.Do(a.path, func() error { return routeOverLink(family, unix.RT_TABLE_MAIN) }); err != nil {
		return err
	}
	return ns.Do(a.machine, func() error {
		err := routeOverLink(family, iprule.ToUserspace.Table())
		for _, p := range a.ranges {
			if cni.FamilyOf(p.Addr()) == family {
				err = errors.Join(err, iprule.Add(newRule(p)))
			}
		}
		return err
	})
}

// routeOverLink adds a default route. Nobody has the gateway's address: with one, all
// destinations share one entry of the table of neighbours.
func routeOverLink(family, table int) error {
	gateway := net.IPv4(169, 254, 83, 1)
	if family == unix.AF_INET6 {
		gateway = net.ParseIP("fe80::83")
	}
	l, err := netlink.LinkByName(Link)
	if err == nil {
		err = netlink.RouteReplace(&netlink.Route{
			Table: table, LinkIndex: l.Attrs().Index, Gw: gateway, Flags: int(netlink.FLAG_ONLINK), Protocol: iprule.Protocol,
		})
	}
	if err != nil {
		return fmt.Errorf("add route over %s: %w", Link, err)
	}
	return nil
}

func newRule(to netip.Prefix) *netlink.Rule {
	r := iprule.ToUserspace.NewRule(cni.FamilyOf(to.Addr()))
	r.Dst, r.Mask = netipx.PrefixIPNet(to.Masked()), new(uint32(bypassMark))
	return r
}

// newFrontRule returns a rule that leaves the address's other ports to whoever has it.
func newFrontRule(f lb.Front) *netlink.Rule {
	r := newRule(netip.PrefixFrom(f.Addr, f.Addr.BitLen()))
	r.IPProto, r.Dport = int(f.Protocol), netlink.NewRulePortRange(f.Port, f.Port)
	return r
}

// isIntact reports whether the machine has all rules and routes; without the link it has no routes.
func (a *annex) isIntact() (intact bool, err error) {
	want := 0
	for _, p := range a.ranges {
		if a.routed[cni.FamilyOf(p.Addr())] {
			want++
		}
	}
	for f := range a.fronts {
		if !a.isInRange(f.Addr) {
			want++
		}
	}
	err = ns.Do(a.machine, func() error {
		rules, err := iprule.ToUserspace.List()
		if err != nil {
			return err
		}
		routes, err := iprule.ToUserspace.ListRoutes()
		intact = len(rules) >= want && len(routes) >= len(a.routed)
		return err
	})
	return intact, err
}

// deleteWaysIn deletes the link and the rules from the calling thread's namespace.
func deleteWaysIn() error {
	l, err := netlink.LinkByName(Link)
	if err == nil {
		err = netlink.LinkDel(l)
	}
	if err != nil && !cni.IsLinkNotFound(err) && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("delete link %s: %w", Link, err)
	}
	return iprule.ToUserspace.Clean()
}
