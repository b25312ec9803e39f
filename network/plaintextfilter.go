package network

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/tun"
	"skein.dev/skein/network/userspace"
)

// plaintextTable is the name of the tables that keep pods' packets off the machine's
// links in a mesh with WireGuard.
const plaintextTable = "skein-plaintext"

// syncPlaintextFilter keeps the tables where the plan has WireGuard. Without them a
// machine that was removed would need no key to reach pods, also in a pod's name.
func (k *kernel) syncPlaintextFilter(p plan, mayDelete bool) error {
	var ranges []netip.Prefix
	if p.encrypted {
		ranges = slices.Concat(p.podCIDRs, k.cfg.ServiceCIDRs)
	}
	return k.syncPrefixTables(plaintextTable, ranges, mayDelete, k.writePlaintextFilter)
}

// writePlaintextFilter drops packets that come in from or for a pod's address, or would go
// out for one, and those that come in for a Service's cluster address, by any interface but
// WireGuard's, a pod's or the machine's inner ones. It sees them before addresses are
// translated on the way in: node ports, load balancers and masquerading work as ever.
func (k *kernel) writePlaintextFilter(c *nftables.Conn, t *nftables.Table, ranges []netip.Prefix, fingerprint string) error {
	t = c.AddTable(t)
	c.AddChain(&nftables.Chain{Name: fingerprint, Table: t})
	accept := nftables.ChainPolicyAccept
	for _, r := range []struct {
		name string
		hook *nftables.ChainHook
		link expr.MetaKey
		// Which addresses count, as matchPrefix takes it.
		ofPods, ofServices []bool
	}{
		{"prerouting", nftables.ChainHookPrerouting, expr.MetaKeyIIFNAME, []bool{true, false}, []bool{false}},
		{"postrouting", nftables.ChainHookPostrouting, expr.MetaKeyOIFNAME, []bool{false}, nil},
	} {
		ch := c.AddChain(&nftables.Chain{
			Name: r.name, Table: t, Type: nftables.ChainTypeFilter, Policy: &accept, Hooknum: r.hook, Priority: nftables.ChainPriorityRaw,
		})
		dropElsewhere := []expr.Any{
			&expr.Meta{Key: r.link, Register: 1},
			&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: []byte(cni.LinkPrefix)},
			&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: []byte(WireGuardLink + "\x00")},
			&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: []byte("lo\x00")},
			&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: []byte(userspace.Link + "\x00")},
			&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: []byte(tun.Link + "\x00")},
			&expr.Verdict{Kind: expr.VerdictDrop},
		}
		for _, p := range ranges {
			sources := r.ofPods
			if slices.Contains(k.cfg.ServiceCIDRs, p) {
				sources = r.ofServices
			}
			for _, source := range sources {
				c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: slices.Concat(matchPrefix(p, source), dropElsewhere)})
			}
		}
	}
	return nil
}
