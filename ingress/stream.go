package ingress

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"skein.dev/skein/api/duplex"
	"skein.dev/skein/api/sleep"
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

const (
	// maxFlows bounds the clients of all UDP ports. One more ends the flow that has been silent longest.
	maxFlows = 2048
	// flowTimeout ends a flow whose pod has said nothing for so long: it may be gone, and the client's
	// next datagram goes to one that is there.
	flowTimeout = 30 * time.Second
	maxDatagram = 1<<16 - 1
)

// flowKey names the datagrams of one client to one socket.
type flowKey struct {
	socket net.PacketConn
	client string
}

// flow leads them to one pod.
type flow struct {
	pod  net.Conn
	end  context.CancelCauseFunc
	done <-chan struct{}
}

// serveDatagrams passes on what clients send to conn, until that is closed.
func (s *Server) serveDatagrams(ctx context.Context, conn net.PacketConn, sock *socket) {
	buf := make([]byte, maxDatagram)
	for {
		n, client, err := conn.ReadFrom(buf)
		if err != nil {
			if errors.Is(err, net.ErrClosed) || sleep.For(ctx, acceptAgain) != nil {
				return
			}
			continue
		}
		if f := s.findFlow(ctx, conn, client, sock); f != nil {
			if _, err := f.pod.Write(buf[:n]); err != nil {
				f.end(err)
			}
		}
	}
}

// findFlow returns the flow of a client, which it begins if there is none; nil: no pod takes it.
func (s *Server) findFlow(ctx context.Context, conn net.PacketConn, client net.Addr, sock *socket) *flow {
	key := flowKey{conn, client.String()}
	if known, ok := s.flows.Get(key); ok {
		f := known.(*flow) // nothing else is in it
		select {
		case <-f.done:
		default:
			return f
		}
	}
	ctx, end := context.WithCancelCause(ctx)
	pod, err := s.backends.dialPod(ctx, end, sock.port.Load().Listeners[0], "")
	if err != nil {
		end(err)
		return nil
	}
	context.AfterFunc(ctx, func() { _ = pod.Close() })
	f := &flow{pod: pod, end: end, done: ctx.Done()}
	s.flows.Add(key, f)
	s.running.Go(func() { end(returnAnswers(pod, conn, client)) })
	return f
}

// returnAnswers passes on what a pod sends, until that fails.
func returnAnswers(pod net.Conn, to net.PacketConn, client net.Addr) error {
	buf := make([]byte, maxDatagram)
	for {
		_ = pod.SetReadDeadline(time.Now().Add(flowTimeout)) // if it is closed, Read tells
		n, err := pod.Read(buf)
		if err == nil {
			_, err = to.WriteTo(buf[:n], client)
		}
		if err != nil {
			return fmt.Errorf("return answer: %w", err)
		}
	}
}
