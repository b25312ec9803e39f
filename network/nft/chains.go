package nft

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/lb"
)

// chain is an nftables chain to which the verdict maps send packets. Its name is
// derived from its rules, so services that need the same rules share it.
type chain struct {
	name  string
	rules func(add func(...expr.Any))
}

// chainSpec describes a chain that chooses a backend at random.
type chainSpec struct {
	backends   int
	inside     bool // chooses among lb.Service.Inside
	node       bool
	masquerade bool
	affinity   time.Duration
}

// Prefixes of the names of these chains.
const drawPrefix, insidePrefix, fromPrefix, localPrefix = "draw-", "inside-", "from-", "local-"

// chainName returns a name like draw-3-node-masquerade-10800s.
func (d chainSpec) chainName() string {
	parts := []string{drawPrefix + strconv.Itoa(d.backends)}
	for _, is := range []struct {
		so   bool
		name string
	}{{d.inside, "inside"}, {d.node, "node"}, {d.masquerade, "masquerade"}} {
		if is.so {
			parts = append(parts, is.name)
		}
	}
	if d.affinity > 0 {
		parts = append(parts, strconv.Itoa(int(d.affinity/time.Second))+"s")
	}
	return strings.Join(parts, "-")
}

// planChains returns the verdict for packets to a front, and the chains that it
// needs, each after those that it jumps to.
func (f family) planChains(s writtenService, pods []netip.Prefix) (*expr.Verdict, []chain) {
	d := chainSpec{backends: len(s.Backends), node: s.Front.Addr.IsUnspecified(), masquerade: s.Masquerade, affinity: s.Affinity.Round(time.Second)}
	var chains []chain
	v := &expr.Verdict{Kind: expr.VerdictGoto, Chain: refuseChain}
	switch {
	case s.handedOver && s.Masquerade:
		v.Chain = handOverMasqueradeChain
	case s.handedOver:
		v.Chain = handOverChain
	case d.backends > 0:
		chains = append(chains, f.balancingChain(d))
		v.Chain = d.chainName()
	case s.Drop:
		v = &expr.Verdict{Kind: expr.VerdictDrop}
	}
	push := func(c chain) {
		chains = append(chains, c)
		v = &expr.Verdict{Kind: expr.VerdictGoto, Chain: c.name}
	}
	if len(s.Inside) > 0 {
		d.backends, d.inside, d.masquerade = len(s.Inside), true, false
		machine := d
		machine.masquerade = true
		chains = append(chains, f.balancingChain(d), f.balancingChain(machine))
		push(f.insideClientsChain(d, machine, *v, pods))
	}
	if len(s.Sources) > 0 {
		push(f.allowedSourcesChain(s.Sources, *v))
	}
	if s.Local && !d.node {
		next := *v
		push(chain{localPrefix + verdictName(next), func(add func(...expr.Any)) { add(append(matchLocalDestination(expr.CmpOpEq), &next)...) }})
	}
	return v, chains
}

// verdictName returns a verdict as it appears in chains' names.
func verdictName(v expr.Verdict) string {
	if v.Kind == expr.VerdictDrop {
		return "drop"
	}
	return v.Chain
}

// insideClientsChain sends packets from pods and from the machine itself to other
// backends than the rest. Those of the machine are masqueraded: their source may
// be the front's own address, to which a pod cannot reply.
func (f family) insideClientsChain(pod, machine chainSpec, others expr.Verdict, pods []netip.Prefix) chain {
	return chain{insidePrefix + machine.chainName() + "-else-" + verdictName(others), func(add func(...expr.Any)) {
		for _, p := range pods {
			if p.Addr().Is4() == f.isIPv4() {
				add(append(f.matchSource(p), &expr.Verdict{Kind: expr.VerdictGoto, Chain: pod.chainName()})...)
			}
		}
		add(append(matchLocalSource(expr.CmpOpEq), &expr.Verdict{Kind: expr.VerdictGoto, Chain: machine.chainName()})...)
		add(&others)
	}}
}

// allowedSourcesChain drops packets that are not from the sources.
func (f family) allowedSourcesChain(sources []netip.Prefix, next expr.Verdict) chain {
	sum := sha256.Sum256(fmt.Append(nil, sources))
	return chain{fromPrefix + hex.EncodeToString(sum[:8]) + "-" + verdictName(next), func(add func(...expr.Any)) {
		for _, p := range sources {
			add(append(f.matchSource(p), &next)...)
		}
		add(&expr.Verdict{Kind: expr.VerdictDrop})
	}}
}

// matchSource matches packets with a source address in p.
func (f family) matchSource(p netip.Prefix) []expr.Any {
	return f.compareAddress(f.sourceOffset(), expr.CmpOpEq, p)
}

// compareAddress compares whether the address at this offset of the packet is in
// the range.
func (f family) compareAddress(offset uint32, op expr.CmpOp, p netip.Prefix) []expr.Any {
	mask := net.CIDRMask(p.Bits(), p.Addr().BitLen())
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: f.size},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: f.size, Mask: mask, Xor: make([]byte, f.size)},
		&expr.Cmp{Register: 1, Op: op, Data: p.Masked().Addr().AsSlice()},
	}
}

// balancingChain sends a client with affinity to its backend, and others to one
// chosen at random.
func (f family) balancingChain(d chainSpec) chain {
	return chain{d.chainName(), func(add func(...expr.Any)) {
		if d.masquerade {
			add(&expr.Verdict{Kind: expr.VerdictJump, Chain: markChain})
		}
		first := uint32(0)
		if d.inside {
			first = firstInside
		}
		find := &expr.Lookup{SourceRegister: reg0, DestRegister: f.backendRegister(), IsDestRegSet: true, SetName: backendsMap, SetID: backendsID}
		number := []expr.Any{&expr.Numgen{Register: f.nextRegister(), Modulus: uint32(d.backends), Type: unix.NFT_NG_RANDOM, Offset: first}, find}
		if d.affinity > 0 {
			known := &expr.Lookup{SourceRegister: reg0, DestRegister: f.backendRegister(), IsDestRegSet: true, SetName: clientsMap, SetID: clientsID}
			// A client that is known keeps its backend: the update only restarts the timeout of its entry.
			add(slices.Concat(f.loadFront(d.node), number[:1], f.findBackendIndirectly(), f.loadFront(d.node), []expr.Any{f.loadClientAddress(), f.rememberClient(d)})...)
			add(append(f.loadFront(d.node), f.loadClientAddress(), known, f.translateToBackend())...)
			// If the map of clients is full, the rules below choose each time.
		}
		add(append(append(f.loadFront(d.node), number...), f.translateToBackend())...)
		// Each lookup sees the maps as they are at that moment: a packet that
		// came here before a change may get the number of a backend that is gone
		// after it. Then it goes to the first one, which exists if any does.
		zero := &expr.Immediate{Register: f.nextRegister(), Data: binaryutil.NativeEndian.PutUint32(first)}
		add(append(f.loadFront(d.node), zero, find, f.translateToBackend())...)
		add(&expr.Verdict{Kind: expr.VerdictDrop})
	}}
}

// findBackendIndirectly looks up the backend of the front and number in the registers, and overwrites
// them. It puts the result one register behind the front's first and copies it from there to
// backendRegister, with that first register in front of it.
//
// The detour is for the library behind the nft program and firewalld, which reads the rules of all
// tables: version 1.0.6 aborts at a rule that stores the result of one map in another. It does not
// follow a value through such a copy, and lists what the registers had before: the packet's
// destination, which is loaded only for that.
func (f family) findBackendIndirectly() []expr.Any {
	const perCopy = 4 // registers
	exprs := []expr.Any{
		&expr.Lookup{SourceRegister: reg0, DestRegister: reg0 + 1, IsDestRegSet: true, SetName: backendsMap, SetID: backendsID},
		&expr.Payload{DestRegister: f.backendRegister(), Base: expr.PayloadBaseNetworkHeader, Offset: f.sourceOffset() + f.size, Len: f.size},
		&expr.Payload{DestRegister: f.backendRegister() + f.countAddressRegisters(), Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
	}
	for done, all := uint32(0), f.countAddressRegisters()+2; done < all; done += perCopy {
		size := 4 * min(perCopy, all-done)
		exprs = append(exprs, &expr.Bitwise{
			SourceRegister: reg0 + done, DestRegister: f.backendRegister() - 1 + done, Len: size, Mask: bytes.Repeat([]byte{0xff}, int(size)), Xor: make([]byte, size),
		})
	}
	return exprs
}

// loadClientAddress loads the packet's source address into the registers after the
// front.
func (f family) loadClientAddress() expr.Any {
	return &expr.Payload{DestRegister: f.nextRegister(), Base: expr.PayloadBaseNetworkHeader, Offset: f.sourceOffset(), Len: f.size}
}

// rememberClient stores the client's backend, or restarts the timeout of its
// entry.
func (f family) rememberClient(d chainSpec) expr.Any {
	return &expr.Dynset{
		SrcRegKey: reg0, SrcRegData: f.backendRegister(), SetName: clientsMap, SetID: clientsID,
		Operation: unix.NFT_DYNSET_OP_UPDATE, Timeout: d.affinity,
	}
}

// translateToBackend sets the packet's destination to the backend in the
// registers.
func (f family) translateToBackend() expr.Any {
	return &expr.NAT{
		Type: expr.NATTypeDestNAT, Family: uint32(f.table.Family), RegAddrMin: f.backendRegister(), RegProtoMin: f.backendRegister() + f.countAddressRegisters(),
	}
}

// deleteUnusedChains deletes chains that no front leads to. It tries all: the
// kernel refuses to delete chains in use.
func (f family) deleteUnusedChains(c *nftables.Conn) error {
	chains, err := c.ListChainsOfTableFamily(f.table.Family)
	if err != nil {
		return fmt.Errorf("list nftables chains: %w", err)
	}
	for _, ch := range slices.Backward(chains) { // a chain was created after those that it jumps to
		ours := func(prefix string) bool { return strings.HasPrefix(ch.Name, prefix) }
		if ch.Table.Name != tableName || !slices.ContainsFunc([]string{drawPrefix, insidePrefix, fromPrefix, localPrefix}, ours) {
			continue
		}
		c.FlushChain(ch)
		c.DelChain(ch)
		if err := c.Flush(); err != nil && !errors.Is(err, unix.EBUSY) {
			return fmt.Errorf("delete chain %s: %w", ch.Name, err)
		}
	}
	return nil
}

// forgetClients ends the affinity of clients whose backend is no longer one of
// their front. live has the backends of the fronts to check.
func (f family) forgetClients(c *nftables.Conn, live map[lb.Front]map[string]bool) error {
	es, err := c.GetSetElements(f.clientMap())
	if err != nil {
		return fmt.Errorf("list clients: %w", err)
	}
	var gone []nftables.SetElement
	for _, e := range es {
		if len(e.Key) < f.frontKeySize() {
			continue
		}
		fr, ok := f.parseFront(e.Key[:f.frontKeySize()], false)
		if backends, look := live[fr]; ok && look && !backends[string(e.Val)] {
			gone = append(gone, nftables.SetElement{Key: e.Key})
		}
	}
	for some := range slices.Chunk(gone, 256) { // what one message has room for
		if err := f.deleteClients(c, some); err != nil {
			return fmt.Errorf("forget clients: %w", err)
		}
	}
	return nil
}

// deleteClients deletes elements in one transaction. One that has timed out meanwhile fails that: then
// each half is tried.
func (f family) deleteClients(c *nftables.Conn, gone []nftables.SetElement) error {
	if err := c.SetDeleteElements(f.clientMap(), gone); err != nil {
		return err
	}
	if err := c.Flush(); !errors.Is(err, unix.ENOENT) {
		return err
	}
	if len(gone) == 1 {
		return nil
	}
	return errors.Join(f.deleteClients(c, gone[:len(gone)/2]), f.deleteClients(c, gone[len(gone)/2:]))
}
