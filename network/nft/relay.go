package nft

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/lb"
)

const (
	relayTable = "skein-relays"

	// buckets is into how many shares a hash divides the connections to an address. Each is one
	// machine's, the same on whichever peer relays: so connections outlive the move of the address.
	buckets = 256
	// flowTimeout is for how long a silent connection stays with its machine even if its bucket has
	// become another's.
	flowTimeout = 10 * time.Minute
	// maxFlows bounds the remembered connections. Further ones go by their bucket alone.
	maxFlows = 1 << 18
	// errorsPerSecond bounds the ICMP errors for one address that are copied to all its machines.
	errorsPerSecond = 100

	dynsetDelete = 2 // NFT_DYNSET_OP_DELETE
)

// WriteRelays replaces the relays of the network namespace at the path, in one transaction.
// Connections keep their machine while that is ready or draining. Without relays there is no table.
func WriteRelays(netns string, all []lb.Relay) error {
	c, done, err := openConn(netns)
	if err != nil {
		return err
	}
	defer done()
	for _, f := range familiesOf(relayTable) {
		exists, err := f.tableExists(c)
		if err != nil {
			return err
		}
		// That of IPv4 is there for any relay: WatchRelays looks for it.
		own := slices.DeleteFunc(slices.Clone(all), func(r lb.Relay) bool { return r.Addr.Is4() != f.isIPv4() })
		if len(own) > 0 || len(all) > 0 && f.isIPv4() {
			err = f.writeRelays(c, own)
		} else if exists {
			c.DelTable(f.table)
		}
		if err != nil {
			return err
		}
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write nftables table %s: %w", relayTable, err)
	}
	return nil
}

// WatchRelays calls lost whenever nftables has changed and has no relays. It blocks until ctx ends.
func WatchRelays(ctx context.Context, netns string, lost func()) error {
	return WatchTable(ctx, netns, relayTable, lost)
}

// flowMap has the machine of each connection: client . its port . protocol . port . address -> machine.
func (f family) flowMap() *nftables.Set {
	addr, port := f.addrType(), nftables.TypeInetService
	return &nftables.Set{
		Table: f.table, Name: "flows", ID: 1, IsMap: true, Concatenation: true, Dynamic: true, HasTimeout: true, Size: maxFlows,
		KeyType: nftables.MustConcatSetType(addr, port, nftables.TypeInetProto, port, addr), DataType: addr,
	}
}

// bucketMap has the machine for new ones: address . bucket -> its chain. Why a bucket is a mark says
// backendMap.
func (f family) bucketMap() *nftables.Set {
	return &nftables.Set{
		Table: f.table, Name: "buckets", ID: 2, IsMap: true, Concatenation: true,
		KeyType: nftables.MustConcatSetType(f.addrType(), nftables.TypeMark), DataType: nftables.TypeVerdict,
	}
}

// writeRelays replaces all of the table but its flows.
func (f family) writeRelays(c *nftables.Conn, all []lb.Relay) error {
	c.FlushTable(c.AddTable(f.table))
	if err := errors.Join(c.AddSet(f.flowMap(), nil), c.AddSet(f.bucketMap(), nil)); err != nil {
		return fmt.Errorf("add maps of relays: %w", err)
	}
	c.FlushSet(f.bucketMap())
	// After connection tracking, which also joins fragments, and before addresses are translated.
	pre := c.AddChain(&nftables.Chain{
		Name: "prerouting", Table: f.table, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPrerouting,
		Priority: nftables.ChainPriorityMangle, Policy: new(nftables.ChainPolicyAccept),
	})
	// Only connections that end here are tracked: relayed packets are dropped before they count.
	tracked := matchConnection(expr.CtKeySTATE, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED)
	c.AddRule(&nftables.Rule{Table: f.table, Chain: pre, Exprs: append(tracked, &expr.Verdict{Kind: expr.VerdictAccept})})
	for i, r := range all {
		if err := f.writeRelay(c, pre, r, i); err != nil {
			return fmt.Errorf("relay %s: %w", r.Addr, err)
		}
	}
	return nil
}

// writeRelay writes the buckets and chains of one relay, and leads its packets there from pre. The
// chains go by numbers, so that no more are left over than were needed at one time.
//
// A packet is passed on by sending a copy and dropping it. Unlike routing that needs no table for
// each machine, and tells the client of no better way (ICMP redirect).
func (f family) writeRelay(c *nftables.Conn, pre *nftables.Chain, r lb.Relay, number int) error {
	add := func(to *nftables.Chain, exprs ...[]expr.Any) {
		c.AddRule(&nftables.Rule{Table: f.table, Chain: to, Exprs: slices.Concat(exprs...)})
	}
	newChain := func(name string) *nftables.Chain {
		return c.AddChain(&nftables.Chain{Name: fmt.Sprintf("relay-%d-%s", number, name), Table: f.table})
	}
	spread, copyAll, toMachine := newChain("spread"), newChain("to-all"), map[netip.Addr]*expr.Verdict{}
	for i, m := range slices.Concat(r.Ready, r.Draining) {
		to := newChain(fmt.Sprint("to-", i))
		toMachine[m] = &expr.Verdict{Kind: expr.VerdictGoto, Chain: to.Name}
		add(spread, f.loadFlow(r), f.matchFlowOf(m), []expr.Any{toMachine[m]})
		add(to, f.loadFlow(r), f.changeFlow(unix.NFT_DYNSET_OP_UPDATE, m, cmp.Or(r.Affinity, flowTimeout)))
		if m != r.Self {
			send := []expr.Any{&expr.Immediate{Register: 1, Data: m.AsSlice()}, &expr.Dup{RegAddr: 1}}
			add(to, send, []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}})
			add(copyAll, send)
		}
	}
	add(spread, f.loadFlow(r), f.changeFlow(dynsetDelete, r.Self, 0)) // if its machine has gone: an update would keep that
	add(spread, f.loadFlow(r), f.dispatchBucket())
	var shares []nftables.SetElement
	for i := range uint32(buckets) {
		key := append(r.Addr.AsSlice(), binaryutil.NativeEndian.PutUint32(i)...)
		shares = append(shares, nftables.SetElement{Key: key, VerdictData: toMachine[chooseMachine(r.Ready, i)]})
	}
	if err := c.SetAddElements(f.bucketMap(), shares); err != nil {
		return fmt.Errorf("add buckets: %w", err)
	}
	for _, p := range r.Ports {
		add(pre, f.matchArrival(r), matchProtocol(byte(p.Protocol)), []expr.Any{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
			&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: binaryutil.BigEndian.PutUint16(p.Number)},
			&expr.Verdict{Kind: expr.VerdictGoto, Chain: spread.Name},
		})
	}
	add(pre, f.matchArrival(r), f.matchTooBig(), []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: copyAll.Name}})
	return nil
}

// chooseMachine returns the machine of a bucket, by rendezvous hashing: when a machine comes or
// goes, only its own buckets change.
func chooseMachine(all []netip.Addr, bucket uint32) (best netip.Addr) {
	var highest [sha256.Size]byte
	for _, m := range all {
		if sum := sha256.Sum256(append(m.AsSlice(), binaryutil.BigEndian.PutUint32(bucket)...)); bytes.Compare(sum[:], highest[:]) >= 0 {
			best, highest = m, sum
		}
	}
	return best
}

// matchArrival matches packets for the relay's address that come from its link: not those of pods.
func (f family) matchArrival(r lb.Relay) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: f.sourceOffset() + f.size, Len: f.size},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: r.Addr.AsSlice()},
		&expr.Meta{Key: expr.MetaKeyIIF, Register: 1},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: binaryutil.NativeEndian.PutUint32(uint32(r.Link))},
	}
}

// matchFlowOf matches if the flow in the registers is the machine's. One verdict map would do for all
// machines, but Debian 12's nft program ends in a failed assertion when it lists that.
func (f family) matchFlowOf(machine netip.Addr) []expr.Any {
	flows := f.flowMap()
	return []expr.Any{
		&expr.Lookup{SourceRegister: reg0, DestRegister: f.machineRegister(), IsDestRegSet: true, SetName: flows.Name, SetID: flows.ID},
		&expr.Cmp{Register: f.machineRegister(), Op: expr.CmpOpEq, Data: machine.AsSlice()},
	}
}

// dispatchBucket goes to the chain of the bucket that the flow in the registers is in, by the client's
// address and port. A flow's key ends with the address, which with the bucket behind it is a key of
// bucketMap.
func (f family) dispatchBucket() []expr.Any {
	const seed = 1 // without one each kernel draws its own
	next, to := f.machineRegister(), f.bucketMap()
	return []expr.Any{
		&expr.Hash{Type: expr.HashTypeJenkins, SourceRegister: reg0, Length: f.size + 4, DestRegister: next, Modulus: buckets, Seed: seed},
		&expr.Lookup{SourceRegister: next - f.countAddressRegisters(), IsDestRegSet: true, SetName: to.Name, SetID: to.ID},
	}
}

// machineRegister returns the register after the key of flowMap.
func (f family) machineRegister() uint32 { return reg0 + 2*f.countAddressRegisters() + 3 }

// loadFlow loads the packet's key of flowMap into the registers. With affinity the client's port is zero.
func (f family) loadFlow(r lb.Relay) []expr.Any {
	port := reg0 + f.countAddressRegisters()
	var loadClientPort expr.Any = &expr.Payload{DestRegister: port, Base: expr.PayloadBaseTransportHeader, Len: 2}
	if r.Affinity > 0 {
		loadClientPort = &expr.Immediate{Register: port, Data: make([]byte, 2)}
	}
	return []expr.Any{
		&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: f.sourceOffset(), Len: f.size},
		loadClientPort,
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: port + 1},
		&expr.Payload{DestRegister: port + 2, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Payload{DestRegister: port + 3, Base: expr.PayloadBaseNetworkHeader, Offset: f.sourceOffset() + f.size, Len: f.size},
	}
}

// changeFlow updates or deletes the flow in the registers. The kernel wants a machine for both.
func (f family) changeFlow(op uint32, machine netip.Addr, timeout time.Duration) []expr.Any {
	flows := f.flowMap()
	return []expr.Any{
		&expr.Immediate{Register: f.machineRegister(), Data: machine.AsSlice()},
		&expr.Dynset{SrcRegKey: reg0, SrcRegData: f.machineRegister(), SetName: flows.Name, SetID: flows.ID, Operation: op, Timeout: timeout},
	}
}

// matchTooBig matches ICMP's "packet too big" (of IPv4: "unreachable"), which all machines get. It
// comes from a router, so no hash finds the one that has the connection; and without it large replies
// never arrive.
func (f family) matchTooBig() []expr.Any {
	protocol, tooBig := byte(unix.IPPROTO_ICMP), byte(3)
	if !f.isIPv4() {
		protocol, tooBig = unix.IPPROTO_ICMPV6, 2
	}
	return append(matchProtocol(protocol),
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Len: 1},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte{tooBig}},
		&expr.Limit{Type: expr.LimitTypePkts, Rate: errorsPerSecond, Unit: expr.LimitTimeSecond, Burst: errorsPerSecond})
}
