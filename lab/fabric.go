package lab

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// The fabric is a network namespace with one bridge and a port for each peer,
// and no way out: what peers send to elsewhere is refused there, so that the pull of an
// image fails at once. A partition is a second bridge that some ports are moved to;
// so it needs no rule, and links stay up, as when a switch behind them fails.

const (
	fabricNS   = "fabric"
	bridge     = "mesh"
	peerDevice = "eth0"
)

// withNetlink calls f with a netlink handle in the namespace that is bound to path.
func withNetlink(path string, f func(h *netlink.Handle, ns int) error) error {
	file, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("open namespace: %w", err)
	}
	defer func() { _ = file.Close() }()
	h, err := netlink.NewHandleAt(netns.NsHandle(file.Fd()), unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink in %s: %w", path, err)
	}
	defer h.Close()
	return f(h, int(file.Fd()))
}

// ensureFabric makes the fabric and the links of the peers that lack one.
func ensureFabric(dir string, s *state) error {
	fabric := namespacePath(dir, fabricNS)
	if err := pinNamespace(fabric); err != nil {
		return err
	}
	return withNetlink(fabric, func(h *netlink.Handle, _ int) error {
		if err := ensureBridge(h, bridge); err != nil {
			return err
		}
		if err := ensureAddresses(h, bridge, s.hostAddresses(gatewayHost)); err != nil {
			return err
		}
		if err := refuseElsewhere(h, s.IPFamily); err != nil {
			return err
		}
		for _, p := range s.Peers {
			if err := ensurePeer(h, dir, p); err != nil {
				return fmt.Errorf("link peer %s: %w", p.Name, err)
			}
		}
		return nil
	})
}

// refuseElsewhere makes all addresses outside the fabric its own: nobody listens there. The
// route is in the main table, where that of the peers comes first.
func refuseElsewhere(h *netlink.Handle, family IPFamily) error {
	if err := linkUp(h, "lo"); err != nil {
		return err
	}
	lo, err := h.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("find lo: %w", err)
	}
	for _, all := range family.pickRanges("0.0.0.0/0", "::/0") {
		err = h.RouteReplace(&netlink.Route{
			LinkIndex: lo.Attrs().Index, Dst: ipNet(all), Type: unix.RTN_LOCAL, Scope: netlink.SCOPE_HOST, Table: unix.RT_TABLE_MAIN,
		})
		if err != nil {
			return fmt.Errorf("add catch-all route: %w", err)
		}
	}
	return nil
}

func ensureBridge(h *netlink.Handle, name string) error {
	off := false
	err := h.LinkAdd(&netlink.Bridge{LinkAttrs: linkAttrs(name), MulticastSnooping: &off})
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("make bridge: %w", err)
	}
	return linkUp(h, name)
}

func ensurePeer(fabric *netlink.Handle, dir string, p Peer) error {
	path := namespacePath(dir, p.Name)
	if err := pinNamespace(path); err != nil {
		return err
	}
	return withNetlink(path, func(h *netlink.Handle, ns int) error {
		if _, err := h.LinkByName(peerDevice); err != nil {
			veth := &netlink.Veth{LinkAttrs: linkAttrs(p.Name), PeerName: peerDevice, PeerNamespace: netlink.NsFd(ns)}
			if err := fabric.LinkAdd(veth); err != nil {
				return fmt.Errorf("make veth: %w", err)
			}
		}
		if err := attachPort(fabric, p.Name, bridgeOf(p.Cut)); err != nil {
			return err
		}
		if err := linkUp(h, "lo"); err != nil {
			return err
		}
		return configurePeerLink(h, p)
	})
}

// removeLink removes the link of a peer, which may have none.
func removeLink(dir string, p Peer) error {
	return withNetlink(namespacePath(dir, fabricNS), func(h *netlink.Handle, _ int) error {
		port, err := h.LinkByName(p.Name)
		if errors.As(err, &netlink.LinkNotFoundError{}) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("find port: %w", err)
		}
		if err := h.LinkDel(port); err != nil {
			return fmt.Errorf("remove port: %w", err)
		}
		return nil
	})
}

// replaceAddress replaces the address of a peer's machine.
func replaceAddress(dir string, p Peer, old netip.Addr) error {
	return withNetlink(namespacePath(dir, p.Name), func(h *netlink.Handle, _ int) error {
		dev, err := h.LinkByName(peerDevice)
		if err != nil {
			return fmt.Errorf("find %s: %w", peerDevice, err)
		}
		for _, a := range p.machineAddresses(old) {
			if err := h.AddrDel(dev, &netlink.Addr{IPNet: ipNet(a)}); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
				return fmt.Errorf("remove address: %w", err)
			}
		}
		return configurePeerLink(h, p)
	})
}

// configurePeerLink sets a peer's addresses and default routes. Without a route the kernel
// refuses packets to service addresses before any rule can redirect them.
func configurePeerLink(h *netlink.Handle, p Peer) error {
	if err := ensureAddresses(h, peerDevice, p.machineAddresses(p.Address)); err != nil {
		return err
	}
	dev, err := h.LinkByName(peerDevice)
	if err != nil {
		return fmt.Errorf("find %s: %w", peerDevice, err)
	}
	for _, gateway := range p.hostAddresses(gatewayHost) {
		if err := h.RouteReplace(&netlink.Route{LinkIndex: dev.Attrs().Index, Gw: gateway.Addr().AsSlice()}); err != nil {
			return fmt.Errorf("set default route: %w", err)
		}
	}
	return nil
}

// bridgeOf returns the name of a partition's bridge.
func bridgeOf(cut int) string {
	if cut == 0 {
		return bridge
	}
	return fmt.Sprintf("cut%d", cut)
}

// connectPartitions attaches every peer's port to the bridge of its partition and removes
// the bridges of partitions that have ended.
func connectPartitions(dir string, peers []Peer) error {
	return withNetlink(namespacePath(dir, fabricNS), func(h *netlink.Handle, _ int) error {
		used := map[string]bool{bridge: true}
		for _, p := range peers {
			used[bridgeOf(p.Cut)] = true
			if err := attachPort(h, p.Name, bridgeOf(p.Cut)); err != nil {
				return fmt.Errorf("rewire peer %s: %w", p.Name, err)
			}
		}
		for _, p := range peers {
			if err := setMute(dir, p); err != nil {
				return fmt.Errorf("rewire peer %s: %w", p.Name, err)
			}
		}
		links, err := h.LinkList()
		if err != nil {
			return fmt.Errorf("list links: %w", err)
		}
		for _, l := range links {
			if l.Type() == "bridge" && !used[l.Attrs().Name] {
				if err := h.LinkDel(l); err != nil {
					return fmt.Errorf("remove bridge: %w", err)
				}
			}
		}
		return nil
	})
}

// setMute gives the peer's device a queue that drops everything, or takes it away.
func setMute(dir string, p Peer) error {
	return withNetlink(namespacePath(dir, p.Name), func(h *netlink.Handle, _ int) error {
		dev, err := h.LinkByName(peerDevice)
		if err != nil {
			return fmt.Errorf("find %s: %w", peerDevice, err)
		}
		queue := &netlink.GenericQdisc{
			QdiscAttrs: netlink.QdiscAttrs{LinkIndex: dev.Attrs().Index, Parent: netlink.HANDLE_ROOT, Handle: netlink.MakeHandle(1, 0)},
			QdiscType:  "blackhole",
		}
		if p.Mute {
			err = h.QdiscReplace(queue)
		} else if err = h.QdiscDel(queue); errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL) {
			err = nil // it has none
		}
		if err != nil {
			return fmt.Errorf("set queue of %s: %w", peerDevice, err)
		}
		return nil
	})
}

// attachPort attaches a port to a bridge, which it makes if there is none.
func attachPort(h *netlink.Handle, port, to string) error {
	if err := ensureBridge(h, to); err != nil {
		return err
	}
	br, err := h.LinkByName(to)
	if err != nil {
		return fmt.Errorf("find bridge: %w", err)
	}
	l, err := h.LinkByName(port)
	if err != nil {
		return fmt.Errorf("find port: %w", err)
	}
	if l.Attrs().MasterIndex != br.Attrs().Index {
		if err := h.LinkSetMaster(l, br); err != nil {
			return fmt.Errorf("plug port: %w", err)
		}
	}
	return linkUp(h, port)
}

func linkUp(h *netlink.Handle, name string) error {
	l, err := h.LinkByName(name)
	if err != nil {
		return fmt.Errorf("find link %s: %w", name, err)
	}
	if err := h.LinkSetUp(l); err != nil {
		return fmt.Errorf("set link %s up: %w", name, err)
	}
	return nil
}

func ensureAddresses(h *netlink.Handle, name string, all []netip.Prefix) error {
	l, err := h.LinkByName(name)
	if err != nil {
		return fmt.Errorf("find link %s: %w", name, err)
	}
	for _, a := range all {
		address := &netlink.Addr{IPNet: ipNet(a)}
		if a.Addr().Is6() {
			address.Flags = unix.IFA_F_NODAD // usable at once
		}
		if err := h.AddrReplace(l, address); err != nil {
			return fmt.Errorf("set address of %s: %w", name, err)
		}
	}
	return linkUp(h, name)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

func linkAttrs(name string) netlink.LinkAttrs {
	a := netlink.NewLinkAttrs()
	a.Name = name
	return a
}
