package network_test

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"

	"skein.dev/skein/network"
	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
)

// dropPodAddresses makes a fabric pass only what comes from addresses that it
// has given out itself, as clouds do.
func dropPodAddresses(t *testing.T, fabric *nstest.NS, family nftables.TableFamily) {
	t.Helper()
	fabric.Do(t, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		table := c.AddTable(&nftables.Table{Family: family, Name: "fabric"})
		ch := c.AddChain(&nftables.Chain{
			Name: "forward", Table: table, Type: nftables.ChainTypeFilter,
			Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter,
		})
		for _, field := range []struct {
			protocol []byte
			offset   uint32
			begins   []byte
		}{
			{[]byte{8, 0}, 12, []byte{10, 244}},
			{[]byte{8, 0}, 16, []byte{10, 244}},
			{[]byte{0x86, 0xdd}, 8, []byte{0xfd, 0x44}},
			{[]byte{0x86, 0xdd}, 24, []byte{0xfd, 0x44}},
			{[]byte{8, 6}, 14, []byte{10, 244}}, // the sender of ARP, as OpenStack does
		} {
			c.AddRule(&nftables.Rule{Table: table, Chain: ch, Exprs: []expr.Any{
				&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: 1},
				&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: field.protocol},
				&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: field.offset, Len: 2},
				&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: field.begins},
				&expr.Verdict{Kind: expr.VerdictDrop},
			}})
		}
		return c.Flush()
	})
}

// apart are two peers behind a router that drops pods' addresses.
func apart(t *testing.T) (fabric *nstest.NS, a, b *peer) {
	t.Helper()
	return apartWith(t, network.Datapath{})
}

func apartWith(t *testing.T, d network.Datapath) (fabric *nstest.NS, a, b *peer) {
	t.Helper()
	fabric = nstest.New(t)
	fabric.Forward(t)
	bridge(t, fabric, "lan1", "192.168.1.254/24")
	bridge(t, fabric, "lan2", "192.168.2.254/24")
	dropPodAddresses(t, fabric, nftables.TableFamilyIPv4)
	a, b = newPeer(t, 1), newPeer(t, 2)
	a.onLink(t, fabric, "lan1", "192.168.1.1/24")
	b.onLink(t, fabric, "lan2", "192.168.2.1/24")
	a.Route(t, "default", "192.168.1.254")
	b.Route(t, "default", "192.168.2.254")
	feed := &network.Feed{}
	feed.Set([]network.Peer{a.Peer, b.Peer})
	for _, p := range []*peer{a, b} {
		p.start(t, network.Config{Peers: feed, Datapath: d})
	}
	reaches(t, a.pod, b.pod, b.podAddr(), a.podAddr())
	return fabric, a, b
}

func TestAMachineReachesAServiceWhosePodIsBehindTheOverlay(t *testing.T) {
	_, a, b := apart(t)
	table, err := nft.New(nft.Config{NetNS: a.Path})
	if err != nil {
		t.Fatal(err)
	}
	askService(t, table, b, nil, map[*nstest.NS]string{a.NS: "10.244.1.1", a.pod: a.podAddr()})
}

func TestTheTunnelCanBeForcedWhereTheFabricDropsPodAddresses(t *testing.T) {
	fabric := nstest.New(t)
	bridge(t, fabric, "lan", "")
	dropPodAddresses(t, fabric, nftables.TableFamilyBridge)
	a, b := newPeer(t, 1), newPeer(t, 2)
	a.onLink(t, fabric, "lan", "192.168.7.1/24")
	b.onLink(t, fabric, "lan", "192.168.7.2/24")
	feed := &network.Feed{}
	feed.Set([]network.Peer{a.Peer, b.Peer})
	for _, p := range []*peer{a, b} {
		p.start(t, network.Config{Peers: feed, Overlay: network.OverlayAlways})
	}
	reaches(t, a.pod, b.pod, b.podAddr(), a.podAddr())
	reaches(t, b.NS, a.pod, a.podAddr(), "10.244.2.1")
}

func TestRoutesToPodsThatSomebodyDeletesComeBack(t *testing.T) {
	a := newPeer(t, 1)
	pod, _, err := net.ParseCIDR(a.podAddr() + "/32")
	if err != nil {
		t.Fatal(err)
	}
	var route netlink.Route
	a.Do(t, func() error { // as the CNI program leaves it
		l, err := netlink.LinkByName("skp0")
		if err != nil {
			return err
		}
		route = netlink.Route{LinkIndex: l.Attrs().Index, Dst: &net.IPNet{IP: pod, Mask: net.CIDRMask(32, 32)}, Scope: netlink.SCOPE_LINK}
		if err := netlink.RouteDel(&route); err != nil {
			return err
		}
		route.Protocol = cni.RouteProtocol
		if err := netlink.RouteAdd(&route); err != nil {
			return err
		}
		return netlink.NeighSet(&netlink.Neigh{LinkIndex: l.Attrs().Index, IP: pod, HardwareAddr: podMAC(t, a), State: netlink.NUD_PERMANENT})
	})
	feed := &network.Feed{}
	feed.Set([]network.Peer{a.Peer})
	a.Address(t, "lo", "10.96.0.10/32")
	a.start(t, network.Config{Peers: feed})
	reaches(t, a.pod, a.NS, "10.96.0.10", a.podAddr())
	a.Do(t, func() error { return netlink.RouteDel(&route) })
	reaches(t, a.pod, a.NS, "10.96.0.10", a.podAddr())
}

func podMAC(t *testing.T, p *peer) (mac net.HardwareAddr) {
	t.Helper()
	p.pod.Do(t, func() error {
		l, err := netlink.LinkByName("eth0")
		if err == nil {
			mac = l.Attrs().HardwareAddr
		}
		return err
	})
	return mac
}

// forge is a VXLAN packet's payload: a datagram to a pod, from another pod.
func forge(to net.HardwareAddr, src, dst netip.Addr, port uint16, text string) []byte {
	udp := binary.BigEndian.AppendUint16(nil, 5000)
	udp = binary.BigEndian.AppendUint16(udp, port)
	udp = binary.BigEndian.AppendUint16(udp, uint16(8+len(text)))
	udp = append(append(udp, 0, 0), text...) // without checksum
	ip := []byte{0x45, 0, 0, byte(20 + len(udp)), 0, 0, 0, 0, 64, 17, 0, 0}
	ip = append(append(ip, src.AsSlice()...), dst.AsSlice()...)
	sum := uint32(0)
	for i := 0; i < len(ip); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(ip[i:]))
	}
	binary.BigEndian.PutUint16(ip[10:], ^uint16(sum>>16+sum&0xffff))
	frame := append([]byte{8, 0, 0, 0, 0, 0, 83, 0}, to...) // the VXLAN header, then Ethernet
	frame = append(frame, 2, 0, 0, 0, 0, 1, 8, 0)
	return append(append(frame, ip...), udp...)
}

func TestOnlyPeersSpeakIntoTheOverlay(t *testing.T) {
	fabric, a, b := apart(t)
	var mac net.HardwareAddr
	a.Do(t, func() error {
		l, err := netlink.LinkByName(network.VXLANLink)
		if err == nil {
			mac = l.Attrs().HardwareAddr
		}
		return err
	})
	var in net.PacketConn
	a.pod.Do(t, func() (err error) { in, err = net.ListenPacket("udp4", a.podAddr()+":7000"); return err })
	defer in.Close()
	a.pod.Address(t, "eth0", "192.168.2.1/32") // it is b's
	send := func(from *nstest.NS, sender, text string) {
		t.Helper()
		from.Do(t, func() error {
			c, err := (&net.Dialer{LocalAddr: &net.UDPAddr{IP: net.ParseIP(sender)}}).Dial("udp4", "192.168.1.1:8472")
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Write(forge(mac, addr(b.podAddr()), addr(a.podAddr()), 7000, text))
			return err
		})
	}
	eventually(t, "the guard is there", func() error {
		return ns.Do(a.Path, func() error {
			c, err := nftables.New()
			if err != nil {
				return err
			}
			_, err = c.ListTableOfFamily("skein-overlay", nftables.TableFamilyIPv4)
			return err
		})
	})
	send(fabric, "", "a stranger")
	send(b.pod, "", "a pod, behind its machine's address")
	send(a.pod, "192.168.2.1", "a pod of this machine, in a peer's name")
	buf := make([]byte, 100)
	for range 20 { // the first may be lost while neighbours are found
		send(b.NS, "", "a peer")
		_ = in.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		n, _, err := in.ReadFrom(buf)
		if err != nil {
			continue
		}
		if got := string(buf[:n]); got != "a peer" {
			t.Fatalf("the pod heard %q", got)
		}
		return
	}
	t.Fatal("not even a peer was heard: the test proves nothing")
}

func TestTheTunnelsPortIsFilteredAlsoWithoutAQuorum(t *testing.T) {
	_, all, feed := newLAN(t, families{v4: true}, 2)
	a := all[0]
	n, err := network.New(network.Config{
		Peer: a.Name, NetNS: a.Path, Peers: feed, Overlay: network.OverlayAlways, ReplicaVerified: func() bool { return false },
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Reconcile(t.Context()); err != nil {
		t.Fatal(err)
	}
	if tables := a.listTables(t); !hasLink(a, network.VXLANLink) || !slices.Contains(tables, "skein-overlay") {
		t.Errorf("want the tunnel and its filter; tables: %v", tables)
	}
}
