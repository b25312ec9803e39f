package dataplane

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
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

var errNoRoute = errors.New("no route is attached to the listener")

// stream says where a connection, or a client of UDP, wants to go.
type stream struct {
	listener *route.Listener
	targets  targets
	host     string // empty: it names none
}

// relayStream joins a client with a pod, until both have ended or ctx
// does, and closes the connection.
func (s *server) relayStream(ctx context.Context, client net.Conn, to stream) {
	defer client.Close()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer s.cfg.Admit(&relayed{client, end})()
	pod, err := s.backends.dialPod(ctx, end, to)
	if err != nil {
		s.log.DebugContext(ctx, "connection failed", "client", client.RemoteAddr(), "host", to.host, "err", err)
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

// dialPod dials a pod of the listener's route. end ends ctx, and is called when the pod's machine dies.
func (b *backends) dialPod(ctx context.Context, end context.CancelCauseFunc, s stream) (net.Conn, error) {
	l := s.listener
	rule := l.Table.FindStream(s.host)
	if rule == nil || l.Closed {
		return nil, errNoRoute
	}
	c := &call{Rule: rule, backend: rule.ChooseBackend(nil, rand.IntN), targets: s.targets, udp: l.Protocol == route.UDP, end: end}
	context.AfterFunc(ctx, c.countLoad())
	var conn net.Conn
	err := b.tryEndpoints(ctx, c, nil, func(to *way, at feed.Endpoint) (err error) {
		if conn, err = to.dial(ctx, l.Protocol.Network(), at.Address); err != nil {
			return err // the caller looks at it
		}
		b.machines.noteCall(ctx, c, at.Machine)
		return nil
	})
	if err != nil || l.Protocol != route.TLS || c.backend.TLS == nil {
		return conn, err
	}
	secure := tls.Client(conn, newBackendTLS(c.backend.TLS))
	limited, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if err := secure.HandshakeContext(limited); err != nil {
		return nil, errors.Join(fmt.Errorf("TLS handshake with pod: %w", err), conn.Close())
	}
	return secure, nil
}

// flowTimeout ends a flow whose pod has said nothing for so long: it may be gone, and the client's
// next datagram goes to one that is there.
const flowTimeout = 30 * time.Second

// serveDatagrams passes on what clients send to conn, until that is closed.
func (s *server) serveDatagrams(ctx context.Context, conn *net.UDPConn, sock *socket) {
	relay := datagram.Relay{
		Front: conn, Timeout: flowTimeout, RepliesOnly: true,
		Admit: func(flow net.Conn, _ netip.Addr) func() { return s.cfg.AdmitFlow(flow) },
		Dial: func(netip.AddrPort) (net.Conn, func(), error) {
			ctx, end := context.WithCancelCause(ctx)
			port := sock.port.Load()
			pod, err := s.backends.dialPod(ctx, end, stream{port.Listeners[0], port.targets, ""})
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
