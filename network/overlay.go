package network

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
)

// syncOverlay keeps the VXLAN device with its forwarding entries and returns its
// index. Without tunnels there is no device, and the index is 0.
func (k *kernel) syncOverlay(p plan, mayDelete bool) (int, error) {
	if len(p.tunnels) == 0 {
		if !mayDelete {
			return 0, nil
		}
		return 0, k.removeLink(VXLANLink)
	}
	have, err := k.nl.LinkByName(VXLANLink)
	if err != nil && !cni.IsLinkNotFound(err) {
		return 0, fmt.Errorf("find link %s: %w", VXLANLink, err)
	}
	exists := err == nil
	want := k.vxlanDevice(p)
	if exists && !sameVXLAN(have, want) {
		// These attributes cannot be changed. Its routes are made anew later.
		if err := k.nl.LinkDel(have); err != nil {
			return 0, fmt.Errorf("replace link %s: %w", VXLANLink, err)
		}
		exists = false
	}
	if !exists {
		if err := k.nl.LinkAdd(want); err != nil {
			return 0, fmt.Errorf("create link %s: %w", VXLANLink, err)
		}
		if have, err = k.nl.LinkByName(VXLANLink); err != nil {
			return 0, fmt.Errorf("find link %s: %w", VXLANLink, err)
		}
	}
	if err := k.syncAddresses(have, p.listTunnelAddresses(), unix.RT_SCOPE_UNIVERSE, mayDelete); err != nil {
		return 0, err
	}
	// Loosely (RFC 3704): the other peer may send through the tunnel while this one does not.
	if err := setSysctl(k.cfg.NetNS, "net/ipv4/conf/"+VXLANLink+"/rp_filter", "2"); err != nil {
		return 0, err
	}
	index := have.Attrs().Index
	return index, errors.Join(k.syncForwardingTable(index, p.tunnels, mayDelete), k.syncTunnelNeighbours(index, p.tunnels, mayDelete))
}

func (k *kernel) vxlanDevice(p plan) *netlink.Vxlan {
	la := netlink.NewLinkAttrs()
	la.Name, la.HardwareAddr, la.MTU = VXLANLink, tunnelMAC(p.self), p.mtu
	return &netlink.Vxlan{
		LinkAttrs: la, VxlanId: k.cfg.VNI, Port: k.cfg.VXLANPort,
		SrcAddr: p.vtep.AsSlice(), Learning: false,
	}
}

func sameVXLAN(have netlink.Link, want *netlink.Vxlan) bool {
	v, ok := have.(*netlink.Vxlan)
	return ok && v.VxlanId == want.VxlanId && v.Port == want.Port && v.SrcAddr.Equal(want.SrcAddr) && !v.Learning &&
		bytes.Equal(v.HardwareAddr, want.HardwareAddr) && v.MTU == want.MTU
}

// syncForwardingTable sets on which machine each tunnel's MAC address is.
func (k *kernel) syncForwardingTable(index int, tunnels []tunnel, mayDelete bool) error {
	var want []netlink.Neigh
	for _, t := range tunnels {
		want = append(want, netlink.Neigh{
			LinkIndex: index, Family: unix.AF_BRIDGE, Flags: netlink.NTF_SELF, State: netlink.NUD_PERMANENT,
			IP: t.vtep.AsSlice(), HardwareAddr: t.mac,
		})
	}
	return k.syncNeighbours(index, unix.AF_BRIDGE, want, mayDelete)
}

// syncTunnelNeighbours sets the MAC address of each tunnel's far end.
func (k *kernel) syncTunnelNeighbours(index int, tunnels []tunnel, mayDelete bool) error {
	var errs []error
	for _, f := range []int{unix.AF_INET, unix.AF_INET6} {
		var want []netlink.Neigh
		for _, t := range tunnels {
			if cni.FamilyOf(t.address) == f {
				want = append(want, netlink.Neigh{
					LinkIndex: index, Family: f, State: netlink.NUD_PERMANENT,
					IP: t.address.AsSlice(), HardwareAddr: t.mac,
				})
			}
		}
		errs = append(errs, k.syncNeighbours(index, f, want, mayDelete))
	}
	return errors.Join(errs...)
}

// syncNeighbours keeps the permanent entries of a family on an interface.
func (k *kernel) syncNeighbours(index, family int, want []netlink.Neigh, mayDelete bool) error {
	have, err := k.nl.NeighList(index, family)
	if err != nil {
		if family == unix.AF_INET6 && len(want) == 0 {
			return nil
		}
		return fmt.Errorf("list neighbours of %s: %w", VXLANLink, err)
	}
	var errs []error
	for _, w := range want {
		if slices.ContainsFunc(have, func(h netlink.Neigh) bool { return sameNeighbour(h, w) }) {
			continue
		}
		if err := k.nl.NeighSet(&w); err != nil {
			errs = append(errs, fmt.Errorf("add neighbour %s %s: %w", w.IP, w.HardwareAddr, err))
		}
	}
	for _, h := range have {
		if !mayDelete || h.State&netlink.NUD_PERMANENT == 0 || isMulticast(h.HardwareAddr) ||
			slices.ContainsFunc(want, func(w netlink.Neigh) bool { return sameNeighbour(h, w) }) {
			continue
		}
		if err := k.nl.NeighDel(&h); err != nil && !errors.Is(err, unix.ENOENT) {
			errs = append(errs, fmt.Errorf("delete neighbour %s %s: %w", h.IP, h.HardwareAddr, err))
		}
	}
	return errors.Join(errs...)
}

func sameNeighbour(h, w netlink.Neigh) bool {
	return h.IP.Equal(w.IP) && bytes.Equal(h.HardwareAddr, w.HardwareAddr)
}

func isMulticast(mac net.HardwareAddr) bool { return len(mac) == 0 || mac[0]&1 == 1 }
