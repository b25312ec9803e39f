package hostaddr

import (
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/identity"
	"skein.dev/skein/network/nstest"
)

// A virtual machine whose first card leads out by NAT has there the address
// that all its like have.
func TestAPeerGoesByTheAddressOnTheWayToTheOthers(t *testing.T) {
	one, gate, near := nstest.New(t), nstest.New(t), nstest.New(t)
	one.Join(t, "a0", "10.0.2.15/24", gate, "b0", "10.0.2.2/24") // the first card
	one.Join(t, "a1", "198.18.7.2/24", near, "b1", "198.18.7.1/24")
	check := func(when string, want string, toward ...netip.Addr) {
		t.Helper()
		one.Do(t, func() error {
			got, err := Find(toward...)
			if err != nil || !slices.Equal(got, []netip.Addr{netip.MustParseAddr(want)}) {
				t.Errorf("%s: got %v, %v; want %s", when, got, err, want)
			}
			return nil
		})
	}
	check("without a default route", "10.0.2.15")
	check("to a peer", "198.18.7.2", netip.MustParseAddr("198.18.7.1"))
	one.Route(t, "default", "198.18.7.1")
	check("with a default route through the second card", "198.18.7.2")
	check("to itself through a tunnel", "198.18.7.2", netip.MustParseAddr("127.0.0.1"))
}

func TestAJoinOverAnotherNetworkThanTheClustersIsRefused(t *testing.T) {
	joiner, peer := nstest.New(t), nstest.New(t)
	joiner.Join(t, "public", "198.18.7.2/24", peer, "public", "198.18.7.1/24")
	joiner.Join(t, "private", "10.0.0.2/24", peer, "private", "10.0.0.1/24")
	check := func(goesBy string) (err error) {
		joiner.Do(t, func() error {
			err = CheckSameNetwork(netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2"), []identity.PeerAddress{{Name: "first", Address: goesBy}})
			return nil
		})
		return err
	}
	if err := check("198.18.7.1:6443"); err == nil || !strings.Contains(strings.Join(hint.Of(err), ""), "--address 198.18.7.2") {
		t.Errorf("the peer goes by its public address: got %v, want a refusal that names --address", err)
	}
	for _, at := range []string{"10.0.0.1:6443", "10.0.0.9:6443"} { // the second was dialed by the API's virtual address
		if err := check(at); err != nil {
			t.Errorf("the peer goes by %s: %v", at, err)
		}
	}
}

func TestATemporaryIPv6AddressIsNotChosen(t *testing.T) {
	one, router := nstest.New(t), nstest.New(t)
	one.Join(t, "eth0", "198.18.7.2/24", router, "eth0", "fd00:7::1/64")
	one.Do(t, func() error {
		if err := os.WriteFile("/proc/sys/net/ipv6/conf/eth0/use_tempaddr", []byte("2"), 0o600); err != nil {
			return err
		}
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		a, _ := netlink.ParseAddr("fd00:7::2/64")
		a.Flags = unix.IFA_F_MANAGETEMPADDR | unix.IFA_F_NODAD
		return netlink.AddrAdd(l, a)
	})
	one.Route(t, "::/0", "fd00:7::1")
	one.Do(t, func() error {
		stable := netip.MustParseAddr("fd00:7::2")
		for from := stable; from == stable; from, _ = SourceTo(unusedAddresses()[1]) { // the kernel tries a new address out first
			if err := sleep.For(t.Context(), 10*time.Millisecond); err != nil {
				return err
			}
		}
		if got, err := Find(netip.MustParseAddr("198.18.7.1")); err != nil || !slices.Contains(got, stable) {
			t.Errorf("got %v, %v; want %s among them", got, err, stable)
		}
		return nil
	})
}

func TestOnlyAddressesOfFamiliesInUseAreFollowed(t *testing.T) {
	v4, v6 := netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("2001:db8::2")
	pods4, pods6 := netip.MustParsePrefix("10.244.0.0/16"), netip.MustParsePrefix("fd00::/56")
	for name, c := range map[string]struct {
		own    []netip.Addr
		pods   []netip.Prefix
		others []netip.Addr
		want   int
	}{
		"an IPv4 cluster":            {[]netip.Addr{v4, v6}, []netip.Prefix{pods4}, []netip.Addr{v4.Next()}, 1},
		"pods of both families":      {[]netip.Addr{v4, v6}, []netip.Prefix{pods4, pods6}, nil, 2},
		"a peer is dialed by IPv6":   {[]netip.Addr{v4, v6}, []netip.Prefix{pods4}, []netip.Addr{v6.Next()}, 2},
		"this one is dialed by IPv6": {[]netip.Addr{v6, v4}, []netip.Prefix{pods4}, nil, 2},
	} {
		if got := selectUsed(c.own, c.pods, c.others); !slices.Equal(got, c.own[:c.want]) {
			t.Errorf("%s: got %v, want %v", name, got, c.own[:c.want])
		}
	}
}
