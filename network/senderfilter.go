package network

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"skein.dev/skein/network/cni"
)

// senderTable is the name of the table that drops what pods send in another's name.
const senderTable = "skein-senders"

// syncSenderFilter keeps the table for the families that pods have. For IPv4 the rp_filter of a pod's
// link would do, but that of conf/all outranks it where it is 2 (loose), as on Ubuntu.
func (k *kernel) syncSenderFilter(p plan, mayDelete bool) error {
	var all []netip.Prefix
	if slices.ContainsFunc(p.podCIDRs, func(c netip.Prefix) bool { return c.Addr().Is4() }) {
		all = append(all, netip.PrefixFrom(netip.IPv4Unspecified(), 0))
	}
	if hasIPv6(p.podCIDRs) {
		all = append(all, netip.PrefixFrom(netip.IPv6Unspecified(), 0))
	}
	return k.syncPrefixTables(senderTable, all, mayDelete, writeSenderFilter)
}

// writeSenderFilter drops packets from a pod unless a route leads back to their sender by
// the pod's own interface, as one does to its address and to link-local ones. It is done
// before connection tracking, so that they cannot belong to another's connection.
func writeSenderFilter(c *nftables.Conn, t *nftables.Table, _ []netip.Prefix, fingerprint string) error {
	t = c.AddTable(t)
	c.AddChain(&nftables.Chain{Name: fingerprint, Table: t})
	accept := nftables.ChainPolicyAccept
	pre := c.AddChain(&nftables.Chain{
		Name: "prerouting", Table: t, Type: nftables.ChainTypeFilter, Policy: &accept,
		Hooknum: nftables.ChainHookPrerouting, Priority: nftables.ChainPriorityRaw,
	})
	c.AddRule(&nftables.Rule{Table: t, Chain: pre, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte(cni.LinkPrefix)},
		&expr.Fib{Register: 1, FlagSADDR: true, FlagIIF: true, ResultOIF: true},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: make([]byte, 4)},
		&expr.Verdict{Kind: expr.VerdictDrop},
	}})
	return nil
}
