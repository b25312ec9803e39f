package network

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/tun"
)

// kernel is an open netlink handle in the configured namespace.
type kernel struct {
	cfg    Config
	handle netns.NsHandle
	nl     *netlink.Handle
}

func openKernel(cfg Config) (*kernel, error) {
	h, err := ns.Open(cfg.NetNS)
	if err != nil {
		return nil, err
	}
	var nl *netlink.Handle
	if h.IsOpen() {
		nl, err = netlink.NewHandleAt(h, unix.NETLINK_ROUTE)
	} else {
		nl, err = netlink.NewHandle(unix.NETLINK_ROUTE)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open netlink: %w", err), closeHandle(h))
	}
	return &kernel{cfg: cfg, handle: h, nl: nl}, nil
}

func closeHandle(h netns.NsHandle) error {
	if !h.IsOpen() {
		return nil
	}
	return h.Close()
}

func (k *kernel) close() {
	k.nl.Close()
	_ = closeHandle(k.handle)
}

// isOwnLink reports whether an interface is one of Skein's, and so no underlay.
func isOwnLink(name string) bool {
	return name == VXLANLink || name == WireGuardLink || name == LocalLink || name == tun.Link || strings.HasPrefix(name, cni.LinkPrefix)
}

// listUnderlay returns the interfaces that lead to other machines: those that
// are up, neither Skein's nor loopback, and have addresses.
func (k *kernel) listUnderlay() ([]link, error) {
	all, err := k.nl.LinkList()
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	addrs, err := k.nl.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	var out []link
	for _, l := range all {
		a := l.Attrs()
		if isOwnLink(a.Name) || a.Flags&net.FlagLoopback != 0 || a.Flags&net.FlagUp == 0 {
			continue
		}
		u := link{index: a.Index, name: a.Name, mtu: a.MTU}
		for _, x := range addrs {
			if p, ok := prefixOf(x.IPNet); ok && x.LinkIndex == a.Index && !p.Addr().IsLinkLocalUnicast() {
				u.prefixes = append(u.prefixes, p)
			}
		}
		if len(u.prefixes) > 0 {
			out = append(out, u)
		}
	}
	return out, nil
}

// prefixOf converts n, with the address as it is; false: n is not a prefix.
func prefixOf(n *net.IPNet) (netip.Prefix, bool) {
	if n == nil {
		return netip.Prefix{}, false
	}
	a, ok := netip.AddrFromSlice(n.IP)
	ones, bits := n.Mask.Size()
	if !ok || bits == 0 {
		return netip.Prefix{}, false
	}
	a = a.Unmap()
	return netip.PrefixFrom(a, ones), a.BitLen() == bits
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// enableForwarding sets the sysctls of the address families that pods have.
func (k *kernel) enableForwarding(p plan, links []link) error {
	var errs []error
	if slices.ContainsFunc(p.podCIDRs, func(c netip.Prefix) bool { return c.Addr().Is4() }) {
		errs = append(errs, setSysctl(k.cfg.NetNS, "net/ipv4/ip_forward", "1"))
	}
	if hasIPv6(p.podCIDRs) {
		errs = append(errs, k.keepRouterAdvertisements(links), setSysctl(k.cfg.NetNS, "net/ipv6/conf/all/forwarding", "1"))
	}
	return errors.Join(errs...)
}

// keepRouterAdvertisements has the interfaces that take router advertisements now go on doing
// so once the machine forwards. By default the kernel would drop its default route then.
func (k *kernel) keepRouterAdvertisements(links []link) error {
	return ns.Do(k.cfg.NetNS, func() error {
		var errs []error
		for _, l := range links {
			conf := "net/ipv6/conf/" + l.name
			if hasSysctl(conf+"/accept_ra", "1") && hasSysctl(conf+"/forwarding", "0") {
				errs = append(errs, writeSysctl(conf+"/accept_ra", "2"))
			}
		}
		return errors.Join(errs...)
	})
}

// conntrackTimeouts returns the timeouts of connection tracking that upstream's
// proxy sets, in seconds: for established connections without traffic, and for
// those that only the client has closed.
func conntrackTimeouts() map[string]string {
	return map[string]string{
		"net/netfilter/nf_conntrack_tcp_timeout_established": "86400",
		"net/netfilter/nf_conntrack_tcp_timeout_close_wait":  "3600",
	}
}

// setConntrackTimeouts sets the timeouts. The sysctls exist once connections are
// tracked.
func (k *kernel) setConntrackTimeouts() error {
	var errs []error
	for name, value := range conntrackTimeouts() {
		if err := setSysctl(k.cfg.NetNS, name, value); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// leastConnections is how many connections upstream's proxy lets the kernel track at least. By itself
// a machine with 1 GB of memory tracks some 8,000, and drops further ones.
const leastConnections = 131072

// raiseConntrackLimit raises the limit, and the size of the hash table with it. In a container both
// belong to the host and are read-only.
func (k *kernel) raiseConntrackLimit() error {
	return ns.Do(k.cfg.NetNS, func() error {
		const dir = "/proc/sys/net/netfilter/"
		return errors.Join(raiseNumber(dir+"nf_conntrack_max", leastConnections), raiseNumber(dir+"nf_conntrack_buckets", leastConnections/4))
	})
}

// raiseNumber writes least into a sysctl file that has a smaller number. It leaves 0, which means no
// limit, and a file that is missing or read-only.
func raiseNumber(path string, least int) error {
	text, err := os.ReadFile(path)
	if have, _ := strconv.Atoi(string(bytes.TrimSpace(text))); err == nil && have > 0 && have < least {
		err = os.WriteFile(path, []byte(strconv.Itoa(least)), 0o644)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.EROFS) {
		return nil
	}
	return err
}

// writeSysctl writes a value unless it is there already.
func writeSysctl(name, value string) error {
	if hasSysctl(name, value) {
		return nil
	}
	return os.WriteFile(filepath.Join("/proc/sys", name), []byte(value), 0o644)
}

func hasSysctl(name, value string) bool {
	have, err := os.ReadFile(filepath.Join("/proc/sys", name))
	return err == nil && string(bytes.TrimSpace(have)) == value
}

// syncLocalLink keeps the interface with the addresses that this peer serves
// itself. They have host scope, so that the kernel does not choose them as
// source addresses.
func (k *kernel) syncLocalLink(want []netip.Addr, mayDelete bool) error {
	l, err := k.nl.LinkByName(LocalLink)
	if cni.IsLinkNotFound(err) {
		if len(want) == 0 {
			return nil
		}
		if err := k.createLocalLink(); err != nil {
			return err
		}
		l, err = k.nl.LinkByName(LocalLink)
	}
	if err != nil {
		return fmt.Errorf("find link %s: %w", LocalLink, err)
	}
	return k.syncAddresses(l, want, unix.RT_SCOPE_HOST, mayDelete)
}

// createLocalLink creates a dummy interface, or where the kernel has none a
// bridge without ports.
func (k *kernel) createLocalLink() error {
	la := netlink.NewLinkAttrs()
	la.Name, la.Flags = LocalLink, net.FlagUp
	err := k.nl.LinkAdd(&netlink.Dummy{LinkAttrs: la})
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = k.nl.LinkAdd(&netlink.Bridge{LinkAttrs: la})
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("create link %s: %w", LocalLink, err)
	}
	return nil
}

// syncAddresses gives l exactly the addresses, link-local ones aside, and sets
// it up. Addresses are deleted only if mayDelete.
func (k *kernel) syncAddresses(l netlink.Link, want []netip.Addr, scope int, mayDelete bool) error {
	have, err := k.nl.AddrList(l, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("list addresses of %s: %w", l.Attrs().Name, err)
	}
	present := map[netip.Addr]bool{}
	for _, h := range have {
		p, ok := prefixOf(h.IPNet)
		if !ok || p.Addr().IsLinkLocalUnicast() {
			continue
		}
		present[p.Addr()] = true
		if mayDelete && !slices.Contains(want, p.Addr()) {
			if err := k.nl.AddrDel(l, &h); err != nil {
				return fmt.Errorf("delete address %s: %w", p.Addr(), err)
			}
		}
	}
	for _, a := range want {
		if present[a] {
			continue
		}
		addr := &netlink.Addr{IPNet: cni.HostNet(a), Scope: scope}
		if a.Is6() {
			addr.Flags = unix.IFA_F_NODAD
		}
		if err := k.nl.AddrReplace(l, addr); err != nil {
			return fmt.Errorf("add address %s to %s: %w", a, l.Attrs().Name, err)
		}
	}
	if l.Attrs().Flags&net.FlagUp == 0 {
		if err := k.nl.LinkSetUp(l); err != nil {
			return fmt.Errorf("set up %s: %w", l.Attrs().Name, err)
		}
	}
	return nil
}

// syncRoutes makes the routes with our protocol number those of the plan.
// overlay is the index of the tunnel's device; without one its routes are left out.
func (k *kernel) syncRoutes(p plan, overlay int, mayDelete bool) error {
	have, err := k.ownRoutes()
	if err != nil {
		return err
	}
	want := map[netip.Prefix]netlink.Route{}
	for _, r := range p.routes {
		want[r.dst] = r.toNetlink(overlay)
	}
	var errs []error
	outdated := map[netip.Prefix]bool{}
	for _, h := range have {
		dst, ok := prefixOf(h.Dst)
		w, wanted := want[dst]
		switch {
		case !ok:
		case wanted && sameRoute(h, w):
			delete(want, dst)
		case wanted:
			outdated[dst] = true
		case mayDelete:
			if err := k.nl.RouteDel(&h); err != nil && !errors.Is(err, unix.ESRCH) {
				errs = append(errs, fmt.Errorf("delete route to %s: %w", dst, err))
			}
		}
	}
	for _, r := range p.routes {
		w, missing := want[r.dst]
		if !missing || r.overlay && overlay == 0 {
			continue
		}
		write := k.nl.RouteReplace
		if p.yielding && !outdated[r.dst] {
			write = k.nl.RouteAdd
		}
		if err := write(&w); err != nil && !errors.Is(err, unix.EEXIST) {
			errs = append(errs, fmt.Errorf("add route to %s: %w", r.dst, err))
		}
	}
	return errors.Join(errs...)
}

func (r route) toNetlink(overlay int) netlink.Route {
	out := netlink.Route{Dst: ipNet(r.dst), Protocol: RouteProtocol, Family: cni.FamilyOf(r.dst.Addr()), Table: unix.RT_TABLE_MAIN}
	if r.reject {
		out.Type = unix.RTN_UNREACHABLE
		return out
	}
	out.Type = unix.RTN_UNICAST
	out.LinkIndex = r.link
	out.MTU, out.MTULock = r.mtu, r.mtu > 0 && r.dst.Addr().Is6() // older kernels forward IPv6 by a locked one only
	if r.via.IsValid() {
		out.Gw, out.Flags = r.via.AsSlice(), int(netlink.FLAG_ONLINK)
	} else {
		out.Scope = netlink.SCOPE_LINK
	}
	if r.overlay {
		out.LinkIndex = overlay
		out.Src = r.src.AsSlice()
	}
	return out
}

func sameRoute(h, w netlink.Route) bool {
	if h.Type != w.Type {
		return false
	}
	if w.Type == unix.RTN_UNREACHABLE {
		return true // the kernel lists it with the loopback interface for IPv6
	}
	return h.LinkIndex == w.LinkIndex && h.Gw.Equal(w.Gw) && h.Src.Equal(w.Src) && h.MTU == w.MTU
}

// ownRoutes returns the routes with our protocol number.
func (k *kernel) ownRoutes() ([]netlink.Route, error) {
	filter := &netlink.Route{Protocol: RouteProtocol, Table: unix.RT_TABLE_MAIN}
	var all []netlink.Route
	for _, f := range []int{unix.AF_INET, unix.AF_INET6} {
		have, err := k.nl.RouteListFiltered(f, filter, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
		if err != nil && (f == unix.AF_INET || !errors.Is(err, unix.EAFNOSUPPORT)) {
			return nil, fmt.Errorf("list routes: %w", err)
		}
		all = append(all, have...)
	}
	return all, nil
}

// listRouted returns the destinations of our routes, and for each whether it is routed
// through a tunnel: only such routes have a preferred source.
func (k *kernel) listRouted() (map[netip.Prefix]bool, error) {
	have, err := k.ownRoutes()
	out := map[netip.Prefix]bool{}
	for _, h := range have {
		if dst, ok := prefixOf(h.Dst); ok {
			out[dst] = h.Src != nil
		}
	}
	return out, err
}

func (k *kernel) dropRoutes() error {
	have, err := k.ownRoutes()
	if err != nil {
		return err
	}
	var errs []error
	for _, h := range have {
		if err := k.nl.RouteDel(&h); err != nil && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("delete route to %s: %w", h.Dst, err))
		}
	}
	return errors.Join(errs...)
}

func (k *kernel) dropLinks() error {
	all, err := k.nl.LinkList()
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	var errs []error
	for _, l := range all {
		if !isOwnLink(l.Attrs().Name) {
			continue
		}
		if err := k.nl.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) {
			errs = append(errs, fmt.Errorf("delete link %s: %w", l.Attrs().Name, err))
		}
	}
	return errors.Join(errs...)
}
