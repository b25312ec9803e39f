package firewall

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

// listOuterLinks returns the interfaces behind which strangers may be: that of the machine's address,
// and those of its default routes. It returns none if it cannot tell.
func listOuterLinks(cfg Config) (names []string) {
	_ = ns.Do(cfg.NetNS, func() error { // the result is empty then
		if link := findLink(cfg.Addresses); link != "" {
			names = append(names, link)
		}
		// No network has these addresses, so a default route matches. Nothing is sent to them.
		for _, elsewhere := range []string{"198.51.100.1", "2001:db8:ffff::1"} {
			routes, _ := netlink.RouteGetWithOptions(net.ParseIP(elsewhere), &netlink.RouteGetOptions{FIBMatch: true}) // there may be none
			for _, r := range routes {
				for _, hop := range append(r.MultiPath, &netlink.NexthopInfo{LinkIndex: r.LinkIndex}) {
					if link, err := netlink.LinkByIndex(hop.LinkIndex); err == nil {
						names = append(names, link.Attrs().Name)
					}
				}
			}
		}
		return nil
	})
	slices.Sort(names)
	return slices.Compact(names)
}

// dropOwnPorts removes the fronts that are one of Skein's ports at an address of this machine. Any user
// can declare one with externalIPs, but no proxy takes it: opening it would expose Skein's own listener.
func dropOwnPorts(cfg Config, fronts []lb.Front) []lb.Front {
	isSkeins := func(f lb.Front) bool {
		return slices.Contains(cfg.Ports, lb.Port{Protocol: f.Protocol, Number: f.Port})
	}
	if !slices.ContainsFunc(fronts, isSkeins) {
		return fronts
	}
	var own []netip.Addr
	err := ns.Do(cfg.NetNS, func() error {
		all, err := net.InterfaceAddrs()
		for _, a := range all {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				own = append(own, p.Addr())
			}
		}
		return err
	})
	return slices.DeleteFunc(fronts, func(f lb.Front) bool {
		return isSkeins(f) && (err != nil || f.Addr.IsUnspecified() || slices.Contains(own, f.Addr))
	})
}
