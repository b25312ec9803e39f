package network_test

import (
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"skein.dev/skein/network"
	"skein.dev/skein/network/nstest"
)

func setMTU(t *testing.T, in *nstest.NS, link string, mtu int) {
	t.Helper()
	in.Do(t, func() error {
		l, err := netlink.LinkByName(link)
		if err != nil {
			return err
		}
		return netlink.LinkSetMTU(l, mtu)
	})
}

// sendsDatagram waits until a datagram of that size gets from one pod to the other, in each
// family. Unlike with TCP, the two do not agree on a size.
func sendsDatagram(t *testing.T, from, to *peer, size int) {
	t.Helper()
	for _, r := range to.PodCIDRs {
		at := net.UDPAddrFromAddrPort(netip.AddrPortFrom(podAddrIn(r), 7000))
		var in, out *net.UDPConn
		to.pod.Do(t, func() (err error) { in, err = net.ListenUDP("udp", at); return err })
		from.pod.Do(t, func() (err error) { out, err = net.DialUDP("udp", nil, at); return err })
		eventually(t, fmt.Sprintf("%d bytes to %s", size, at), func() error {
			if _, err := out.Write(make([]byte, size)); err != nil {
				return err
			}
			_ = in.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
			n, err := in.Read(make([]byte, size+1))
			if err == nil && n != size {
				err = fmt.Errorf("%d have come", n)
			}
			return err
		})
		in.Close()
		out.Close()
	}
}

func TestPodsGetTheMTUThatTheLinkAndTheTunnelLeave(t *testing.T) {
	for _, c := range []struct {
		families
		overlay    network.Overlay
		link, want int
		later      int // when the link has 4000
	}{
		{families{v4: true}, network.OverlayAuto, 1400, 1350, 3950},
		{families{v4: true}, network.OverlayNever, 9000, 9000, 4000},
		{families{v6: true}, network.OverlayAuto, 1500, 1430, 3930},
		{families{true, true}, network.OverlayAlways, 1280, 1280, 3950}, // with less there is no IPv6
	} {
		_, all, _ := newLAN(t, c.families, 1)
		p, conf := all[0], all[0].newCNIConfig(t)
		setMTU(t, p.NS, "eth0", c.link)
		var reported atomic.Int64
		p.start(t, network.Config{ // as at a start: no peer is known yet
			Peers: &network.Feed{}, Addresses: p.Addresses, ClusterCIDRs: p.PodCIDRs, Overlay: c.overlay, CNI: conf,
			ReportMTU: func(mtu int) { reported.Store(int64(mtu)) },
		})
		podsGetMTU(t, conf, c.want)
		setMTU(t, p.NS, "eth0", 4000)
		podsGetMTU(t, conf, c.later)
		if got := reported.Load(); got != 4000 {
			t.Errorf("%+v: the others are told %d, want 4000", c, got)
		}
	}
}

// speakOverLinksThatDiffer has a machine with jumbo frames and one without on one switch.
func speakOverLinksThatDiffer(t *testing.T, f families, start func(*network.Feed, ...*peer)) {
	t.Helper()
	fabric, all, feed := newLAN(t, f, 2)
	wide, narrow := all[0], all[1]
	wide.MTU, narrow.MTU = 9000, 1500
	for _, p := range all {
		setMTU(t, p.NS, "eth0", p.MTU)
		setMTU(t, fabric, "to-"+string(p.Name), p.MTU)
		setMTU(t, p.NS, "skp0", p.MTU-80)
		setMTU(t, p.pod, "eth0", p.MTU-80)
	}
	setPeers(feed, all...)
	start(feed, all...)
	sendsDatagram(t, wide, narrow, 5000)
	sendsDatagram(t, narrow, wide, 5000)
}

func TestLargePacketsReachAPeerWhoseLinkIsNarrower(t *testing.T) {
	eachFamily(t, func(t *testing.T, f families) {
		t.Helper()
		for _, overlay := range []network.Overlay{network.OverlayAuto, network.OverlayAlways} {
			speakOverLinksThatDiffer(t, f, func(feed *network.Feed, all ...*peer) {
				for _, p := range all {
					p.start(t, network.Config{Peers: feed, Overlay: overlay})
				}
			})
		}
	})
}
