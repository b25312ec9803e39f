package network

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/ns"
)

// CheckWireGuard returns an *ErrKernel if the kernel has no WireGuard. Like [Check] it
// changes nothing.
func CheckWireGuard() error {
	return ns.Fresh(func() error {
		if err := netlink.LinkAdd(newWireGuardDevice()); err != nil {
			return &ErrKernel{What: "WireGuard, which --overlay=wireguard needs", Module: "wireguard", Err: err}
		}
		if err := tryTable(); err != nil {
			return &ErrKernel{What: "nftables, which --overlay=wireguard needs to block unencrypted traffic", Module: "nf_tables", Err: err}
		}
		return nil
	})
}

func newWireGuardDevice() *netlink.Wireguard {
	la := netlink.NewLinkAttrs()
	la.Name = WireGuardLink
	return &netlink.Wireguard{LinkAttrs: la}
}

// wireGuard keeps the WireGuard device.
type wireGuard struct {
	// written has the endpoints on record that the device has been given; nil: this
	// process has not seen the device yet.
	written map[wgtypes.Key]netip.AddrPort
}

// syncDevice keeps the device with its key, peers and addresses, and returns its index. It is
// changed in place, so that sessions outlive a restart of the daemon. A plan without
// WireGuard has no device, and the index is 0.
func (w *wireGuard) syncDevice(k *kernel, p plan, mayDelete bool) (int, error) {
	if !p.encrypted {
		return 0, k.removeLink(WireGuardLink)
	}
	l, err := k.nl.LinkByName(WireGuardLink)
	if cni.IsLinkNotFound(err) {
		if err := k.nl.LinkAdd(newWireGuardDevice()); err != nil {
			return 0, fmt.Errorf("create link %s: %w", WireGuardLink, err)
		}
		l, err = k.nl.LinkByName(WireGuardLink)
	}
	if err != nil {
		return 0, fmt.Errorf("find link %s: %w", WireGuardLink, err)
	}
	if l.Attrs().MTU != p.mtu {
		if err := k.nl.LinkSetMTU(l, p.mtu); err != nil {
			return 0, fmt.Errorf("set MTU of %s: %w", WireGuardLink, err)
		}
	}
	if len(p.self.PodCIDRs) > 0 { // else the list of peers has not come yet
		if err := w.syncPeers(k, l, p, mayDelete); err != nil {
			return 0, err
		}
	}
	return l.Attrs().Index, k.syncAddresses(l, p.listTunnelAddresses(), unix.RT_SCOPE_UNIVERSE, mayDelete)
}

// syncPeers writes the key, the port and the peers. The device's alias is a hash of the
// endpoints on record, by which the next daemon knows whether they have changed while none
// ran: if not, those that the kernel has learned stay.
func (w *wireGuard) syncPeers(k *kernel, l netlink.Link, p plan, mayDelete bool) error {
	onRecord := map[wgtypes.Key]netip.AddrPort{}
	for _, peer := range p.wireGuardPeers {
		onRecord[peer.key] = peer.endpoint
	}
	alias := fmt.Sprintf("endpoints %.8x", sha256.Sum256(fmt.Append(nil, onRecord))) // maps print in order
	if w.written == nil && l.Attrs().Alias == alias {
		w.written = onRecord
	}
	err := ns.Do(k.cfg.NetNS, func() error {
		c, err := wgctrl.New()
		if err != nil {
			return err
		}
		defer c.Close()
		have, err := c.Device(WireGuardLink)
		if err != nil {
			return err
		}
		change := wgtypes.Config{Peers: diffWireGuardPeers(have.Peers, p.wireGuardPeers, w.written, mayDelete)}
		if key := k.cfg.WireGuardKey.private; have.PublicKey != key.PublicKey() || have.ListenPort != WireGuardPort {
			change.PrivateKey, change.ListenPort = &key, new(WireGuardPort)
		} else if len(change.Peers) == 0 {
			return nil
		}
		return c.ConfigureDevice(WireGuardLink, change)
	})
	if err == nil && l.Attrs().Alias != alias {
		err = k.nl.LinkSetAlias(l, alias)
	}
	if err != nil {
		return fmt.Errorf("configure %s: %w", WireGuardLink, err)
	}
	w.written = onRecord
	return nil
}

// removeLink deletes an interface, if there is one of that name.
func (k *kernel) removeLink(name string) error {
	l, err := k.nl.LinkByName(name)
	if err == nil {
		err = k.nl.LinkDel(l)
	}
	if err != nil && !cni.IsLinkNotFound(err) && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("delete link %s: %w", name, err)
	}
	return nil
}
