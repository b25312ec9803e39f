// Package tun is the network interface by which a machine's packets for the pods of linked meshes reach the
// daemon, and theirs the machine.
//
// Its invariant: the interface and its routes outlive the process, so that while no daemon runs these
// packets are lost, and never take the default route.
package tun

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"go4.org/netipx"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/iprule"
)

// Link is the interface's name.
const Link = "skein-links"

// MTU is the largest that there is: packets go on in a stream, so the pods' own interfaces alone limit them.
const MTU = 1<<16 - 1

// Device is the interface of the process's network namespace. Each Read and Write is one IP packet.
type Device struct {
	*os.File
	addresses []netip.Addr
}

// FindAddress returns the sender of the packets of the machine's own programs: the first address of its pod range,
// which no pod gets.
func FindAddress(podCIDR netip.Prefix) netip.Addr { return podCIDR.Masked().Addr().Next() }

// Open makes the interface, or takes the one that is there.
func Open(podCIDRs []netip.Prefix) (*Device, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := attachLink(fd); err != nil {
		return nil, errors.Join(fmt.Errorf("create link %s: %w", Link, err), unix.Close(fd))
	}
	d := &Device{File: os.NewFile(uintptr(fd), Link)}
	for _, p := range podCIDRs {
		d.addresses = append(d.addresses, FindAddress(p))
	}
	return d, nil
}

func attachLink(fd int) error {
	request, err := unix.NewIfreq(Link)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return err
	}
	return unix.IoctlSetInt(fd, unix.TUNSETPERSIST, 1)
}

// SetRoutes sets the interface up and leads exactly these ranges to it, but for those of a family that the
// machine's pods do not have.
func (d *Device) SetRoutes(ranges []netip.Prefix) error {
	l, err := netlink.LinkByName(Link)
	if err != nil {
		return fmt.Errorf("find link %s: %w", Link, err)
	}
	errs := []error{netlink.LinkSetMTU(l, MTU), netlink.LinkSetUp(l)}
	for _, a := range d.addresses {
		errs = append(errs, netlink.AddrReplace(l, &netlink.Addr{IPNet: cni.HostNet(a), Flags: unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE}))
		for _, p := range ranges {
			if p.Addr().Is4() == a.Is4() {
				errs = append(errs, netlink.RouteReplace(&netlink.Route{LinkIndex: l.Attrs().Index, Dst: netipx.PrefixIPNet(p), Protocol: iprule.Protocol}))
			}
		}
	}
	have, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{LinkIndex: l.Attrs().Index, Protocol: iprule.Protocol}, netlink.RT_FILTER_OIF|netlink.RT_FILTER_PROTOCOL)
	for _, r := range have {
		if p, ok := netipx.FromStdIPNet(r.Dst); ok && p.Addr().IsGlobalUnicast() && !slices.Contains(ranges, p) {
			errs = append(errs, netlink.RouteDel(&r))
		}
	}
	if err := errors.Join(append(errs, err)...); err != nil {
		return fmt.Errorf("route over %s: %w", Link, err)
	}
	return nil
}

// Clean removes the interface with its routes. It is no error if there is none.
func Clean() error {
	l, err := netlink.LinkByName(Link)
	if err == nil {
		err = netlink.LinkDel(l)
	}
	if err != nil && !cni.IsLinkNotFound(err) && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("delete link %s: %w", Link, err)
	}
	return nil
}
