package ipvs_test

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/lb/lbtest"
	"skein.dev/skein/network/ns"
	"skein.dev/skein/network/nstest"
)

// tapNetlink returns a function that counts the netlink messages that the kernel has got in the
// namespace since its last call. An interface of the kind nlmon shows them all.
func tapNetlink(t *testing.T, n *nstest.NS) func() int {
	t.Helper()
	var fd int
	err := ns.Do(n.Path, func() (err error) {
		tap := &netlink.GenericLink{LinkAttrs: netlink.LinkAttrs{Name: "tap", Flags: net.FlagUp}, LinkType: "nlmon"}
		if err := netlink.LinkAdd(tap); err != nil {
			return err
		}
		all := binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(all))
		return err
	})
	if errors.Is(err, unix.EOPNOTSUPP) {
		t.Skip("no nlmon here; `make test-vm` runs this test on a kernel that has it")
	} else if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	return func() (count int) {
		for buf := make([]byte, 1<<16); ; {
			size, _, err := unix.Recvfrom(fd, buf, 0)
			if errors.Is(err, unix.EAGAIN) {
				return count
			} else if err != nil {
				t.Fatal(err)
			}
			messages, err := syscall.ParseNetlinkMessage(buf[:size])
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range messages {
				count += int(m.Header.Flags & unix.NLM_F_REQUEST)
			}
		}
	}
}

func TestOneEndpointCostsFourMessagesAmongAnyNumber(t *testing.T) {
	for _, size := range []int{2, 600} { // of services, and of the backends of the one that changes
		host := nstest.New(t)
		b := adapter(t).Open(t, lbtest.Settings{NetNS: host.Path})
		var all []lb.Service
		var backends []netip.AddrPort
		for i := range size {
			at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 244, byte(i >> 8), byte(i)}), 8080)
			backends = append(backends, at)
			all = append(all, lb.Service{Front: lb.Front{Addr: netip.AddrFrom4([4]byte{10, 96, byte(i >> 8), byte(i)}), Protocol: lb.TCP, Port: 80}, Backends: backends[i:]})
		}
		all[0].Backends = backends
		if err := b.Apply(t.Context(), lb.Change{Set: all}); err != nil {
			t.Fatal(err)
		}
		count := tapNetlink(t, host)
		for _, step := range []struct {
			name     string
			backends []netip.AddrPort
		}{{"goes", backends[1:]}, {"comes", backends}} {
			all[0].Backends = step.backends
			if err := b.Apply(t.Context(), lb.Change{Set: all[:1]}); err != nil {
				t.Fatal(err)
			}
			// One for IPVS. The address for hairpins is one for nftables, between the two of its transaction.
			if got := count(); got != 4 {
				t.Errorf("the first of %d endpoints %s by %d messages, want 4", size, step.name, got)
			}
		}
	}
}
