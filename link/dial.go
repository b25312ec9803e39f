package link

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"time"

	"skein.dev/skein/api/member"
)

// Dialer makes links to other peers. It is safe for concurrent use.
type Dialer struct {
	creds Credentials
	net   net.Dialer
}

// NewDialer returns a dialer with c.
func NewDialer(c Credentials) (*Dialer, error) {
	if err := c.checkFields(); err != nil {
		return nil, err
	}
	return &Dialer{creds: c, net: net.Dialer{KeepAlive: 5 * time.Second}}, nil
}

// Dial connects to addr (host:port) for proto and returns once the peer there
// has accepted. With want set it must be that very peer. A ctx without
// deadline is bounded at 10 s for the handshake.
func (d *Dialer) Dial(ctx context.Context, addr string, proto Protocol, want member.ServerID) (*Conn, error) {
	return d.dialBy(ctx, d.net, addr, proto, want)
}

// DialFrom is [Dialer.Dial] from one of the machine's own addresses.
func (d *Dialer) DialFrom(ctx context.Context, own netip.Addr, addr string, proto Protocol, want member.ServerID) (*Conn, error) {
	by := d.net
	by.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(own, 0))
	return d.dialBy(ctx, by, addr, proto, want)
}

func (d *Dialer) dialBy(ctx context.Context, by net.Dialer, addr string, proto Protocol, want member.ServerID) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	raw, err := by.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("dial peer: %w", err)
	}
	if tcp, ok := raw.(*net.TCPConn); ok && proto == Program {
		_ = tcp.SetWriteBuffer(maxBulkBytesInFlight) // else the others wait longer
	}
	conn, err := d.openLink(ctx, raw, proto, want)
	if err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("dial peer %s: %w", addr, err)
	}
	return conn, nil
}

func (d *Dialer) openLink(ctx context.Context, raw net.Conn, proto Protocol, want member.ServerID) (*Conn, error) {
	t := tls.Client(raw, d.creds.tlsConfig([]string{string(proto)}))
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("handshake: %w", err)
	}
	if got := t.ConnectionState().NegotiatedProtocol; got != string(proto) {
		return nil, fmt.Errorf("handshake: the peer does not support %s", proto)
	}
	return d.creds.sendHello(ctx, t, want)
}
