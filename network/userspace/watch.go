package userspace

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/network/ns"
)

// Watch calls lost whenever another program has removed the link or the routing rules. Meanwhile
// it opens and closes ports as the machine's addresses come and go. It blocks until ctx ends.
func (f *Forwarder) Watch(ctx context.Context, lost func()) error {
	for sleep.For(ctx, f.cfg.CheckEvery) == nil {
		intact, err := f.checkKernel(ctx)
		if err != nil {
			return err
		}
		if !intact {
			lost()
		}
	}
	return nil
}

func (f *Forwarder) checkKernel(ctx context.Context) (intact bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.checked {
		return true, nil
	}
	if err := f.followAddressesLocked(ctx); err != nil {
		return false, err
	}
	return f.annex.isIntact()
}

// followAddressesLocked reads the machine's addresses, and syncs all sockets if they have changed.
// After an error the services are to be applied again, which tells whose socket it is.
func (f *Forwarder) followAddressesLocked(ctx context.Context) error {
	var now []netip.Addr
	err := ns.Do(f.cfg.NetNS, func() (err error) { now, err = listAddresses(); return err })
	if errors.Is(err, netlink.ErrDumpInterrupted) && len(*f.addresses.Load()) > 0 {
		return nil // they are changing: the next look tells
	}
	if err != nil || slices.Equal(now, *f.addresses.Load()) {
		return err
	}
	f.addresses.Store(&now)
	var errs []error
	for at := range f.sockets {
		errs = append(errs, f.syncSocketLocked(ctx, at))
	}
	for front := range f.services {
		errs = append(errs, f.syncFrontLocked(ctx, front))
	}
	return errors.Join(errs...)
}

// listAddresses returns the addresses at which others reach the calling thread's network
// namespace, sorted.
func listAddresses() ([]netip.Addr, error) {
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	var out []netip.Addr
	for _, one := range all {
		a, ok := netip.AddrFromSlice(one.IP)
		if a = a.Unmap(); ok && !a.IsLoopback() && (a.Is4() || !a.IsLinkLocalUnicast()) {
			out = append(out, a)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out), nil
}
