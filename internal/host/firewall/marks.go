package firewall

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network"
	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/tun"
	"skein.dev/skein/network/userspace"
)

const (
	// markTable is the name of the tables that decide which packets the cluster needs.
	markTable = "skein-firewall"
	// neededChain marks a packet and its connection. Its first rule has the stamp as a comment.
	neededChain = "needed"
	// acceptMark is the bit that these packets and their connections get. The three bits above it
	// belong to the CNI's portmap plugin and to the proxy.
	acceptMark = 0x1000

	// A packet has the bit only between these priorities of one hook. So no routing rule sees it,
	// and neither does the packet that a tunnel wraps around it or takes out of it.
	markPriority, unmarkPriority = -1000, 100000
	// markOutputPriority is after connection tracking, DNAT and IPVS.
	markOutputPriority = -90

	podLinks = cni.LinkPrefix + "*"
)

// marker writes the table of one family.
type marker struct {
	family

	cfg   Config
	want  needs
	stamp string

	members, inside, public, fronts, nodePorts *nftables.Set
}

// writeMarks replaces the tables of marks in one transaction.
func writeMarks(cfg Config, want needs, stamp string) error {
	err := writeTables(cfg, want, stamp, false)
	if errors.Is(err, unix.EEXIST) { // the sets of a saved ruleset have other flags
		err = writeTables(cfg, want, stamp, true)
	}
	return err
}

// writeTables keeps the sets that exist, unless anew is set.
func writeTables(cfg Config, want needs, stamp string, anew bool) error {
	c, err := nftables.New(nftables.WithSockOptions(func(c *netlink.Conn) error {
		const size = 16 << 20 // a transaction is one message
		return errors.Join(c.SetReadBuffer(size), c.SetWriteBuffer(size))
	}))
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	for _, f := range listFamilies() {
		m := &marker{family: f, cfg: cfg, want: want, stamp: stamp}
		if anew {
			c.DelTable(c.AddTable(f.table))
		}
		c.FlushTable(c.AddTable(f.table))
		if err := m.writeSets(c); err != nil {
			return fmt.Errorf("write nftables table %s: %w", markTable, err)
		}
		m.writeChains(c)
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write nftables table %s: %w", markTable, err)
	}
	return nil
}

func deleteMarks() error {
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	for _, f := range listFamilies() {
		c.DelTable(c.AddTable(f.table)) // adding it first makes the deletion succeed if it is missing
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("delete nftables table %s: %w", markTable, err)
	}
	return nil
}

func portKey(p lb.Port) []byte {
	return slices.Concat([]byte{byte(p.Protocol), 0, 0, 0}, binaryutil.BigEndian.PutUint16(p.Number), []byte{0, 0})
}

func (m *marker) writeSets(c *nftables.Conn) error {
	var errs []error
	id := m.size << 4 // unique within the transaction
	write := func(name string, keys [][]byte, types ...nftables.SetDatatype) *nftables.Set {
		id++
		s := &nftables.Set{Table: m.table, Name: name, ID: id, KeyType: types[0]}
		if len(types) > 1 {
			s.KeyType, s.Concatenation = nftables.MustConcatSetType(types...), true
		}
		errs = append(errs, c.AddSet(s, nil))
		if m.want.complete {
			c.FlushSet(s)
		}
		for some := range slices.Chunk(keys, 512) { // a netlink attribute holds 64 KiB
			elements := make([]nftables.SetElement, len(some))
			for i, key := range some {
				elements[i].Key = key
			}
			errs = append(errs, c.SetAddElements(s, elements))
		}
		return s
	}
	var members, inside, public, fronts, nodePorts [][]byte
	for _, a := range m.want.members {
		if m.hasAddress(a) {
			members = append(members, a.AsSlice())
		}
	}
	for _, p := range m.want.inside {
		inside = append(inside, portKey(p))
	}
	for _, p := range m.want.public {
		public = append(public, portKey(p))
	}
	for _, f := range m.want.fronts {
		switch port := portKey(lb.Port{Protocol: f.Protocol, Number: f.Port}); {
		case !m.hasAddress(f.Addr):
		case f.Addr.IsUnspecified():
			nodePorts = append(nodePorts, port)
		default:
			fronts = append(fronts, append(f.Addr.AsSlice(), port...))
		}
	}
	protocol, port := nftables.TypeInetProto, nftables.TypeInetService
	m.members = write("members", members, m.addrType)
	m.inside = write("cluster-ports", inside, protocol, port)
	m.public = write("public-ports", public, protocol, port)
	m.nodePorts = write("node-ports", nodePorts, protocol, port)
	m.fronts = write("load-balancers", fronts, m.addrType, protocol, port)
	return errors.Join(errs...)
}

func (m *marker) writeChains(c *nftables.Conn) {
	add := func(ch *nftables.Chain, when []match, then ...expr.Any) {
		for _, exprs := range when {
			c.AddRule(&nftables.Rule{Table: m.table, Chain: ch, Exprs: slices.Concat(exprs, then)})
		}
	}
	hook := func(name string, at *nftables.ChainHook, priority nftables.ChainPriority) *nftables.Chain {
		return c.AddChain(&nftables.Chain{
			Name: name, Table: m.table, Type: nftables.ChainTypeFilter, Hooknum: at, Priority: &priority, Policy: new(nftables.ChainPolicyAccept),
		})
	}
	unmarking := func(ch *nftables.Chain) *nftables.Chain {
		add(ch, []match{markPacket(0)})
		return ch
	}
	// A front is known only before DNAT, and only afterwards that the proxy has taken the connection,
	// which otherwise would reach any program with that port. The packet's mark carries the one to the other.
	before := unmarking(hook("before-nat", nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest-1))
	add(before, m.toFront(), markPacket(acceptMark)...)
	after := hook("after-nat", nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest+2)
	add(after, allOf(hasBits(&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}, acceptMark), isProxied()), markConnection()...)
	unmarking(after)
	needed := c.AddChain(&nftables.Chain{Name: neededChain, Table: m.table})
	c.AddRule(&nftables.Rule{Table: m.table, Chain: needed, Exprs: markPacket(acceptMark), UserData: userdata.AppendString(nil, userdata.TypeComment, m.stamp)})
	add(needed, []match{markConnection()})
	mark, leave := &expr.Verdict{Kind: expr.VerdictGoto, Chain: needed.Name}, &expr.Verdict{Kind: expr.VerdictAccept}
	for _, h := range []struct {
		name                   string
		at                     *nftables.ChainHook
		priority               nftables.ChainPriority
		needed, spared, excess []match
	}{
		{"input", nftables.ChainHookInput, markPriority, m.matchInput(), m.matchSpared(), m.matchTrusted()},
		{
			"forward", nftables.ChainHookForward, markPriority, m.matchForward(), nil,
			append(m.matchTrusted(), onLinks(expr.MetaKeyOIFNAME, podLinks, userspace.Link)...),
		},
		{"output", nftables.ChainHookOutput, markOutputPriority, m.matchOutput(), nil, nil},
	} {
		ch := unmarking(hook(h.name, h.at, h.priority)) // another program's use of the bit must open nothing
		if h.at == nftables.ChainHookInput {
			add(ch, m.matchForgedTunnel(), leave)
		}
		add(ch, hasBits(&expr.Ct{Key: expr.CtKeyMARK, Register: 1}, acceptMark), append(markPacket(acceptMark), leave)...)
		if h.at == nftables.ChainHookForward { // a pod's connection may be older than the firewall
			add(ch, allOf(isReply(), onLinks(expr.MetaKeyOIFNAME, podLinks)), mark)
		}
		add(ch, isReply(), leave)
		add(ch, h.needed, mark)
		if m.want.guarded {
			add(ch, h.spared, leave)
			add(ch, h.excess, &expr.Verdict{Kind: expr.VerdictDrop})
		}
		unmarking(hook(h.name+"-done", h.at, unmarkPriority))
	}
}

// matchForgedTunnel matches packets for the tunnel that have a member's address but arrive where that
// member is not. VXLAN has no handshake and authenticates nobody, so a single one would reach any pod.
func (m *marker) matchForgedTunnel() []match {
	return allOf(toPorts(portRange{lb.UDP, network.VXLANPort, network.VXLANPort}), inSet(m.members, m.loadSource()), comesByAnotherRoute())
}

// fromPods matches packets of this machine's pods. It goes by the interface, which nobody can forge.
// The names of another CNI's interfaces are unknown, so there it goes by those that are not among them.
func (m *marker) fromPods() []match {
	own := onLinks(expr.MetaKeyIIFNAME, podLinks)
	if len(m.want.outer) > 0 {
		return append(own, allOf(m.fromOtherCNI(), arrivesOnNoneOf(m.want.outer))...)
	}
	return own
}

// fromOtherCNI matches what may be a packet of another CNI's pod, on this machine or on another.
func (m *marker) fromOtherCNI() []match {
	if !m.want.otherCNI {
		return nil
	}
	return allOf(m.inRanges(m.loadSource(), m.cfg.Pods), comesByItsRoute())
}

// fromTunnels matches packets from the tunnels, which accept packets from members only.
func fromTunnels() []match {
	return onLinks(expr.MetaKeyIIFNAME, network.VXLANLink, network.WireGuardLink)
}

func (m *marker) toPortIn(s *nftables.Set) []match {
	return inSet(s, &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Payload{DestRegister: unix.NFT_REG32_01, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2})
}

// toAddressedFront matches packets for a load balancer or an external address, before DNAT.
func (m *marker) toAddressedFront() []match {
	next := unix.NFT_REG32_00 + m.size/4
	return inSet(m.fronts, m.loadDestination(), &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: next},
		&expr.Payload{DestRegister: next + 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2})
}

// toFront also matches those for a node port or a host port.
func (m *marker) toFront() []match { return append(m.toAddressedFront(), m.toPortIn(m.nodePorts)...) }

// isProxied matches connections that the kernel sends to a backend, by DNAT or by IPVS.
func isProxied() []match {
	const destinationNAT = 1 << 5 // IPS_DST_NAT
	return append(hasBits(&expr.Ct{Key: expr.CtKeySTATUS, Register: 1}, destinationNAT), nft.MatchHandedOver())
}

// matchInput matches what the machine itself must receive. A pod's address alone opens no port:
// pods of other machines arrive masqueraded or through a tunnel.
func (m *marker) matchInput() []match {
	cluster := append(m.fromPods(), fromTunnels()...)
	dns := toPorts(portRange{lb.UDP, 53, 53}, portRange{lb.TCP, 53, 53})
	var resolvers []netip.Prefix
	for _, a := range m.cfg.DNS {
		resolvers = append(resolvers, netip.PrefixFrom(a, a.BitLen()))
	}
	var fronts []match
	if m.cfg.Listens {
		fronts = m.toFront()
	}
	return slices.Concat(
		allOf(m.fromPods(), isProxied()),
		allOf(m.fromPods(), m.inRanges(m.loadDestination(), resolvers), dns),
		allOf(append(inSet(m.members, m.loadSource()), cluster...), m.toPortIn(m.inside)),
		allOf(cluster, isProtocol(m.icmp)),
		// The probes by which machines find out whether they need a tunnel.
		allOf(isProtocol(m.icmp), m.inRanges(m.loadSource(), m.cfg.Pods), m.inRanges(m.loadDestination(), m.cfg.Pods)),
		m.toPortIn(m.public),
		fronts,
		allOf(m.inRanges(m.loadSource(), m.cfg.DNSClients), dns),
	)
}

// matchForward matches what the machine must pass on.
func (m *marker) matchForward() []match {
	toPods := m.inRanges(m.loadDestination(), m.cfg.Pods)
	direct := append(m.inRanges(m.loadSource(), m.cfg.Pods), inSet(m.members, m.loadSource())...)
	if !m.want.otherCNI {
		direct = allOf(direct, onLinks(expr.MetaKeyOIFNAME, podLinks))
	}
	return slices.Concat(
		m.fromPods(),
		allOf(append(fromTunnels(), onLinks(expr.MetaKeyIIFNAME, tun.Link)...), toPods),
		allOf(direct, toPods, comesByItsRoute()),
		allOf(onLinks(expr.MetaKeyOIFNAME, userspace.Link), m.toAddressedFront()),
	)
}

// matchOutput matches what the machine must send.
func (m *marker) matchOutput() []match {
	return slices.Concat(
		m.inRanges(m.loadDestination(), m.cfg.Pods),
		m.inRanges(m.loadDestination(), m.cfg.Services),
		isProxied(),
		allOf(inSet(m.members, m.loadDestination()), m.toPortIn(m.inside)),
	)
}

// matchTrusted matches what firewalld puts into the zone trusted on Skein's behalf.
func (m *marker) matchTrusted() []match {
	return append(m.inRanges(m.loadSource(), m.cfg.Pods), onLinks(expr.MetaKeyIIFNAME, tun.Link)...)
}

// matchSpared matches the part of that which may reach the machine although the cluster does not
// need it: its own packets, and those of pods to ports that the administrator has opened.
func (m *marker) matchSpared() []match {
	return append(onLinks(expr.MetaKeyIIFNAME, "lo"), allOf(append(m.fromPods(), m.fromOtherCNI()...), toPorts(m.want.podPorts...))...)
}
