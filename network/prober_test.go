package network_test

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"

	"skein.dev/skein/network"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
)

// families are the address families that machines and pods of a test have.
type families struct{ v4, v6 bool }

func eachFamily(t *testing.T, test func(*testing.T, families)) {
	t.Helper()
	for name, f := range map[string]families{"IPv4": {v4: true}, "IPv6": {v6: true}, "dual-stack": {true, true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, f)
		})
	}
}

// newLAN makes a switch with n machines. They filter by reverse path strictly, as those
// of Red Hat do: what does not come the way it would go is lost.
func newLAN(t *testing.T, f families, n int) (fabric *nstest.NS, all []*peer, feed *network.Feed) {
	t.Helper()
	fabric, feed = nstest.New(t), &network.Feed{}
	bridge(t, fabric, "lan", "")
	for i := 1; i <= n; i++ {
		var ranges []netip.Prefix
		var addresses []string
		if f.v4 {
			ranges, addresses = append(ranges, prefix(fmt.Sprintf("10.244.%d.0/24", i))), append(addresses, fmt.Sprintf("192.168.7.%d/24", i))
		}
		if f.v6 {
			ranges, addresses = append(ranges, prefix(fmt.Sprintf("fd44:0:0:%d::/64", i))), append(addresses, fmt.Sprintf("2001:db8::%d/64", i))
		}
		p := newPeerWith(t, i, ranges...)
		p.onLink(t, fabric, "lan", addresses[0])
		for _, a := range addresses[1:] {
			p.Address(t, "eth0", a)
			p.Addresses = append(p.Addresses, prefix(a).Addr())
		}
		p.setSysctl(t, "ipv4/conf/all/rp_filter", "1")
		all = append(all, p)
	}
	setPeers(feed, all...)
	return fabric, all, feed
}

func setPeers(feed *network.Feed, all ...*peer) {
	var peers []network.Peer
	for _, p := range all {
		peers = append(peers, p.Peer)
	}
	feed.Set(peers)
}

func (p *peer) setSysctl(t *testing.T, name, value string) {
	t.Helper()
	p.Do(t, func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0o644) })
}

func flushRuleset(t *testing.T, in *nstest.NS) {
	t.Helper()
	in.Do(t, func() error {
		c, err := nftables.New()
		if err != nil {
			return err
		}
		c.FlushRuleset()
		return c.Flush()
	})
}

// checkWay fails unless from routes the pod of to through the interface, in each family.
func checkWay(from, to *peer, link string) error {
	return ns.Do(from.Path, func() error {
		for _, r := range to.PodCIDRs {
			routes, err := netlink.RouteGet(podAddrIn(r).AsSlice())
			if err != nil {
				return err
			}
			l, err := netlink.LinkByIndex(routes[0].LinkIndex)
			if err != nil {
				return err
			}
			if got := l.Attrs().Name; got != link {
				return fmt.Errorf("%s routes %s through %s, want %s", from.Name, r, got, link)
			}
		}
		return nil
	})
}

// speakThrough waits until the pods of two peers reach each other through the interface.
func speakThrough(t *testing.T, a, b *peer, link string) {
	t.Helper()
	eventually(t, "both take the same way", func() error { return errors.Join(checkWay(a, b, link), checkWay(b, a, link)) })
	for i := range a.PodCIDRs {
		atA, atB := podAddrIn(a.PodCIDRs[i]).String(), podAddrIn(b.PodCIDRs[i]).String()
		reaches(t, a.pod, b.pod, atB, atA)
		reaches(t, b.pod, a.pod, atA, atB)
	}
}

func hasNoTunnel(t *testing.T, p *peer) {
	t.Helper()
	eventually(t, "no tunnel", func() error {
		if hasLink(p, network.VXLANLink) {
			return errors.New("its device is there")
		}
		return nil
	})
}

func TestPodsUseTheTunnelForAsLongAsTheFabricDropsTheirAddresses(t *testing.T) {
	eachFamily(t, func(t *testing.T, f families) {
		t.Helper()
		fabric, all, feed := newLAN(t, f, 2)
		a, b := all[0], all[1]
		for _, p := range all {
			p.start(t, network.Config{Peers: feed, Recheck: 500 * time.Millisecond})
		}
		speakThrough(t, a, b, "eth0")
		dropPodAddresses(t, fabric, nftables.TableFamilyBridge)
		speakThrough(t, a, b, network.VXLANLink)
		reaches(t, a.NS, b.pod, b.podAddr(), a.PodCIDRs[0].Addr().Next().String())
		flushRuleset(t, fabric)
		speakThrough(t, a, b, "eth0")
		hasNoTunnel(t, a)
		hasNoTunnel(t, b)
	})
}

func TestAPeerFollowsWhatTheOtherHasMeasured(t *testing.T) {
	fabric, all, feed := newLAN(t, families{v4: true}, 2)
	a, b := all[0], all[1]
	dropPodAddresses(t, fabric, nftables.TableFamilyBridge)
	for _, p := range all {
		p.start(t, network.Config{Peers: feed, Recheck: time.Hour})
	}
	speakThrough(t, a, b, network.VXLANLink)

	b.stop()
	n, err := network.New(network.Config{Peer: b.Name, NetNS: b.Path, Peers: feed})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(n.Reconcile(t.Context()), checkWay(b, a, network.VXLANLink)); err != nil {
		t.Errorf("a daemon that starts again, before it has measured: %v", err)
	}

	flushRuleset(t, fabric)
	b.start(t, network.Config{Peers: feed, Recheck: time.Hour})
	speakThrough(t, a, b, "eth0") // a's own next round is far
}

func TestPodsSpeakWhileTheirPeersTakeDifferentWays(t *testing.T) {
	fabric, all, feed := newLAN(t, families{v4: true}, 2)
	a, b := all[0], all[1]
	dropPodAddresses(t, fabric, nftables.TableFamilyBridge)
	for _, p := range all {
		p.start(t, network.Config{Peers: feed, Recheck: time.Hour})
	}
	speakThrough(t, a, b, network.VXLANLink)
	a.stop()
	b.stop()
	b.setSysctl(t, "ipv4/conf/all/rp_filter", "0") // else its kernel refuses what comes directly
	flushRuleset(t, fabric)
	a.start(t, network.Config{Peers: feed, Recheck: time.Hour})
	eventually(t, "two ways", func() error { return errors.Join(checkWay(a, b, "eth0"), checkWay(b, a, network.VXLANLink)) })
	reaches(t, a.pod, b.pod, b.podAddr(), a.podAddr())
}

func TestMachinesThatAnswerNoProbeStayOnTheirLink(t *testing.T) {
	_, all, feed := newLAN(t, families{v4: true}, 2)
	for _, p := range all {
		p.setSysctl(t, "ipv4/icmp_echo_ignore_all", "1")
		p.start(t, network.Config{Peers: feed})
	}
	eventually(t, "the tunnel is tried", func() error {
		if !hasLink(all[0], network.VXLANLink) {
			return errors.New("there is none")
		}
		return nil
	})
	speakThrough(t, all[0], all[1], "eth0")
}

// A worker has one address on record, and peers may prefer different families.
func TestPodsOfBothFamiliesSpeakWhateverAddressesTheirMachinesHave(t *testing.T) {
	_, all, feed := newLAN(t, families{true, true}, 2)
	peer, worker := all[0], all[1]
	peer.Addresses = []netip.Addr{peer.Addresses[1], peer.Addresses[0]}
	worker.Addresses = worker.Addresses[:1]
	setPeers(feed, all...)
	for _, p := range all {
		p.start(t, network.Config{Peers: feed})
	}
	for i := range peer.PodCIDRs {
		reaches(t, worker.pod, peer.pod, podAddrIn(peer.PodCIDRs[i]).String(), podAddrIn(worker.PodCIDRs[i]).String())
	}
}
