package guard

import (
	"errors"
	"fmt"
	"net"
	"os"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/api/osthread"
	"skein.dev/skein/internal/host/steer"
)

// listenAsResolver opens port 53 as dnsmasq does: on all addresses, with SO_REUSEADDR.
func listenAsResolver(family int) (sockets, error) {
	var open sockets
	for _, kind := range []int{unix.SOCK_DGRAM, unix.SOCK_STREAM} {
		fd, err := unix.Socket(family, kind|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return open, err
		}
		open = append(open, fd)
		var all unix.Sockaddr = &unix.SockaddrInet4{Port: 53}
		if family == unix.AF_INET6 {
			all = &unix.SockaddrInet6{Port: 53}
		}
		err = errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1), unix.Bind(fd, all))
		if err == nil && kind == unix.SOCK_STREAM {
			err = unix.Listen(fd, 8)
		}
		if err != nil {
			return open, fmt.Errorf("the resolver cannot listen: %w", err)
		}
	}
	return open, nil
}

// expectArrival fails unless a query to the address makes one of the sockets readable.
func expectArrival(t *testing.T, network, address string, at ...int) {
	t.Helper()
	conn, err := (&net.Dialer{Timeout: time.Minute}).DialContext(t.Context(), network, net.JoinHostPort(address, "53"))
	if err != nil {
		t.Errorf("query to %s: %v", address, err)
		return
	}
	defer conn.Close()
	_, err = conn.Write([]byte("?"))
	var polled []unix.PollFd
	for _, fd := range at {
		polled = append(polled, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	}
	ready, pollErr := unix.Poll(polled, 10_000)
	for errors.Is(pollErr, unix.EINTR) {
		ready, pollErr = unix.Poll(polled, 10_000)
	}
	if err != nil || ready != 1 {
		t.Errorf("a %s query to %s did not reach its server: %v", network, address, errors.Join(err, pollErr))
	}
}

// enterEmptyMachine gives the thread namespaces of its own, with the addresses on the loopback.
func enterEmptyMachine(addresses ...string) error {
	if err := unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWNS | unix.CLONE_NEWNET); err != nil {
		return err
	}
	lo := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}}
	err := errors.Join(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""), netlink.LinkSetUp(lo))
	for _, a := range addresses {
		err = errors.Join(err, netlink.AddrAdd(lo, &netlink.Addr{IPNet: netlink.NewIPNet(net.ParseIP(a)), Flags: unix.IFA_F_NODAD}))
	}
	return err
}

func TestTheClusterDNSSharesPort53WithAResolver(t *testing.T) {
	if os.Geteuid() != 0 || !steer.Available() {
		t.Skip("needs root, and a kernel with BPF socket lookup")
	}
	for name, row := range map[string]struct {
		family           int
		cluster, machine string
		resolverFirst    bool
	}{
		"resolver first":       {unix.AF_INET, "10.96.0.10", "10.96.0.11", true},
		"resolver later":       {unix.AF_INET, "10.96.0.10", "10.96.0.11", false},
		"resolver first, IPv6": {unix.AF_INET6, "fd00::a", "fd00::b", true},
		"resolver later, IPv6": {unix.AF_INET6, "fd00::a", "fd00::b", false},
	} {
		t.Run(name, func(t *testing.T) {
			dir, at := t.TempDir(), net.JoinHostPort(row.cluster, "53")
			var resolver, ours sockets
			defer func() { resolver.closeAll(); ours.closeAll() }()
			err := osthread.Do(func() error {
				err := enterEmptyMachine(row.cluster, row.machine)
				if err == nil && row.resolverFirst {
					resolver, err = listenAsResolver(row.family)
				}
				if err == nil {
					ours, err = openSockets(t.Context(), dir, []Socket{{"udp", at, true}, {"udp", at, true}, {"tcp", at, true}})
				}
				if err == nil && !row.resolverFirst {
					resolver, err = listenAsResolver(row.family)
				}
				if err != nil {
					return err
				}
				// TCP first: it tries again until the kernel has made a new IPv6 address usable.
				expectArrival(t, "tcp", row.cluster, ours[2])
				expectArrival(t, "tcp", row.machine, resolver[1])
				expectArrival(t, "udp", row.cluster, ours[0], ours[1])
				expectArrival(t, "udp", row.machine, resolver[0])
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}
