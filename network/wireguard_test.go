package network_test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/packet"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"skein.dev/skein/network"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
)

func needWireGuard(t *testing.T) {
	t.Helper()
	if err := network.CheckWireGuard(); err != nil {
		t.Skipf("%v; `make test-vm` runs this test", err)
	}
}

// makeKey gives p a new key. Its public half is not in any feed yet.
func (p *peer) makeKey(t *testing.T) {
	t.Helper()
	var err error
	if p.key, err = network.EnsureWireGuardKey(filepath.Join(t.TempDir(), "key")); err != nil {
		t.Fatal(err)
	}
	p.WireGuardKey = p.key.String()
}

func (p *peer) wireGuardConfig(feed *network.Feed) network.Config {
	return network.Config{
		Peer: p.Name, NetNS: p.Path, Peers: feed, Overlay: network.OverlayWireGuard, WireGuardKey: p.key,
		ClusterCIDRs: []netip.Prefix{prefix("10.244.0.0/16"), prefix("fd44::/48")},
	}
}

// startWireGuard gives the peers keys, and starts one after the other: two handshakes that
// cross are both lost, and repeated after 5 s.
func startWireGuard(t *testing.T, feed *network.Feed, all ...*peer) {
	t.Helper()
	for _, p := range all {
		p.makeKey(t)
	}
	setPeers(feed, all...)
	for _, p := range all {
		p.start(t, p.wireGuardConfig(feed))
		eventually(t, "the device is in use", func() error {
			if p == all[0] {
				return checkWay(p, all[1], network.WireGuardLink)
			}
			return checkWay(p, all[0], network.WireGuardLink)
		})
	}
}

// findWireGuardPeer returns what the kernel of p has of other; nil: nothing.
func (p *peer) findWireGuardPeer(t *testing.T, other *peer) (found *wgtypes.Peer) {
	t.Helper()
	p.Do(t, func() error {
		c, err := wgctrl.New()
		if err != nil {
			return err
		}
		defer c.Close()
		d, err := c.Device(network.WireGuardLink)
		if err != nil {
			return err
		}
		for i := range d.Peers {
			if d.Peers[i].PublicKey.String() == other.WireGuardKey {
				found = &d.Peers[i]
			}
		}
		return nil
	})
	return found
}

// tapLink returns what reads the frames that have passed a link since.
func tapLink(t *testing.T, in *nstest.NS, link string) (read func() []byte) {
	t.Helper()
	var c *packet.Conn
	in.Do(t, func() error {
		l, err := net.InterfaceByName(link)
		if err == nil {
			c, err = packet.Listen(l, packet.Raw, unix.ETH_P_ALL, nil)
		}
		return err
	})
	t.Cleanup(func() { c.Close() })
	return func() (all []byte) {
		for frame := make([]byte, 1<<16); ; {
			_ = c.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
			n, _, err := c.ReadFrom(frame)
			if err != nil {
				return all
			}
			all = append(all, frame[:n]...)
		}
	}
}

// sendText sends a datagram to a pod's address, if the kernel takes it.
func sendText(from *nstest.NS, to, text string) {
	_ = ns.Do(from.Path, func() error {
		c, err := net.Dial("udp", net.JoinHostPort(to, "7000"))
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte(text))
		return err
	})
}

// hearsOnly checks that the pod of to hears nothing of what send sends, and does hear the pod
// of from.
func hearsOnly(t *testing.T, from, to *peer, send func()) {
	t.Helper()
	var in net.PacketConn
	to.pod.Do(t, func() (err error) {
		in, err = net.ListenPacket("udp", net.JoinHostPort(to.podAddr(), "7000"))
		return err
	})
	defer in.Close()
	send()
	heard := make([]byte, 100)
	_ = in.SetReadDeadline(time.Now().Add(time.Second))
	if n, _, err := in.ReadFrom(heard); err == nil {
		t.Errorf("the pod heard %q", heard[:n])
	}
	sendText(from.pod, to.podAddr(), "a member")
	_ = in.SetReadDeadline(time.Now().Add(30 * time.Second))
	if n, _, err := in.ReadFrom(heard); string(heard[:n]) != "a member" {
		t.Errorf("the pod heard %q, %v; want a member", heard[:n], err)
	}
}

func TestTheWireGuardKeyIsMadeOnceAndForRootOnly(t *testing.T) {
	path := filepath.Join(t.TempDir(), "key")
	first, err := network.EnsureWireGuardKey(path)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := network.EnsureWireGuardKey(path); err != nil || again != first {
		t.Errorf("got %v, %v; want %v again", again, err, first)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v, %v; want mode 0600", info, err)
	}
	if private, err := os.ReadFile(path); err != nil || strings.Contains(string(private), fmt.Sprint(first)) {
		t.Errorf("the key prints its private half, or: %v", err)
	}
}

func TestWireGuardHidesWhatPodsSay(t *testing.T) {
	needWireGuard(t)
	eachFamily(t, func(t *testing.T, f families) {
		t.Helper()
		fabric, all, feed := newLAN(t, f, 2)
		a, b := all[0], all[1]
		tapped := tapLink(t, fabric, "to-p1")
		startWireGuard(t, feed, a, b)
		speakThrough(t, a, b, network.WireGuardLink)
		own := a.PodCIDRs[0].Addr().Next().String()
		reaches(t, a.NS, b.pod, b.podAddr(), own)

		a.Do(t, func() error {
			return netlink.LinkDel(&netlink.Wireguard{LinkAttrs: netlink.LinkAttrs{Name: network.WireGuardLink}})
		})
		speakThrough(t, a, b, network.WireGuardLink) // it comes back

		frames := tapped()
		for _, r := range b.PodCIDRs {
			if bytes.Contains(frames, podAddrIn(r).AsSlice()) {
				t.Errorf("the switch has seen the address of a pod in %s", r)
			}
		}
		if !bytes.Contains(frames, b.Addresses[0].AsSlice()) {
			t.Error("the switch has seen nothing: the test proves nothing")
		}
	})
}

func TestWireGuardCarriesWhatAProgramSendsFromTheMachinesAddress(t *testing.T) {
	needWireGuard(t)
	_, all, feed := newLAN(t, families{v4: true}, 2)
	a, b := all[0], all[1]
	startWireGuard(t, feed, a, b)
	var l net.Listener
	b.pod.Do(t, func() (err error) { l, err = net.Listen("tcp", b.podAddr()+":80"); return err })
	defer l.Close()
	a.Do(t, func() error {
		c, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: a.Addresses[0].AsSlice()}, Timeout: 30 * time.Second}).Dial("tcp", l.Addr().String())
		if err != nil {
			return err
		}
		return c.Close()
	})
}

func TestWireGuardRefusesAPeerThatWasRemoved(t *testing.T) {
	needWireGuard(t)
	_, all, feed := newLAN(t, families{v4: true}, 3)
	a, b, removed := all[0], all[1], all[2]
	startWireGuard(t, feed, all...)
	speakThrough(t, a, b, network.WireGuardLink)
	speakThrough(t, a, removed, network.WireGuardLink)
	removed.stop() // it keeps its key, and its session
	setPeers(feed, a, b)
	eventually(t, "its key is gone", func() error {
		if a.findWireGuardPeer(t, removed) != nil {
			return errors.New("it is there")
		}
		return nil
	})
	a.setSysctl(t, "ipv4/conf/all/rp_filter", "0")
	hearsOnly(t, b, a, func() { sendText(removed.pod, a.podAddr(), "with the old key") })

	flushRuleset(t, removed.NS)
	removed.Route(t, a.podAddr()+"/32", a.Addresses[0].String())
	hearsOnly(t, b, a, func() {
		sendText(removed.pod, a.podAddr(), "a pod, without the tunnel")
		sendText(removed.NS, a.podAddr(), "a machine, without the tunnel")
	})
}

// It needs no WireGuard: a kernel without it is one more reason why the tunnel may be missing.
func TestNothingFallsBackFromWireGuardToPlainText(t *testing.T) {
	fabric, all, feed := newLAN(t, families{v4: true}, 2)
	a, keyless := all[0], all[1]
	a.makeKey(t)
	setPeers(feed, all...)
	a.Route(t, "default", keyless.Addresses[0].String())
	n, err := network.New(a.wireGuardConfig(feed))
	if err != nil {
		t.Fatal(err)
	}
	tapped := tapLink(t, fabric, "to-p1")
	leaks := func(text string) bool {
		sendText(a.pod, keyless.podAddr(), text)
		sendText(a.NS, keyless.podAddr(), text)
		return bytes.Contains(tapped(), []byte(text))
	}
	dropRoute := func() {
		a.Do(t, func() error {
			return netlink.RouteDel(&netlink.Route{Dst: &net.IPNet{IP: net.IPv4(10, 244, 0, 0), Mask: net.CIDRMask(16, 32)}, Type: unix.RTN_UNREACHABLE})
		})
	}
	_ = n.Reconcile(t.Context()) // it fails where the kernel has no WireGuard
	flushRuleset(t, a.NS)
	if leaks("without our rules") {
		t.Error("the routes let pods' packets out")
	}
	_ = n.Reconcile(t.Context())
	dropRoute()
	if leaks("without our routes") {
		t.Error("the rules let pods' packets out")
	}
	flushRuleset(t, a.NS)
	eventually(t, "without both they get out, or the test proves nothing", func() error {
		if !leaks("without both") {
			return errors.New("they do not")
		}
		return nil
	})
}

// It needs no WireGuard either.
func TestWithWireGuardNoStrangerReachesAClusterAddress(t *testing.T) {
	_, all, feed := newLAN(t, families{v4: true}, 2)
	a, stranger := all[0], all[1]
	a.makeKey(t)
	setPeers(feed, a)
	c := a.wireGuardConfig(feed)
	c.ServiceCIDRs, c.Local = []netip.Prefix{prefix("10.96.0.0/16")}, []netip.Addr{addr("10.96.0.10")}
	n, err := network.New(c)
	if err != nil {
		t.Fatal(err)
	}
	_ = n.Reconcile(t.Context()) // it fails where the kernel has no WireGuard
	stranger.Route(t, "10.96.0.0/16", a.Addresses[0].String())
	reaches(t, a.pod, a.NS, "10.96.0.10", a.podAddr())
	reaches(t, stranger.NS, a.NS, a.Addresses[0].String(), "192.168.7.2")
	if _, err := ask(t, stranger.NS, a.NS, "10.96.0.10:8080"); err == nil {
		t.Error("the stranger was answered")
	}
	flushRuleset(t, a.NS)
	reaches(t, stranger.NS, a.NS, "10.96.0.10", "192.168.7.2") // or the test proves nothing
}

// translateAddresses makes a router give all that leaves by the link its own address and
// another port.
func translateAddresses(t *testing.T, router *nstest.NS, link string) {
	t.Helper()
	router.Forward(t)
	router.Do(t, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "nat"})
		ch := c.AddChain(&nftables.Chain{
			Name: "postrouting", Table: table, Type: nftables.ChainTypeNAT,
			Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource,
		})
		c.AddRule(&nftables.Rule{Table: table, Chain: ch, Exprs: []expr.Any{
			&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
			&expr.Cmp{Register: 1, Op: expr.CmpOpEq, Data: []byte(link + "\x00")},
			&expr.Masq{FullyRandom: true},
		}})
		return c.Flush()
	})
}

func TestWireGuardReachesAPeerBehindNAT(t *testing.T) {
	needWireGuard(t)
	public, hidden, router, feed := newPeer(t, 1), newPeer(t, 2), nstest.New(t), &network.Feed{}
	public.Join(t, "eth0", "192.0.2.1/24", router, "wan", "192.0.2.254/24")
	hidden.Join(t, "eth0", "192.168.1.2/24", router, "lan", "192.168.1.254/24")
	hidden.Route(t, "default", "192.168.1.254")
	translateAddresses(t, router, "wan")
	public.Addresses, hidden.Addresses = []netip.Addr{addr("192.0.2.1")}, []netip.Addr{addr("192.168.1.2")}
	startWireGuard(t, feed, public, hidden)
	reaches(t, public.pod, hidden.pod, hidden.podAddr(), public.podAddr()) // the hidden one's pods have said nothing
	if got := hidden.findWireGuardPeer(t, public).PersistentKeepaliveInterval; got == 0 || got >= 30*time.Second {
		t.Errorf("keepalive every %v: a NAT may forget after 30 s", got)
	}

	public.stop()
	hidden.stop()
	endpointAfter := func(n *network.Network) string {
		t.Helper()
		if err := n.Reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
		return public.findWireGuardPeer(t, hidden).Endpoint.IP.String()
	}
	restart := func() *network.Network {
		t.Helper()
		n, err := network.New(public.wireGuardConfig(feed))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if got := endpointAfter(public.net); got != "192.0.2.254" {
		t.Errorf("after a reconcile packets go to %s, want the router", got)
	}
	if got := endpointAfter(restart()); got != "192.0.2.254" {
		t.Errorf("after a restart packets go to %s, want the router", got)
	}
	// From here on it is silent, or the kernel would learn the router again.
	hidden.Do(t, func() error { return netlink.LinkDel(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}}) })
	for moved, next := range map[string]func() *network.Network{"192.0.2.7": restart, "192.0.2.8": func() *network.Network { return public.net }} {
		hidden.Addresses = []netip.Addr{addr(moved)}
		setPeers(feed, public, hidden)
		if got := endpointAfter(next()); got != moved {
			t.Errorf("packets go to %s, want the new address on record, %s", got, moved)
		}
	}
}

func TestWireGuardFollowsANewKey(t *testing.T) {
	needWireGuard(t)
	_, all, feed := newLAN(t, families{v4: true}, 2)
	a, b := all[0], all[1]
	startWireGuard(t, feed, a, b)
	speakThrough(t, a, b, network.WireGuardLink)
	b.stop()
	before := *b
	b.makeKey(t)
	b.start(t, b.wireGuardConfig(feed))
	setPeers(feed, a, b)
	eventually(t, "the new key in the place of the old", func() error {
		if now := a.findWireGuardPeer(t, b); now == nil || a.findWireGuardPeer(t, &before) != nil {
			return errors.New("not yet")
		}
		return nil
	})
	speakThrough(t, a, b, network.WireGuardLink)
}

func TestWireGuardCarriesLargePacketsToAPeerWhoseLinkIsNarrower(t *testing.T) {
	needWireGuard(t)
	speakOverLinksThatDiffer(t, families{true, true}, func(feed *network.Feed, all ...*peer) { startWireGuard(t, feed, all...) })
}
