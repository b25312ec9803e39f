package nft

import (
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// HandOverMark is the bit of the connection mark that says that IPVS has the connection. IPVS sees
// only packets that the machine sends or receives, so the client's packets have the same bit in
// their own mark while they are routed: package ipvs has a routing rule that delivers them here.
const HandOverMark = 0x8000

// The chains to which the verdict maps send what Config.HandOver chooses.
const handOverChain, handOverMasqueradeChain = "to-ipvs", "to-ipvs-masquerade"

// The priorities of IPVS's own hooks for clients' packets (net/netfilter/ipvs/ip_vs_core.c). What it
// has translated passes the output hook from its beginning.
const ipvsInput, ipvsOutput = 99, -98

// afterFirewalls is a priority above those that firewalls use.
const afterFirewalls = 1000

// writeHandOver writes the chains that lead connections to IPVS and back. post is the chain that
// masquerades.
func (f family) writeHandOver(c *nftables.Conn, post *nftables.Chain) {
	write := func(ch *nftables.Chain, rules ...[]expr.Any) {
		ch.Table = f.table
		c.FlushChain(c.AddChain(ch))
		for _, exprs := range rules {
			c.AddRule(&nftables.Rule{Table: f.table, Chain: ch, Exprs: exprs})
		}
	}
	hook := func(name string, typ nftables.ChainType, at *nftables.ChainHook, priority nftables.ChainPriority) *nftables.Chain {
		return &nftables.Chain{Name: name, Type: typ, Hooknum: at, Priority: &priority, Policy: new(nftables.ChainPolicyAccept)}
	}
	drop := []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}
	write(&nftables.Chain{Name: handOverChain}, []expr.Any{
		&expr.Ct{Key: expr.CtKeyMARK, Register: 1},
		changeHandOverBit(HandOverMark),
		&expr.Ct{Key: expr.CtKeyMARK, SourceRegister: true, Register: 1},
		&expr.Verdict{Kind: expr.VerdictAccept},
	})
	write(&nftables.Chain{Name: handOverMasqueradeChain},
		[]expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: markChain}},
		[]expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: handOverChain}})
	write(hook("ipvs-deliver", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest+1),
		// Behind IPVS the policies know the machine by its address alone, and IPv6 lets others forge that.
		slices.Concat(matchConnection(expr.CtKeySTATE, expr.CtStateBitNEW), MatchHandedOver(), matchFromOutside(), matchLocalSource(expr.CmpOpEq), drop))
	// After the firewalls: firewalld checks the source of IPv6 packets by a route lookup with their mark,
	// which would find the machine itself.
	write(hook("ipvs-route", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, afterFirewalls),
		slices.Concat(MatchHandedOver(), markPacket(HandOverMark)))
	// With the bit, what IPVS sends on would be delivered here again.
	write(hook("ipvs-delivered", nftables.ChainTypeFilter, nftables.ChainHookInput, ipvsInput-2),
		slices.Concat(MatchHandedOver(), markPacket(0)))
	// What IPVS has not taken must not reach a program of the machine that has the same port.
	missed := slices.Concat(MatchHandedOver(), matchLocalDestination(expr.CmpOpNeq))
	write(hook("ipvs-missed", nftables.ChainTypeFilter, nftables.ChainHookInput, ipvsInput+2),
		slices.Concat(missed, matchProtocol(unix.IPPROTO_TCP), []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}),
		slices.Concat(missed, drop))
	write(hook("ipvs-sent", nftables.ChainTypeRoute, nftables.ChainHookOutput, ipvsOutput+1),
		// At an address of the machine IPVS also takes packets of no connection, which have passed no check.
		slices.Concat(matchLocalSource(expr.CmpOpNeq), dropInvalid()),
		// For a backend on the machine IPVS keeps the route to the front. Another mark has it looked up again.
		slices.Concat(MatchHandedOver(), matchLocalDestination(expr.CmpOpEq), markPacket(HandOverMark)))
	c.AddRule(&nftables.Rule{Table: f.table, Chain: post, Exprs: append(MatchHandedOver(), f.masqueradeHairpin()...)})
}

// MatchHandedOver matches the client's packets of connections that IPVS has.
func MatchHandedOver() []expr.Any {
	const original = 0 // IP_CT_DIR_ORIGINAL
	return append(matchConnection(expr.CtKeyMARK, HandOverMark),
		&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 1},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte{original}})
}

// matchFromOutside matches packets that have not arrived on the loopback interface.
func matchFromOutside() []expr.Any {
	const loopback = 1 // its index in every namespace
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIF, Register: 1},
		&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: binaryutil.NativeEndian.PutUint32(loopback)},
	}
}

// markPacket sets the bit HandOverMark of the packet's mark as it is in to.
func markPacket(to uint32) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
		changeHandOverBit(to),
		&expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: 1},
	}
}

// changeHandOverBit does so in register 1.
func changeHandOverBit(to uint32) expr.Any {
	return &expr.Bitwise{
		SourceRegister: 1, DestRegister: 1, Len: 4,
		Mask: binaryutil.NativeEndian.PutUint32(^uint32(HandOverMark)), Xor: binaryutil.NativeEndian.PutUint32(to),
	}
}
