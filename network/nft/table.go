package nft

import (
	"fmt"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/lb"
)

// Names and numbers within the tables.
const (
	tableName  = "skein-services"
	servicesID = 1 // IDs of sets are local to a transaction; these have fixed ones
	nodeID     = 2
	hairpinID  = 3
	backendsID = 4
	clientsID  = 5
	meshID     = 6

	servicesMap = "services"  // address . protocol . port -> verdict
	nodeMap     = "nodeports" // protocol . port -> verdict
	backendsMap = "backends"  // front . number -> address . port
	clientsMap  = "clients"   // front . client's address -> address . port
	hairpinSet  = "hairpin"   // address . the same address, for each backend
	meshSet     = "mesh"      // protocol . port, see Config.Ports
	markChain   = "masquerade-later"
	refuseChain = "refuse"

	// masqueradeMark is the bit of the packet mark that requests masquerading in
	// postrouting, the same as upstream's.
	masqueradeMark = 0x4000
	// firstInside is the number of the first backend of lb.Service.Inside.
	firstInside = 1 << 24
	// maxClients bounds the entries of clientsMap. Further clients have no
	// affinity.
	maxClients = 1 << 18
	// closedPort is a UDP port on which no program listens.
	closedPort = 1
	// destinationTranslated is a bit of a connection's status, IPS_DST_NAT.
	destinationTranslated = 1 << 5
)

// Registers of four bytes are numbered from 8 (NFT_REG32_00) to 23; an address
// takes one or four. Register 1 is another name for the first four.
const (
	reg0        = 8 // first register of lookup keys
	maxElements = 500
	// maxVerdicts is maxElements for elements with a comment and a chain's name, of up to 460 bytes.
	maxVerdicts = 128
)

// family is one of the two tables, IPv4's or IPv6's.
type family struct {
	table *nftables.Table
	size  uint32 // bytes of an address
}

func bothFamilies() []family { return familiesOf(tableName) }

// familiesOf returns the IPv4 and the IPv6 table of a name.
func familiesOf(table string) []family {
	return []family{
		{&nftables.Table{Family: nftables.TableFamilyIPv4, Name: table}, 4},
		{&nftables.Table{Family: nftables.TableFamilyIPv6, Name: table}, 16},
	}
}

func (f family) isIPv4() bool { return f.size == 4 }

// countAddressRegisters returns the number of registers that an address takes.
func (f family) countAddressRegisters() uint32 { return f.size / 4 }

// nextRegister returns the register after a front, for a random number or the
// client's address.
func (f family) nextRegister() uint32 { return reg0 + f.countAddressRegisters() + 2 }

// backendRegister returns the register for the backend's address, which its port
// follows.
func (f family) backendRegister() uint32 { return f.nextRegister() + f.countAddressRegisters() }

func (f family) addrType() nftables.SetDatatype {
	if f.isIPv4() {
		return nftables.TypeIPAddr
	}
	return nftables.TypeIP6Addr
}

func (f family) sourceOffset() uint32 {
	if f.isIPv4() {
		return 12
	}
	return 8
}

func (f family) serviceMap() *nftables.Set {
	return &nftables.Set{
		Table: f.table, Name: servicesMap, ID: servicesID, IsMap: true, Concatenation: true,
		KeyType:  nftables.MustConcatSetType(f.addrType(), nftables.TypeInetProto, nftables.TypeInetService),
		DataType: nftables.TypeVerdict,
	}
}

func (f family) nodePortMap() *nftables.Set {
	return &nftables.Set{
		Table: f.table, Name: nodeMap, ID: nodeID, IsMap: true, Concatenation: true,
		KeyType:  nftables.MustConcatSetType(nftables.TypeInetProto, nftables.TypeInetService),
		DataType: nftables.TypeVerdict,
	}
}

// backendMap has the backends of all services. There is one map and few rules
// that use it, because the kernel walks all maps to add one, all elements of a
// map to let another rule use it, and all these rules to add an element. The number is a
// mark for the nft program: Debian 12's ends in a failed assertion when it lists integers.
func (f family) backendMap() *nftables.Set {
	return &nftables.Set{
		Table: f.table, Name: backendsMap, ID: backendsID, IsMap: true, Concatenation: true,
		KeyType:  nftables.MustConcatSetType(f.addrType(), nftables.TypeInetProto, nftables.TypeInetService, nftables.TypeMark),
		DataType: f.backendType(),
	}
}

// clientMap has the backend of each client, for services with affinity. Elements
// time out after the service's own time.
func (f family) clientMap() *nftables.Set {
	return &nftables.Set{
		Table: f.table, Name: clientsMap, ID: clientsID, IsMap: true, Concatenation: true, Dynamic: true, HasTimeout: true,
		KeyType:  nftables.MustConcatSetType(f.addrType(), nftables.TypeInetProto, nftables.TypeInetService, f.addrType()),
		DataType: f.backendType(), Size: maxClients,
	}
}

func (f family) hairpinAddresses() *nftables.Set {
	return &nftables.Set{
		Table: f.table, Name: hairpinSet, ID: hairpinID, Concatenation: true,
		KeyType: nftables.MustConcatSetType(f.addrType(), f.addrType()),
	}
}

// meshPorts is the set of Config.Ports.
func (f family) meshPorts() *nftables.Set {
	return &nftables.Set{
		Table: f.table, Name: meshSet, ID: meshID, Concatenation: true,
		KeyType: nftables.MustConcatSetType(nftables.TypeInetProto, nftables.TypeInetService),
	}
}

// frontKey encodes a front as a key of serviceMap or nodePortMap, each field
// padded to four bytes.
func frontKey(fr lb.Front) []byte {
	var k []byte
	if !fr.Addr.IsUnspecified() {
		k = fr.Addr.AsSlice()
	}
	k = append(k, byte(fr.Protocol), 0, 0, 0)
	return append(append(k, binaryutil.BigEndian.PutUint16(fr.Port)...), 0, 0)
}

// parseFront decodes what frontKey encoded.
func (f family) parseFront(k []byte, node bool) (lb.Front, bool) {
	fr := lb.Front{Addr: netip.IPv4Unspecified()}
	if !f.isIPv4() {
		fr.Addr = netip.IPv6Unspecified()
	}
	if !node {
		if len(k) < int(f.size) {
			return fr, false
		}
		fr.Addr, _ = netip.AddrFromSlice(k[:f.size])
		k = k[f.size:]
	}
	if len(k) != 8 {
		return fr, false
	}
	fr.Protocol = lb.Protocol(k[0])
	fr.Port = binaryutil.BigEndian.Uint16(k[4:6])
	return fr, true
}

// fullFrontKey encodes a front as the beginning of a key of backendMap or
// clientMap: always with an address, also if that is the unspecified one.
func fullFrontKey(fr lb.Front) []byte {
	if fr.Addr.IsUnspecified() {
		return append(fr.Addr.AsSlice(), frontKey(fr)...)
	}
	return frontKey(fr)
}

// frontKeySize is the length of what fullFrontKey returns.
func (f family) frontKeySize() int { return int(f.size) + 8 }

// backendKey returns the key of a front's backend number i.
func backendKey(fr lb.Front, i uint32) []byte {
	return append(fullFrontKey(fr), binaryutil.NativeEndian.PutUint32(i)...)
}

// writeSets writes the table with its sets and maps. If they exist, only the mesh's ports are replaced.
func (f family) writeSets(c *nftables.Conn, cfg Config) error {
	c.AddTable(f.table)
	if err := c.AddSet(f.serviceMap(), nil); err != nil {
		return fmt.Errorf("add map %s: %w", servicesMap, err)
	}
	if err := c.AddSet(f.nodePortMap(), nil); err != nil {
		return fmt.Errorf("add map %s: %w", nodeMap, err)
	}
	if err := c.AddSet(f.backendMap(), nil); err != nil {
		return fmt.Errorf("add map %s: %w", backendsMap, err)
	}
	if err := c.AddSet(f.clientMap(), nil); err != nil {
		return fmt.Errorf("add map %s: %w", clientsMap, err)
	}
	if err := c.AddSet(f.hairpinAddresses(), nil); err != nil {
		return fmt.Errorf("add set %s: %w", hairpinSet, err)
	}
	return f.writeMeshPorts(c, cfg.Ports)
}

// writeBaseChains writes the chains that do not depend on services, or replaces their rules.
func (f family) writeBaseChains(c *nftables.Conn, cfg Config) {
	t := f.table
	mark := c.AddChain(&nftables.Chain{Name: markChain, Table: t})
	refuse := c.AddChain(&nftables.Chain{Name: refuseChain, Table: t})
	accept := nftables.ChainPolicyAccept
	hook := func(name string, typ nftables.ChainType, at *nftables.ChainHook, pri nftables.ChainPriority) *nftables.Chain {
		return c.AddChain(&nftables.Chain{Name: name, Table: t, Type: typ, Hooknum: at, Priority: &pri, Policy: &accept})
	}
	pre := hook("prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest)
	out := hook("output", nftables.ChainTypeNAT, nftables.ChainHookOutput, *nftables.ChainPriorityNATDest)
	post := hook("postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource)
	forward := hook("forward", nftables.ChainTypeFilter, nftables.ChainHookForward, *nftables.ChainPriorityFilter)
	for _, ch := range []*nftables.Chain{mark, refuse, pre, out, post, forward} {
		c.FlushChain(ch)
	}
	c.AddRule(&nftables.Rule{Table: t, Chain: forward, Exprs: dropInvalid()})
	for _, ch := range []*nftables.Chain{pre, out} {
		for _, a := range cfg.Own {
			if a.Is4() == f.isIPv4() {
				c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: f.exemptAddress(a)})
			}
		}
		c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: f.exemptMeshPorts()})
		c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: f.dispatchService()})
		c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: f.dispatchNodePort()})
	}
	c.AddRule(&nftables.Rule{Table: t, Chain: mark, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
		&expr.Bitwise{
			SourceRegister: 1, DestRegister: 1, Len: 4,
			Mask: binaryutil.NativeEndian.PutUint32(^uint32(masqueradeMark)), Xor: binaryutil.NativeEndian.PutUint32(masqueradeMark),
		},
		&expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: 1},
	}})
	c.AddRule(&nftables.Rule{Table: t, Chain: post, Exprs: f.masqueradeMarked()})
	c.AddRule(&nftables.Rule{Table: t, Chain: post, Exprs: append(matchConnection(expr.CtKeySTATUS, destinationTranslated), f.masqueradeHairpin()...)})
	if cfg.HandOver != nil {
		f.writeHandOver(c, post)
	}
	f.writeRefuseRules(c, refuse)
}

// dispatchService jumps to the chain of the service at the packet's destination.
func (f family) dispatchService() []expr.Any {
	return append(f.loadFront(false), &expr.Lookup{SourceRegister: reg0, DestRegister: 0, IsDestRegSet: true, SetName: servicesMap, SetID: servicesID})
}

// dropInvalid drops packets that belong to no connection for connection
// tracking. They would reach the client untranslated, which would reply with a
// reset and so end its real connection.
func dropInvalid() []expr.Any {
	return append(matchConnection(expr.CtKeySTATE, expr.CtStateBitINVALID), &expr.Verdict{Kind: expr.VerdictDrop})
}

// matchConnection matches packets whose connection has one of the bits in a field.
func matchConnection(field expr.CtKey, bits uint32) []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: field, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(bits), Xor: make([]byte, 4)},
		&expr.Cmp{Register: 1, Op: expr.CmpOpNeq, Data: make([]byte, 4)},
	}
}

// matchProtocol matches packets of an IP protocol.
func matchProtocol(number byte) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte{number}},
	}
}

// exemptAddress exempts packets to an address from all services.
func (f family) exemptAddress(to netip.Addr) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: f.sourceOffset() + f.size, Len: f.size},
		&expr.Cmp{Register: reg0, Op: expr.CmpOpEq, Data: to.AsSlice()},
		&expr.Verdict{Kind: expr.VerdictReturn},
	}
}

// writeMeshPorts replaces the ports in the set.
func (f family) writeMeshPorts(c *nftables.Conn, ports []lb.Port) error {
	var all []nftables.SetElement
	for _, p := range ports {
		all = append(all, nftables.SetElement{Key: frontKey(lb.Front{Addr: netip.IPv4Unspecified(), Protocol: p.Protocol, Port: p.Number})})
	}
	if err := c.AddSet(f.meshPorts(), nil); err != nil {
		return fmt.Errorf("add set %s: %w", meshSet, err)
	}
	c.FlushSet(f.meshPorts())
	if len(all) == 0 {
		return nil
	}
	if err := c.SetAddElements(f.meshPorts(), all); err != nil {
		return fmt.Errorf("add ports of the mesh: %w", err)
	}
	return nil
}

// exemptMeshPorts exempts packets to the mesh's own ports on any address of the
// machine. Package render refuses fronts on the addresses that peers publish;
// the others are known only here.
func (f family) exemptMeshPorts() []expr.Any {
	exprs := append(loadPort(), &expr.Lookup{SourceRegister: reg0, SetName: meshSet, SetID: meshID})
	return append(append(exprs, matchLocalDestination(expr.CmpOpEq)...), &expr.Verdict{Kind: expr.VerdictReturn})
}

// loadPort loads the packet's protocol and destination port into the registers.
func loadPort() []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg0},
		&expr.Payload{DestRegister: reg0 + 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
	}
}

// loadFront loads the front that the packet is for into the registers; for node
// ports the address is zero.
func (f family) loadFront(node bool) []expr.Any {
	var address expr.Any = &expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: f.sourceOffset() + f.size, Len: f.size}
	if node {
		address = &expr.Immediate{Register: reg0, Data: make([]byte, f.size)}
	}
	proto := uint32(reg0) + f.countAddressRegisters()
	return []expr.Any{
		address,
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: proto},
		&expr.Payload{DestRegister: proto + 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
	}
}

// dispatchNodePort does the same for node ports: at all addresses of the machine
// except loopback ones, where only its own programs talk to each other.
func (f family) dispatchNodePort() []expr.Any {
	loopback := netip.MustParsePrefix("127.0.0.0/8")
	if !f.isIPv4() {
		loopback = netip.MustParsePrefix("::1/128")
	}
	exprs := append(f.compareAddress(f.sourceOffset()+f.size, expr.CmpOpNeq, loopback), matchLocalDestination(expr.CmpOpEq)...)
	return append(append(exprs, loadPort()...),
		&expr.Lookup{SourceRegister: reg0, DestRegister: 0, IsDestRegSet: true, SetName: nodeMap, SetID: nodeID})
}

// matchLocalDestination compares whether the destination is an address of the
// machine.
func matchLocalDestination(op expr.CmpOp) []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Register: 1, Op: op, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}

// matchLocalSource compares whether the source is an address of the machine.
func matchLocalSource(op expr.CmpOp) []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: 1, FlagSADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Register: 1, Op: op, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}
}

// masqueradeMarked gives marked packets the machine's address. It clears the
// mark, or it would count again for the packet that encapsulates this one.
func (f family) masqueradeMarked() []expr.Any {
	bit := binaryutil.NativeEndian.PutUint32(masqueradeMark)
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 2, Len: 4, Mask: bit, Xor: make([]byte, 4)},
		&expr.Cmp{Register: 2, Op: expr.CmpOpEq, Data: bit},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(^uint32(masqueradeMark)), Xor: make([]byte, 4)},
		&expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: 1},
		&expr.Masq{FullyRandom: true},
	}
}

// masqueradeHairpin masquerades packets of a backend that reached itself through
// a service. It could not tell the reply from its own packet.
func (f family) masqueradeHairpin() []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: f.sourceOffset(), Len: 2 * f.size},
		&expr.Lookup{SourceRegister: reg0, SetName: hairpinSet, SetID: hairpinID},
		&expr.Masq{FullyRandom: true},
	}
}

// writeRefuseRules reject packets to a service without backends: with a reset for
// TCP, else with "port unreachable". UDP packets of the machine itself are
// redirected to a closed port, because rejecting outgoing ones fails the
// program's call with "operation not permitted" in place of "connection
// refused".
func (f family) writeRefuseRules(c *nftables.Conn, ch *nftables.Chain) {
	code, loopback := uint8(3), netip.AddrFrom4([4]byte{127, 0, 0, 1}) // ICMP port unreachable
	if !f.isIPv4() {
		code, loopback = 4, netip.IPv6Loopback() // ICMPv6 port unreachable
	}
	rule := func(exprs []expr.Any, more ...expr.Any) {
		c.AddRule(&nftables.Rule{Table: f.table, Chain: ch, Exprs: append(exprs, more...)})
	}
	rule(matchProtocol(unix.IPPROTO_TCP), &expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
	rule(matchProtocol(unix.IPPROTO_UDP),
		&expr.Meta{Key: expr.MetaKeyIIF, Register: 1}, // 0: sent by the machine itself
		&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: make([]byte, 4)},
		&expr.Immediate{Register: reg0, Data: loopback.AsSlice()},
		&expr.Immediate{Register: reg0 + f.countAddressRegisters(), Data: binaryutil.BigEndian.PutUint16(closedPort)},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f.table.Family), RegAddrMin: reg0, RegProtoMin: reg0 + f.countAddressRegisters()})
	rule(nil, &expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: code})
}
