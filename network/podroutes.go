package network

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
)

// restorePodRoutes restores deleted routes to this peer's pods, for example
// after `ip route flush`. The CNI plugin adds a permanent neighbour entry with
// each route; the routes are made from those.
func (k *kernel) restorePodRoutes() error {
	pods, err := k.listPodLinks()
	if len(pods) == 0 {
		return err
	}
	var errs []error
	for _, f := range []int{unix.AF_INET, unix.AF_INET6} {
		errs = append(errs, k.restorePodRoutesOf(f, pods))
	}
	return errors.Join(errs...)
}

// listPodLinks returns the indexes of the interfaces that lead to our plugin's pods.
func (k *kernel) listPodLinks() (map[int]bool, error) {
	links, err := k.nl.LinkList()
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	pods := map[int]bool{}
	for _, l := range links {
		if strings.HasPrefix(l.Attrs().Name, cni.LinkPrefix) {
			pods[l.Attrs().Index] = true
		}
	}
	return pods, nil
}

func (k *kernel) restorePodRoutesOf(family int, pods map[int]bool) error {
	neighbours, err := k.nl.NeighList(0, family)
	if err != nil {
		return fmt.Errorf("list neighbours: %w", err)
	}
	filter := &netlink.Route{Protocol: cni.RouteProtocol, Table: unix.RT_TABLE_MAIN}
	routes, err := k.nl.RouteListFiltered(family, filter, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
	if err != nil {
		return fmt.Errorf("list routes to pods: %w", err)
	}
	have := map[netip.Addr]bool{}
	for _, r := range routes {
		if p, ok := prefixOf(r.Dst); ok {
			have[p.Addr()] = true
		}
	}
	var errs []error
	for _, n := range neighbours {
		a, ok := netip.AddrFromSlice(n.IP)
		if a = a.Unmap(); !ok || !pods[n.LinkIndex] || n.State&netlink.NUD_PERMANENT == 0 || have[a] || a.IsMulticast() {
			continue
		}
		r := &netlink.Route{LinkIndex: n.LinkIndex, Dst: cni.HostNet(a), Scope: netlink.SCOPE_LINK, Protocol: cni.RouteProtocol}
		if err := k.nl.RouteReplace(r); err != nil && !errors.Is(err, unix.ENODEV) { // the pod has gone
			errs = append(errs, fmt.Errorf("add route to pod %s: %w", a, err))
		}
	}
	return errors.Join(errs...)
}
