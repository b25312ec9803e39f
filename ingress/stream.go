package ingress

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"skein.dev/skein/api/datagram"
	"skein.dev/skein/api/duplex"
	"skein.dev/skein/ingress/route"
)

var errNoRoute = errors.New("no route is attached to the listener")

// relayStream joins a client with a pod of the listener's route for a host, until both have ended or ctx
// does, and closes the connection.
func (s *Server) relayStream(ctx context.Context, client net.Conn, l *route.Listener, host string) {
	defer client.Close()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer s.cfg.Admit(&relayed{client, end})()
	pod, err := s.backends.dialPod(ctx, end, l, host)
	if err != nil {
		s.log.DebugContext(ctx, "connection failed", "client", client.RemoteAddr(), "host", host, "err", err)
		return
	}
	context.AfterFunc(ctx, func() { _, _ = client.Close(), pod.Close() })
	duplex.Copy(client, pod)
}

// relayed is a client's connection whose Close ends the pod's, too: after the client's end of data
// nothing else would, while the pod says nothing.
type relayed struct {
	net.Conn

	end context.CancelCauseFunc
}

// Close implements net.Conn.
func (r *relayed) Close() error { r.end(net.ErrClosed); return nil }

// dialPod dials a pod of the listener's route for a host. end is called when its machine dies.
func (b *backends) dialPod(ctx context.Context, end context.CancelCauseFunc, l *route.Listener, host string) (net.Conn, error) {
	rule := l.Table.FindStream(host)
	if rule == nil || l.Closed {
		return nil, errNoRoute
	}
	c := &call{Rule: rule, backend: rule.ChooseBackend(nil, rand.IntN), end: end}
	network := "tcp"
	if l.Protocol == route.UDP {
		network = "udp"
	}
	var conn net.Conn
	err := b.tryEndpoints(ctx, c, network, nil, func(to *way, at endpoint) (err error) {
		if conn, err = to.dialer.DialContext(ctx, network, at.address); err != nil {
			return err // the caller looks at it
		}
		b.machines.noteCall(ctx, c, at.machine)
		return nil
	})
	if err != nil || l.Protocol != route.TLS || c.backend.TLS == nil {
		return conn, err
	}
	secure := tls.Client(conn, newBackendTLS(c.backend.TLS))
	limited, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if err := secure.HandshakeContext(limited); err != nil {
		return nil, errors.Join(fmt.Errorf("greet pod: %w", err), conn.Close())
	}
	return secure, nil
}

// flowTimeout ends a flow whose pod has said nothing for so long: it may be gone, and the client's
// next datagram goes to one that is there.
const flowTimeout = 30 * time.Second

// serveDatagrams passes on what clients send to conn, until that is closed.
func (s *Server) serveDatagrams(ctx context.Context, conn *net.UDPConn, sock *socket) {
	relay := datagram.Relay{
		Front: conn, Timeout: flowTimeout, RepliesOnly: true,
		Admit: func(flow net.Conn, _ netip.Addr) func() { return s.cfg.AdmitFlow(flow) },
		Dial: func(netip.AddrPort) (net.Conn, func(), error) {
			ctx, end := context.WithCancelCause(ctx)
			pod, err := s.backends.dialPod(ctx, end, sock.port.Load().Listeners[0], "")
			if err != nil {
				end(err)
				return nil, nil, err
			}
			context.AfterFunc(ctx, func() { _ = pod.Close() })
			return pod, func() { end(nil) }, nil
		},
	}
	relay.Run()
}
