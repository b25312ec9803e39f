package ipvs

import (
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/iprule"
	"skein.dev/skein/network/nft"
)

// The functions of this file work in the network namespace of the calling thread.

// addDelivery has the machine receive the packets of an address family that package nft has marked
// for IPVS, whatever their destination.
func addDelivery(family int) error {
	const loopback = 1 // its index in every namespace
	deliver, exempt := iprule.ToIPVS.NewRule(family), iprule.SentByMachine.NewRule(family)
	for _, r := range []*netlink.Rule{deliver, exempt} {
		r.Mark, r.Mask = nft.HandOverMark, new(uint32(nft.HandOverMark))
	}
	// With src_valid_mark, which VPNs set, the check of a packet's source has the mark, too. It
	// would find every client to be the machine itself, and drop the packet.
	exempt.IifName, exempt.Table = "lo", unix.RT_TABLE_MAIN
	if err := errors.Join(iprule.Add(exempt), iprule.Add(deliver)); err != nil {
		return err
	}
	all := &net.IPNet{IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}
	if family == unix.AF_INET {
		all = &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}
	}
	err := netlink.RouteReplace(&netlink.Route{
		Table: deliver.Table, Type: unix.RTN_LOCAL, Scope: netlink.SCOPE_HOST, Dst: all, LinkIndex: loopback, Protocol: iprule.Protocol,
	})
	if err != nil {
		return fmt.Errorf("add route to IPVS: %w", err)
	}
	return nil
}

// countDeliveries returns for how many address families there are a rule and a route.
func countDeliveries() (int, error) {
	rules, err := iprule.ToIPVS.List()
	if err != nil {
		return 0, err
	}
	routes, err := iprule.ToIPVS.ListRoutes()
	return min(len(rules), len(routes)), err
}

func deleteDeliveries() error {
	return errors.Join(iprule.SentByMachine.Clean(), iprule.ToIPVS.Clean())
}
