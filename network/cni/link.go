package cni

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// RouteProtocol is the protocol number of the host's routes to pods, by which
// they are recognized (/etc/iproute2/rt_protos leaves it free).
const RouteProtocol = 84

// LinkPrefix is the prefix of the interface names on the host.
const LinkPrefix = "skp"

// vethPair is one pod's veth pair.
type vethPair struct {
	host, pod string // interface names
	netns     string // path of the pod's network namespace
	mtu       int
	bandwidth Bandwidth
	addrs     []netip.Addr

	hostMAC, podMAC net.HardwareAddr // set by createLinks
}

// hostName returns the interface name on the host. It is derived from the owner,
// so that DEL needs no record of it, and has at most 15 bytes, the kernel's
// limit.
func hostName(o Owner) string {
	sum := sha256.Sum256([]byte(o.Container + "/" + o.Interface))
	return LinkPrefix + hex.EncodeToString(sum[:6])
}

// newMAC returns a random, locally administered unicast address.
func newMAC() net.HardwareAddr {
	mac := make(net.HardwareAddr, 6)
	_, _ = rand.Read(mac) // it never fails
	mac[0] = mac[0]&^1 | 2
	return mac
}

// gatewayFor returns the pod's next hop for the address family of a. The address
// is link-local and no interface has it: a permanent neighbour entry leads to
// the host's end.
func gatewayFor(a netip.Addr) netip.Addr {
	if a.Is4() {
		return netip.AddrFrom4([4]byte{169, 254, 1, 1})
	}
	return netip.AddrFrom16([16]byte{0: 0xfe, 1: 0x80, 15: 1})
}

// HostNet returns the network of a alone.
func HostNet(a netip.Addr) *net.IPNet {
	return &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(a.BitLen(), a.BitLen())}
}

func defaultNet(a netip.Addr) *net.IPNet {
	zero := make(net.IP, a.BitLen()/8)
	return &net.IPNet{IP: zero, Mask: net.CIDRMask(0, a.BitLen())}
}

// FamilyOf returns the address family of a, as netlink has it.
func FamilyOf(a netip.Addr) int {
	if a.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// createLinks creates the pair with its addresses, routes and neighbour entries.
// After an error the caller deletes the host's end, and with it the rest.
func (p *vethPair) createLinks() error {
	target, err := netns.GetFromPath(p.netns)
	if err != nil {
		return fmt.Errorf("open network namespace %s: %w", p.netns, err)
	}
	defer target.Close()
	if err := removeLink(p.host); err != nil {
		return err
	}
	la := netlink.NewLinkAttrs()
	// The addresses are part of the request that creates the pair. udev replaces one that the kernel
	// chose, a moment after the neighbour entries below have been made from it.
	p.hostMAC, p.podMAC = newMAC(), newMAC()
	la.Name, la.MTU, la.Flags, la.HardwareAddr = p.host, p.mtu, net.FlagUp, p.hostMAC
	veth := &netlink.Veth{LinkAttrs: la, PeerName: p.pod, PeerHardwareAddr: p.podMAC, PeerNamespace: netlink.NsFd(int(target))}
	if p.mtu > 0 {
		veth.PeerMTU = uint32(p.mtu)
	}
	if err := netlink.LinkAdd(veth); err != nil {
		return fmt.Errorf("create veth %s: %w", p.host, err)
	}
	host, err := netlink.LinkByName(p.host)
	if err != nil {
		return fmt.Errorf("find veth %s: %w", p.host, err)
	}
	if err := errors.Join(p.distrustLink(), limitRate(netlink.QdiscAdd, host, p.bandwidth.IngressRate)); err != nil {
		return err
	}
	in, err := netlink.NewHandleAt(target, unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink in %s: %w", p.netns, err)
	}
	defer in.Close()
	if err := p.configurePod(in); err != nil {
		return err
	}
	for _, a := range p.addrs {
		if err := setNeighbour(netlink.NeighSet, host, a, p.podMAC); err != nil {
			return fmt.Errorf("add neighbour %s: %w", a, err)
		}
		r := &netlink.Route{
			LinkIndex: host.Attrs().Index, Dst: HostNet(a),
			Scope: netlink.SCOPE_LINK, Protocol: RouteProtocol,
		}
		if err := netlink.RouteReplace(r); err != nil {
			return fmt.Errorf("add route to %s: %w", a, err)
		}
	}
	return nil
}

// distrustLink has the machine take no routes from the pod, which by default the kernel
// does: one router advertisement would lead the machine's IPv6 connections to the pod. Nor
// does it take IPv4 packets with a sender that is not the pod, nor any IPv6 from a pod
// without such an address; with one, package network checks the sender. The pod does not
// run yet.
func (p *vethPair) distrustLink() error {
	settings := map[string]string{"ipv4/conf/" + p.host + "/rp_filter": "1", "ipv6/conf/" + p.host + "/accept_ra": "0"}
	if !slices.ContainsFunc(p.addrs, netip.Addr.Is6) {
		settings["ipv6/conf/"+p.host+"/disable_ipv6"] = "1"
	}
	for path, value := range settings {
		err := os.WriteFile(filepath.Join("/proc/sys/net", path), []byte(value), 0o644)
		if err != nil && !errors.Is(err, os.ErrNotExist) { // the machine may have no IPv6
			return fmt.Errorf("set %s: %w", path, err)
		}
	}
	return nil
}

// configurePod configures the pod's end through a handle in its namespace.
func (p *vethPair) configurePod(in *netlink.Handle) error {
	l, err := in.LinkByName(p.pod)
	if err != nil {
		return fmt.Errorf("find %s in the pod: %w", p.pod, err)
	}
	if err := limitRate(in.QdiscAdd, l, p.bandwidth.EgressRate); err != nil {
		return err
	}
	for _, a := range p.addrs {
		addr := &netlink.Addr{IPNet: HostNet(a)}
		if a.Is6() {
			addr.Flags = unix.IFA_F_NODAD // the allocator guarantees it is unique
		}
		if err := in.AddrAdd(l, addr); err != nil {
			return fmt.Errorf("add address %s: %w", a, err)
		}
	}
	if err := in.LinkSetUp(l); err != nil {
		return fmt.Errorf("set up %s: %w", p.pod, err)
	}
	for _, a := range p.addrs {
		gw := gatewayFor(a)
		if err := setNeighbour(in.NeighSet, l, gw, p.hostMAC); err != nil {
			return fmt.Errorf("add gateway's neighbour entry: %w", err)
		}
		r := &netlink.Route{
			LinkIndex: l.Attrs().Index, Dst: defaultNet(a), Gw: gw.AsSlice(),
			Flags: int(netlink.FLAG_ONLINK),
		}
		if err := in.RouteAdd(r); err != nil {
			return fmt.Errorf("add default route: %w", err)
		}
	}
	return nil
}

func setNeighbour(set func(*netlink.Neigh) error, l netlink.Link, a netip.Addr, mac net.HardwareAddr) error {
	return set(&netlink.Neigh{
		LinkIndex: l.Attrs().Index, Family: FamilyOf(a), State: netlink.NUD_PERMANENT,
		IP: a.AsSlice(), HardwareAddr: mac,
	})
}

// removeLink deletes the host's end, and with it the pod's, the routes and the
// neighbour entries. It succeeds if the link is gone already.
func removeLink(name string) error {
	l, err := netlink.LinkByName(name)
	if IsLinkNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("find link %s: %w", name, err)
	}
	if err := netlink.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("delete link %s: %w", name, err)
	}
	return nil
}

// IsLinkNotFound reports whether err says that there is no such interface.
func IsLinkNotFound(err error) bool {
	var notFound netlink.LinkNotFoundError
	return errors.As(err, &notFound)
}

// hasPodRoute reports whether a pod uses the address although the data directory
// does not list it: then the host has our route to it.
func hasPodRoute(a netip.Addr) bool {
	r := &netlink.Route{Dst: HostNet(a), Protocol: RouteProtocol}
	have, err := netlink.RouteListFiltered(FamilyOf(a), r, netlink.RT_FILTER_DST|netlink.RT_FILTER_PROTOCOL)
	return err == nil && len(have) > 0
}

// checkLinks returns an error for the first thing that is missing.
func (p vethPair) checkLinks() error {
	host, err := netlink.LinkByName(p.host)
	if err != nil {
		return fmt.Errorf("find link %s: %w", p.host, err)
	}
	for _, a := range p.addrs {
		r := &netlink.Route{Dst: HostNet(a), LinkIndex: host.Attrs().Index}
		have, err := netlink.RouteListFiltered(FamilyOf(a), r, netlink.RT_FILTER_DST|netlink.RT_FILTER_OIF)
		if err != nil {
			return fmt.Errorf("list routes to %s: %w", a, err)
		}
		if len(have) == 0 {
			return fmt.Errorf("check %s: no route to %s", p.host, a)
		}
	}
	target, err := netns.GetFromPath(p.netns)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("check %s: its network namespace is gone: %w", p.host, err)
	} else if err != nil {
		return fmt.Errorf("open network namespace %s: %w", p.netns, err)
	}
	defer target.Close()
	in, err := netlink.NewHandleAt(target, unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink in %s: %w", p.netns, err)
	}
	defer in.Close()
	l, err := in.LinkByName(p.pod)
	if err != nil {
		return fmt.Errorf("find %s in the pod: %w", p.pod, err)
	}
	for _, a := range p.addrs {
		if err := hasAddress(in, l, a); err != nil {
			return err
		}
	}
	return nil
}

func hasAddress(in *netlink.Handle, l netlink.Link, a netip.Addr) error {
	have, err := in.AddrList(l, FamilyOf(a))
	if err != nil {
		return fmt.Errorf("list addresses of %s: %w", l.Attrs().Name, err)
	}
	for _, h := range have {
		if h.IP.Equal(a.AsSlice()) {
			return nil
		}
	}
	return fmt.Errorf("check %s: the pod has lost its address %s", l.Attrs().Name, a)
}
