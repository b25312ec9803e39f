package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/identity"
	"skein.dev/skein/link"
	"skein.dev/skein/network"
)

// addressPause is for how long addresses must have been others before the
// peer believes it: a renewed lease takes them away for a moment.
const addressPause = 10 * time.Second

// errAddresses ends the daemon, which the guard starts anew: nearly every part
// knows the machine's addresses, certificates included, and containers do not
// mind.
var errAddresses = errors.New("the machine has other addresses now")

// followAddresses ends with errAddresses when the machine has lost one of the
// addresses that this peer goes by. Addresses that were
// set by a flag only change with it.
func (n *node) followAddresses(ctx context.Context) error {
	if !n.foundAddresses {
		<-ctx.Done()
		return nil
	}
	var away moveDetector
	return followChanges(ctx, n.hearAddresses, func() (time.Duration, error) {
		machine, err := machineAddresses()
		if err != nil {
			return 0, nil //nolint:nilerr // it is looked at again
		}
		seeds := n.listSeedAddresses()
		now, err := findAddresses(seeds...)
		if err != nil {
			return 0, nil //nolint:nilerr // likewise
		}
		used := selectUsed(n.Addresses, n.ClusterCIDRs, seeds)
		again, gone := away.confirmMove(!slices.Equal(n.Addresses, now) && hasMoved(used, now, machine), time.Now())
		if gone {
			return 0, fmt.Errorf("%w: %v instead of %v", errAddresses, now, n.Addresses)
		}
		return again, nil
	})
}

// Without any news the addresses are looked at once in addressLook; news that
// have ended are asked for anew after hearPause.
const (
	addressLook = time.Minute
	hearPause   = time.Second
)

// followChanges looks whenever there are news, when look says so, and now and
// then, until ctx ends or look fails. hear returns the channel of news, which is
// closed when some were lost, or nil when there are none to be had.
func followChanges(ctx context.Context, hear func(context.Context) <-chan struct{}, look func() (again time.Duration, err error)) error {
	timer := time.NewTimer(0) // what changed before we listened
	defer timer.Stop()
	var news <-chan struct{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case _, ok := <-news:
			if !ok {
				news = nil
				timer.Reset(hearPause)
				continue
			}
		case <-timer.C:
			if news == nil {
				news = hear(ctx)
			}
		}
		again, err := look()
		if err != nil {
			return err
		}
		if again <= 0 {
			again = addressLook
		}
		timer.Reset(again)
	}
}

// hearAddresses tells of address changes until ctx ends or the kernel had more
// to say than was read in time, as when many pods start at once.
func (n *node) hearAddresses(ctx context.Context) <-chan struct{} {
	updates, done := make(chan netlink.AddrUpdate), make(chan struct{})
	err := netlink.AddrSubscribeWithOptions(updates, done, netlink.AddrSubscribeOptions{
		ErrorCallback: func(err error) { n.log.DebugContext(ctx, "netlink messages about addresses were lost", "err", err) },
	})
	if err != nil {
		n.log.DebugContext(ctx, "cannot subscribe to address changes, checking once a minute", "err", err)
		return nil
	}
	release := context.AfterFunc(ctx, func() { close(done) })
	news := make(chan struct{}, 1)
	go func() {
		defer close(news)
		for range updates {
			select {
			case news <- struct{}{}:
			default:
			}
		}
		if release() {
			close(done) // the socket is still open
		}
	}()
	return news
}

// moveDetector confirms that the machine has other addresses for good: since is when
// they were first found to differ, zero while they do not. Changes of pods' addresses
// meanwhile do not make it begin anew.
type moveDetector struct{ since time.Time }

// confirmMove takes whether the addresses differ now, and returns when to look again,
// or that the move is confirmed.
func (a *moveDetector) confirmMove(away bool, now time.Time) (again time.Duration, gone bool) {
	switch {
	case !away:
		a.since = time.Time{}
		return 0, false
	case a.since.IsZero():
		a.since = now
	}
	left := addressPause - now.Sub(a.since)
	return left, left <= 0
}

// hasMoved reports whether a peer with the addresses was must take those in now: when one of
// its addresses has left the machine and there are others to go by. A machine
// that gets one more stays where it is, and one that has none waits.
func hasMoved(was, now, machine []netip.Addr) bool {
	lost := slices.ContainsFunc(was, func(a netip.Addr) bool { return !slices.Contains(machine, a) })
	return lost && len(now) > 0 && !slices.Equal(was, now)
}

// selectUsed returns those of a peer's addresses that the cluster depends on: the first, by which it
// is dialed, and those of a family that the pods have or that other peers are dialed by. The IPv6
// address of a machine in an IPv4 cluster may change, as it does with a home's prefix.
func selectUsed(own []netip.Addr, pods []netip.Prefix, others []netip.Addr) (used []netip.Addr) {
	for i, a := range own {
		if i == 0 || findOfFamily(others, a).IsValid() || slices.ContainsFunc(pods, func(p netip.Prefix) bool { return p.Addr().Is4() == a.Is4() }) {
			used = append(used, a)
		}
	}
	return used
}

// broadcastAddresses returns the broadcast addresses of the subnets that this peer is in, and for
// IPv6 the link's all-nodes multicast address: peers that have moved are found there.
func (p *peer) broadcastAddresses() []net.Addr {
	devices, err := net.Interfaces()
	if err != nil {
		return nil
	}
	var out []net.Addr
	for _, l := range devices {
		all, err := l.Addrs()
		if err != nil {
			continue // it has gone
		}
		for _, a := range all {
			at, err := netip.ParsePrefix(a.String())
			if err != nil || !slices.Contains(p.Addresses, at.Addr()) {
				continue
			}
			if to, ok := broadcastOf(at, l.Name); ok {
				out = append(out, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, uint16(p.Port))))
			}
		}
	}
	return out
}

// broadcastOf returns the broadcast address of the subnet of at, which is on the
// interface link. A machine alone in its subnet has none.
func broadcastOf(at netip.Prefix, link string) (netip.Addr, bool) {
	if at.Addr().Is6() {
		return netip.IPv6LinkLocalAllNodes().WithZone(link), true
	}
	if at.Bits() > 30 {
		return netip.Addr{}, false
	}
	last := at.Addr().As4()
	for bit := at.Bits(); bit < 32; bit++ {
		last[bit/8] |= 1 << (7 - bit%8)
	}
	return netip.AddrFrom4(last), true
}

// unusedAddresses are addresses that no machine has (RFC 5737, RFC 3849): the way
// to them is the default route.
func unusedAddresses() []netip.Addr {
	return []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}
}

// findAddresses returns the addresses by which others reach this machine, one
// of each family: those that it speaks from on the way to toward, or else on its
// default route. The family of the first of toward comes first.
func findAddresses(toward ...netip.Addr) ([]netip.Addr, error) {
	all, err := machineAddresses()
	if err != nil {
		return nil, err
	}
	var sources []netip.Addr
	for _, to := range toward { // the peers must know the machine by the address that it really sends from
		if a, ok := sourceTo(to); ok {
			sources = append(sources, a)
		}
	}
	for _, to := range unusedAddresses() {
		if a, ok := findSource(&net.Dialer{Control: preferStableAddress}, to); ok {
			sources = append(sources, a)
		}
	}
	if addrs := chooseAddresses(sources, all); len(addrs) > 0 {
		return addrs, nil
	}
	return nil, errors.New("this machine has no address but loopback: name one with --address")
}

// listSeedAddresses returns the addresses at which the other peers were last dialed.
func (n *node) listSeedAddresses() []netip.Addr {
	n.recordMu.Lock()
	seeds := n.record.Seeds
	n.recordMu.Unlock()
	return seedAddresses(seeds)
}

// seedAddresses returns the last known addresses of the other peers.
func seedAddresses(seeds []identity.PeerAddress) []netip.Addr {
	var out []netip.Addr
	for _, s := range seedMembers(seeds) {
		out = append(out, s.Addresses...)
	}
	return out
}

// sourceTo is the address from which this machine speaks to another. Nothing
// is sent to find it out.
func sourceTo(to netip.Addr) (netip.Addr, bool) { return findSource(&net.Dialer{}, to) }

// preferStableAddress makes a socket avoid temporary IPv6 addresses (RFC 8981), which expire within days.
func preferStableAddress(_, _ string, c syscall.RawConn) error {
	const preferPublic = 2 // IPV6_PREFER_SRC_PUBLIC
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES, preferPublic) // an IPv4 socket refuses it
	})
}

func findSource(d *net.Dialer, to netip.Addr) (netip.Addr, bool) {
	conn, err := d.Dial("udp", netip.AddrPortFrom(to, link.DefaultPort).String()) // it sends nothing and does not wait
	if err != nil {
		return netip.Addr{}, false // there is no way
	}
	defer func() { _ = conn.Close() }()
	at, ok := conn.LocalAddr().(*net.UDPAddr)
	return at.AddrPort().Addr().Unmap(), ok
}

// chooseAddresses takes the first address of each family among the sources of
// routes, or where no route leads out, among all of the machine's, IPv4 first.
func chooseAddresses(sources, machine []netip.Addr) []netip.Addr {
	var out []netip.Addr
	take := func(from []netip.Addr, v4 bool) {
		for _, a := range from {
			has := slices.ContainsFunc(out, func(b netip.Addr) bool { return a.Is4() == b.Is4() })
			if a.Is4() == v4 && a.IsGlobalUnicast() && slices.Contains(machine, a) && !has {
				out = append(out, a)
			}
		}
	}
	for _, s := range sources {
		take([]netip.Addr{s}, s.Is4())
	}
	take(machine, true)
	take(machine, false)
	return out
}

// machineAddresses are all addresses of the machine but those that this
// program puts there itself.
func machineAddresses() ([]netip.Addr, error) {
	links, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	var out []netip.Addr
	for _, l := range links {
		if l.Name == network.LocalLink || l.Name == network.VXLANLink || l.Name == network.WireGuardLink {
			continue
		}
		all, err := l.Addrs()
		if err != nil {
			continue // it has gone
		}
		for _, a := range all {
			if x, err := netip.ParsePrefix(a.String()); err == nil {
				out = append(out, x.Addr())
			}
		}
	}
	return out, nil
}
