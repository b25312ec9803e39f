package podprobe

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/ns"
)

// target is something to ask, and says what counts as its answer.
type target struct {
	at netip.AddrPort
	// datagram is sent by UDP, and any reply counts. If it is nil a TCP handshake counts.
	datagram []byte
	// wantsRefusal has an ICMP error count too, unless this machine has sent it.
	wantsRefusal bool
}

// attempts are sockets that wait for answers. They are polled directly, not through package net:
// an answer that the kernel has received counts however late this process gets to look.
type attempts struct {
	fds      []int
	targets  []target
	waiting  []unix.PollFd // parallel to fds; Fd is -1 once the attempt has ended
	answered int
}

// sendProbes sends to each target from the network namespace at a path; empty means the machine's.
// A packet that cannot be sent is no error, but an attempt that is never answered.
func (a *attempts) sendProbes(netns string, targets []target) error {
	return ns.Do(netns, func() error {
		for _, t := range targets {
			fd, err := t.openSocket()
			if err != nil {
				return err
			}
			poll := unix.PollFd{Fd: int32(fd), Events: unix.POLLOUT}
			err = unix.Connect(fd, makeSockaddr(t.at))
			if err == nil && t.datagram != nil {
				poll.Events = unix.POLLIN
				_, err = unix.Write(fd, t.datagram)
			}
			if err != nil && !errors.Is(err, unix.EINPROGRESS) {
				poll.Fd = -1
			}
			a.fds, a.targets, a.waiting = append(a.fds, fd), append(a.targets, t), append(a.waiting, poll)
		}
		return nil
	})
}

func (t target) openSocket() (int, error) {
	kind := unix.SOCK_STREAM
	if t.datagram != nil {
		kind = unix.SOCK_DGRAM
	}
	fd, err := unix.Socket(cni.FamilyOf(t.at.Addr()), kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("open socket: %w", err)
	}
	switch {
	case t.datagram == nil:
		// The pod is gone before an orderly close could end, and the other side would wait for it.
		err = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	case t.wantsRefusal && t.at.Addr().Is4():
		err = unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_RECVERR, 1)
	case t.wantsRefusal:
		err = unix.SetsockoptInt(fd, unix.SOL_IPV6, unix.IPV6_RECVERR, 1)
	}
	if err != nil {
		return 0, errors.Join(fmt.Errorf("set socket option: %w", err), unix.Close(fd))
	}
	return fd, nil
}

// awaitAnswers reports whether so many attempts have been answered within the time.
func (a *attempts) awaitAnswers(ctx context.Context, want int, within time.Duration) bool {
	const slice = 50 * time.Millisecond // between two looks at ctx
	for deadline := time.Now().Add(within); ctx.Err() == nil; {
		left := max(time.Until(deadline), 0)
		if _, err := unix.Poll(a.waiting, int((min(left, slice) + time.Millisecond - 1).Milliseconds())); err == nil {
			a.collectAnswers()
		}
		if a.answered >= want || left == 0 {
			break
		}
	}
	return a.answered >= want
}

// collectAnswers ends the attempts for which a poll has news, and counts the answers among them.
func (a *attempts) collectAnswers() {
	for i := range a.waiting {
		poll := &a.waiting[i]
		if poll.Revents == 0 {
			continue
		}
		if poll.Revents&unix.POLLERR == 0 && poll.Revents&poll.Events != 0 || a.targets[i].wantsRefusal && wasRefusedElsewhere(a.fds[i]) {
			a.answered++
		}
		poll.Fd = -1
	}
}

func (a *attempts) close() {
	for _, fd := range a.fds {
		_ = unix.Close(fd) // nothing is left to be sent
	}
}

// wasRefusedElsewhere reports whether a socket has received an ICMP error from another machine.
func wasRefusedElsewhere(fd int) bool {
	control := make([]byte, 256)
	_, n, _, _, err := unix.Recvmsg(fd, make([]byte, 1), control, unix.MSG_ERRQUEUE)
	if err != nil {
		return false
	}
	messages, err := unix.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) == 0 {
		return false
	}
	// The message is a struct sock_extended_err, followed by the socket address of the sender.
	const origin, size = 4, 16
	var from netip.Addr
	switch data := messages[0].Data; {
	case len(data) >= size+unix.SizeofSockaddrInet4 && data[origin] == unix.SO_EE_ORIGIN_ICMP:
		from = netip.AddrFrom4([4]byte(data[size+4:]))
	case len(data) >= size+unix.SizeofSockaddrInet6 && data[origin] == unix.SO_EE_ORIGIN_ICMP6:
		from = netip.AddrFrom16([16]byte(data[size+8:]))
	}
	return from.IsGlobalUnicast() && !isOwnAddress(from)
}

// isOwnAddress reports whether the machine takes an address for its own, or for a broadcast.
func isOwnAddress(a netip.Addr) bool {
	routes, err := netlink.RouteGet(a.AsSlice())
	return err == nil && len(routes) > 0 && (routes[0].Type == unix.RTN_LOCAL || routes[0].Type == unix.RTN_BROADCAST)
}

func makeSockaddr(at netip.AddrPort) unix.Sockaddr {
	if at.Addr().Is4() {
		return &unix.SockaddrInet4{Addr: at.Addr().As4(), Port: int(at.Port())}
	}
	return &unix.SockaddrInet6{Addr: at.Addr().As16(), Port: int(at.Port())}
}
