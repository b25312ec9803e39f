// Package iprule keeps rules of policy routing, as `ip rule` does, in the network namespace of the
// calling thread.
//
// Its invariant: a rule is ours only if it has one of our priorities and our protocol.
package iprule

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Priority is the place of rules among all, and names those that have one purpose.
type Priority int

// Ours come after the machine's own addresses and before the rules of VPNs, which may take all
// that is left.
const (
	SentByMachine Priority = 830 + iota // exempts the machine's own look-ups from ToIPVS
	ToIPVS
	ToUserspace
)

// Protocol is that of our rules and of the routes that they lead to. systemd-networkd deletes all
// that it has not made itself, but for the kernel's.
const Protocol = unix.RTPROT_KERNEL

// Table returns the number of the routing table that belongs to the priority.
func (p Priority) Table() int { return int(p) }

// NewRule returns a rule that leads all packets of an address family to the priority's table.
func (p Priority) NewRule(family int) *netlink.Rule {
	r := netlink.NewRule()
	r.Priority, r.Family, r.Table, r.Protocol = int(p), family, p.Table(), Protocol
	return r
}

// Add adds a rule unless it exists.
func Add(r *netlink.Rule) error {
	if err := netlink.RuleAdd(r); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("add routing rule: %w", err)
	}
	return nil
}

// Delete deletes a rule if it exists.
func Delete(r *netlink.Rule) error {
	if err := netlink.RuleDel(r); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("delete routing rule: %w", err)
	}
	return nil
}

// List returns our rules with the priority. A kernel without policy routing has none.
func (p Priority) List() ([]netlink.Rule, error) {
	all, err := netlink.RuleList(netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
		return nil, fmt.Errorf("list routing rules: %w", err)
	}
	var ours []netlink.Rule
	for _, r := range all {
		if r.Priority == int(p) && r.Protocol == Protocol {
			ours = append(ours, r)
		}
	}
	return ours, nil
}

// ListRoutes returns the routes of the priority's table.
func (p Priority) ListRoutes() ([]netlink.Route, error) {
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: p.Table()}, netlink.RT_FILTER_TABLE)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // by a pod's route: ours do not change
		return nil, fmt.Errorf("list routes of table %d: %w", p.Table(), err)
	}
	return routes, nil
}

// Clean deletes our rules with the priority, and the routes of its table.
func (p Priority) Clean() error {
	rules, err := p.List()
	if err != nil || len(rules) == 0 {
		return err
	}
	routes, err := p.ListRoutes()
	for _, r := range routes {
		if e := netlink.RouteDel(&r); e != nil && !errors.Is(e, unix.ESRCH) {
			err = errors.Join(err, fmt.Errorf("delete route of table %d: %w", p.Table(), e))
		}
	}
	for _, r := range rules {
		err = errors.Join(err, Delete(&r))
	}
	return err
}
