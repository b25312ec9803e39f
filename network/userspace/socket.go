package userspace

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/datagram"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/ns"
)

const (
	// dialTimeout is how long a backend may take to accept a connection.
	dialTimeout = 15 * time.Second
	// flowTimeout is for how long a client keeps its backend without a datagram in either direction.
	// It is that of the kernel's connection tracking.
	flowTimeout = 2 * time.Minute
)

// socket takes the connections to one address and port.
type socket struct {
	*Forwarder
	at      lb.Front
	annexed bool // it is in the annex, not on the machine
	service atomic.Pointer[service]

	// The Forwarder's lock guards these.
	conn  listener        // nil while connections are to be refused, which the kernel does
	flows *datagram.Relay // of UDP
}

// listener is a *net.TCPListener or a *net.UDPConn.
type listener interface {
	io.Closer
	syscall.Conn
}

// serveLocked has the socket, in the namespace at the path, serve the service as it is now.
func (s *socket) serveLocked(ctx context.Context, netns string, svc *service) error {
	s.service.Store(svc)
	spec := svc.current()
	if len(spec.Backends) == 0 && len(spec.Inside) == 0 && !spec.Drop {
		s.close()
		return nil
	}
	filter, err := s.compileFilter(spec)
	if err != nil {
		return err
	}
	if s.conn == nil {
		return ns.Do(netns, func() error { return s.listenLocked(ctx, filter) })
	}
	raw, err := s.conn.SyscallConn()
	if err != nil {
		return fmt.Errorf("change socket: %w", err)
	}
	return attachFilter(raw, filter)
}

func (s *socket) listenLocked(ctx context.Context, filter []unix.SockFilter) error {
	lc := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		// A new IPv6 address cannot be bound otherwise until it is known to be unique.
		return errors.Join(setOption(raw, unix.SOL_IP, unix.IP_FREEBIND, 1), attachFilter(raw, filter))
	}}
	address := netip.AddrPortFrom(s.at.Addr, s.at.Port).String()
	if s.at.Protocol == lb.TCP {
		l, err := lc.Listen(ctx, "tcp", address)
		tcp, ok := l.(*net.TCPListener)
		if !ok {
			return err // it names the address
		}
		s.conn = tcp
		s.spawn(func(ctx context.Context) { s.acceptConnections(ctx, tcp) })
	} else {
		c, err := lc.ListenPacket(ctx, "udp", address)
		udp, ok := c.(*net.UDPConn)
		if !ok {
			return err
		}
		s.conn = udp
		s.relayLocked(udp)
	}
	if !s.annexed {
		s.onMachine.Store(s.at, nil)
	}
	return nil
}

// relayLocked has the datagrams that come to front forwarded until it is closed.
func (s *socket) relayLocked(front *net.UDPConn) {
	relay := &datagram.Relay{
		Front: front, Timeout: flowTimeout,
		Admit: func(flow net.Conn, client netip.Addr) func() { return s.cfg.AdmitFlow(flow, s.isInside(client)) },
	}
	s.flows = relay
	s.spawn(func(ctx context.Context) {
		relay.Dial = func(client netip.AddrPort) (net.Conn, func(), error) {
			c, err := s.dialBackend(ctx, client.Addr())
			return c, func() {}, err
		}
		relay.Run()
	})
}

// close stops listening. TCP connections go on.
func (s *socket) close() {
	if s.conn != nil {
		_ = s.conn.Close() // nothing waits to be written
		s.onMachine.Delete(s.at)
	}
	s.conn, s.flows = nil, nil
}

var errNoBackend = errors.New("the service has no backend")

// dialBackend connects a client's backend, from the machine.
func (s *socket) dialBackend(ctx context.Context, client netip.Addr) (c net.Conn, err error) {
	backend, ok := s.service.Load().chooseBackend(client, s.isInside(client), time.Now())
	// A socket of ours as the backend would make connections without end.
	if _, loops := s.onMachine.Load(lb.Front{Addr: backend.Addr(), Protocol: s.at.Protocol, Port: backend.Port()}); !ok || loops {
		return nil, errNoBackend
	}
	d := net.Dialer{Timeout: dialTimeout, Control: func(_, _ string, raw syscall.RawConn) error {
		return setOption(raw, unix.SOL_SOCKET, unix.SO_MARK, bypassMark)
	}}
	err = ns.Do(s.cfg.NetNS, func() (err error) {
		c, err = d.DialContext(ctx, strings.ToLower(s.at.Protocol.String()), backend.String())
		return err
	})
	return c, err
}

func setOption(raw syscall.RawConn, level, name, value int) (err error) {
	closed := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), level, name, value) })
	return errors.Join(closed, err)
}
