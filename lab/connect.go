package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/osthread"
)

// Connect lays a cable between this lab's network and that of the lab in another directory, so that their
// machines reach each other. It lasts until one of the labs is taken down.
func (l *Lab) Connect(ctx context.Context, otherDir string) error {
	other, err := readState(otherDir)
	if err != nil {
		return err
	}
	return l.withState(ctx, func(s *state) error {
		if s.Number == other.Number {
			return hint.Add(fmt.Errorf("connect labs: both have number %d, so their addresses overlap", s.Number), "create one of them with `skein lab up --number 1`")
		}
		near, far := namespacePath(l.cfg.Dir, fabricNS), namespacePath(otherDir, fabricNS)
		err := withNetlink(near, func(h *netlink.Handle, _ int) error {
			return withNetlink(far, func(_ *netlink.Handle, ns int) error {
				err := h.LinkAdd(&netlink.Veth{LinkAttrs: linkAttrs(cableTo(other)), PeerName: cableTo(s), PeerNamespace: netlink.NsFd(ns)})
				if errors.Is(err, unix.EEXIST) {
					return nil
				}
				return err
			})
		})
		if err == nil {
			err = errors.Join(routeOverCable(near, s, other), routeOverCable(far, other, s))
		}
		if err != nil {
			return fmt.Errorf("connect labs: %w", err)
		}
		return nil
	})
}

// cableTo returns the name of the interface that leads to a lab.
func cableTo(s *state) string { return fmt.Sprintf("lab%d", s.Number) }

// routeOverCable has the fabric of one lab forward what is for the machines of another.
func routeOverCable(fabric string, own, other *state) error {
	err := withNetlink(fabric, func(h *netlink.Handle, _ int) error {
		if err := linkUp(h, cableTo(other)); err != nil {
			return err
		}
		cable, err := h.LinkByName(cableTo(other))
		if err != nil {
			return err
		}
		// Without ARP a frame goes to the interface's own MAC address, which both ends have.
		mac := net.HardwareAddr{0x02, 'c', 'a', 'b', 'l', 'e'}
		errs := []error{h.LinkSetHardwareAddr(cable, mac), h.LinkSetARPOff(cable)}
		for _, to := range other.fabricPrefixes() {
			errs = append(errs, h.RouteReplace(&netlink.Route{LinkIndex: cable.Attrs().Index, Dst: ipNet(to)}))
		}
		return errors.Join(errs...)
	})
	return errors.Join(err, osthread.Do(func() error {
		if err := enterNamespace(fabric, unix.CLONE_NEWNET); err != nil {
			return err
		}
		var errs []error
		for _, p := range own.fabricPrefixes() {
			path := "/proc/sys/net/ipv4/ip_forward"
			if p.Addr().Is6() {
				path = "/proc/sys/net/ipv6/conf/all/forwarding"
			}
			errs = append(errs, os.WriteFile(path, []byte("1"), 0o644))
		}
		return errors.Join(errs...)
	}))
}
