package dataplane

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"

	"skein.dev/skein/api/duplex"
	"skein.dev/skein/ingress/route"
)

var (
	errNoListener  = errors.New("no listener serves that host")
	errPassthrough = errors.New("the handshake is passed through to a pod")
)

// greeting is a client's connection during the TLS handshake. It keeps what the client has sent until
// the listener is known: a pod that ends TLS itself must get all of it.
type greeting struct {
	net.Conn

	port     *servedPort
	listener *route.Listener // nil: not known yet
	host     string          // as the client names it
	kept     []byte
	mute     bool // Write drops the alert with which our own handshake ends
	replays  bool // Read returns what is kept first
	asked    bool // for a certificate, by Ingresses
	verified atomic.Pointer[verification]
}

// Read implements net.Conn.
func (g *greeting) Read(p []byte) (int, error) {
	if g.replays && len(g.kept) > 0 {
		n := copy(p, g.kept)
		g.kept = g.kept[n:]
		return n, nil
	}
	n, err := g.Conn.Read(p)
	if g.listener == nil {
		g.kept = append(g.kept, p[:n]...) // package tls bounds a greeting
	}
	return n, err // callers look for the end of data
}

// Write implements net.Conn.
func (g *greeting) Write(p []byte) (int, error) {
	if g.mute {
		return len(p), nil
	}
	return g.Conn.Write(p) // likewise
}

// CloseWrite passes on the end of data.
func (g *greeting) CloseWrite() error { return duplex.CloseWrite(g.Conn) }

// serveTLS gives a connection to the listener whose host the client names.
func (s *server) serveTLS(ctx context.Context, g *greeting, config *tls.Config, requests *handOver) {
	conn := tls.Server(g, config)
	limited, cancel := context.WithTimeout(ctx, headerTimeout)
	err := conn.HandshakeContext(limited)
	cancel()
	switch {
	case errors.Is(err, errPassthrough):
		g.mute, g.replays = false, true
		s.relayStream(ctx, g, stream{g.listener, g.port.targets, g.host})
	case err != nil:
		s.log.DebugContext(ctx, "handshake failed", "client", g.RemoteAddr(), "host", g.host, "err", err)
		_ = g.Close() // nothing is lost
	case g.listener.Protocol == route.TLS:
		s.relayStream(ctx, conn, stream{g.listener, g.port.targets, g.host})
	default:
		requests.giveConn(conn)
	}
}

// chooseTLS finds the listener of a [greeting], and returns how the handshake goes on.
func (s *server) chooseTLS(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	g := hello.Conn.(*greeting) // serveTLS has no other
	g.host = hello.ServerName
	l := g.port.FindListener(g.host)
	if l == nil || l.Closed {
		g.mute = true // the Gateway API wants the connection closed, no more
		return nil, errNoListener
	}
	if g.listener = l; l.Protocol == route.Passthrough {
		g.mute = true
		return nil, errPassthrough
	}
	g.kept = nil
	c := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: l.Certificates, ClientAuth: l.ClientAuth, ClientCAs: l.ClientCAs}
	if l.Protocol == route.HTTPS {
		c.NextProtos = []string{"h2", "http/1.1"}
	}
	if len(l.Certificates) == 0 {
		c.Certificates = []tls.Certificate{*s.certs.presentCertificate(l.Table, g.host)}
	}
	s.handler.askForCertificate(c, g)
	return c, nil
}
