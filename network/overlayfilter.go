package network

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
)

// overlayTable is the name of the tables that let only peers send to the VXLAN
// port. VXLAN authenticates no sender: anyone who reaches the port could send
// packets in any pod's name.
const overlayTable = "skein-overlay"

// syncOverlayFilter accepts packets to the overlay's port only from peers'
// machines. While mayDelete is false the list of peers may not be complete: a
// table that exists stays as it is, and one that is missing is written.
func (k *kernel) syncOverlayFilter(p plan, peers []Peer, mayDelete bool) error {
	var machines []netip.Prefix
	if len(p.tunnels) > 0 {
		for _, peer := range peers {
			for _, a := range peer.Addresses {
				machines = append(machines, hostPrefix(a))
			}
		}
	}
	return k.syncPrefixTables(overlayTable, mergePrefixes(machines), mayDelete, k.writeOverlayFilter)
}

// writeOverlayFilter writes the rules of one family. A packet that is forwarded
// to a machine's VXLAN port comes from a pod, not from another machine's tunnel,
// but would get the machine's address by masquerading: it is dropped. So is what a pod
// sends to its own machine, as it may name a peer as the sender.
func (k *kernel) writeOverlayFilter(c *nftables.Conn, t *nftables.Table, machines []netip.Prefix, mark string) error {
	t = c.AddTable(t)
	// With an ID of its own, the only one of its transaction, the library does
	// not count up a variable that all its users share.
	set := &nftables.Set{Table: t, Name: "machines", ID: 1, KeyType: nftables.TypeIPAddr}
	size, source := uint32(4), uint32(12)
	if t.Family == nftables.TableFamilyIPv6 {
		set.KeyType, size, source = nftables.TypeIP6Addr, 16, 8
	}
	var elements []nftables.SetElement
	for _, m := range machines {
		elements = append(elements, nftables.SetElement{Key: m.Addr().AsSlice()})
	}
	if err := c.AddSet(set, elements); err != nil {
		return err
	}
	c.AddChain(&nftables.Chain{Name: mark, Table: t})
	toPort := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte{unix.IPPROTO_UDP}},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: binaryutil.BigEndian.PutUint16(uint16(k.cfg.VXLANPort))},
	}
	addressIn := func(offset uint32, invert bool) []expr.Any {
		return []expr.Any{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
			&expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID, Invert: invert},
		}
	}
	fromPod := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte(cni.LinkPrefix)},
	}
	accept := nftables.ChainPolicyAccept
	for _, r := range []struct {
		name    string
		hook    *nftables.ChainHook
		dropped [][]expr.Any
	}{
		{"input", nftables.ChainHookInput, [][]expr.Any{addressIn(source, true), fromPod}},
		{"forward", nftables.ChainHookForward, [][]expr.Any{addressIn(source+size, false)}},
	} {
		ch := c.AddChain(&nftables.Chain{
			Name: r.name, Table: t, Type: nftables.ChainTypeFilter, Policy: &accept, Hooknum: r.hook, Priority: nftables.ChainPriorityFilter,
		})
		for _, match := range r.dropped {
			c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: slices.Concat(toPort, match, []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}})})
		}
	}
	return nil
}
