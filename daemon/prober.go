package daemon

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/gossip"
	"skein.dev/skein/guard"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/link"
	"skein.dev/skein/raftstore"
)

// peerDialer connects to other peers: it implements what gossip and the
// store need of the network.
type peerDialer struct {
	dialer      *link.Dialer
	keyring     *keys.Keyring
	certificate func() (*tls.Certificate, error)
	guardPort   int
	nodePort    int
}

// newPeerDialer returns a dialer to the protocols of other peers. Each component makes its own,
// so that none depends on the connections of another.
func newPeerDialer(b *base, id *peerIdentity) (*peerDialer, error) {
	dialer, err := link.NewDialer(id.certs.Credentials(id.gate.Authorize))
	if err != nil {
		return nil, err
	}
	return &peerDialer{dialer: dialer, keyring: id.keyring, certificate: id.certs.PresentCertificate(identity.UsePeer), guardPort: b.GuardPort, nodePort: b.NodePort}, nil
}

// Dial implements gossip.Dialer.
func (l *peerDialer) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	c, err := l.dialer.Dial(ctx, addr.String(), link.Gossip, "")
	if err != nil {
		return nil, err
	}
	return c, nil
}

// ProbeDaemon implements gossip.Prober.
func (l *peerDialer) ProbeDaemon(ctx context.Context, m gossip.Member) error {
	if m.Worker { // its node API is the daemon's only port of its own
		d := tls.Dialer{Config: l.probeConfig(m)}
		c, err := d.DialContext(ctx, "tcp", net.JoinHostPort(m.Addresses[0].String(), strconv.Itoa(l.nodePort)))
		if err != nil {
			return fmt.Errorf("probe the node API: %w", err)
		}
		return c.Close()
	}
	c, err := l.dialer.Dial(ctx, netip.AddrPortFrom(m.Addresses[0], m.Port).String(), link.Peer, m.ServerID)
	if err != nil {
		return err
	}
	return c.Close()
}

// ProbeGuard implements gossip.Prober.
func (l *peerDialer) ProbeGuard(ctx context.Context, m gossip.Member) (crashing time.Duration, err error) {
	addr := net.JoinHostPort(m.Addresses[0].String(), strconv.Itoa(l.guardPort))
	st, err := guard.Probe(ctx, addr, l.probeConfig(m))
	return st.CrashingFor, err
}

// probeConfig is the TLS configuration of a probe of m, whose certificate is a peer's or
// that of a worker's server.
func (l *peerDialer) probeConfig(m gossip.Member) *tls.Config {
	authority := identity.Peers
	if m.Worker {
		authority = identity.Serving
	}
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return l.certificate() },
		// A peer is known by its server id, not by the address it has today.
		InsecureSkipVerify: true,
		VerifyConnection:   func(s tls.ConnectionState) error { return l.verifyPeer(s, m.ServerID, authority) },
	}
}

// verifyPeer accepts only the peer want, whose certificate may have expired: a guard that
// has run for a year is no reason to take its machine for dead.
func (l *peerDialer) verifyPeer(s tls.ConnectionState, want member.ServerID, by identity.Authority) error {
	if _, err := peerid.Verify(s.PeerCertificates, l.keyring.Load().Pool(by), time.Now()); err != nil {
		return err
	}
	if id, err := peerid.ServerID(s.PeerCertificates[0]); err != nil || id != want {
		return fmt.Errorf("%w: want %s", link.ErrOtherPeer, want)
	}
	return nil
}

// raftNetwork returns the listener and dialer of one of the store's protocols.
func (l *peerDialer) raftNetwork(port *link.Port, proto link.Protocol) raftstore.Network {
	return raftstore.Network{
		Listener: port.Listener(proto),
		Dial: func(ctx context.Context, id member.ServerID, address string) (net.Conn, error) {
			c, err := l.dialer.Dial(ctx, address, proto, id)
			if err != nil {
				return nil, err
			}
			return c, nil
		},
	}
}
