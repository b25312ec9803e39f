// Package link is the one port of a peer: a TCP listener whose connections go
// by the protocol named in their TLS greeting (ALPN) either to the peer
// protocols (raft, peer requests, gossip streams), each with a queue of its
// own behind mutual TLS, or, untouched, to the API server.
//
// Its invariant: a connection handed out for a peer protocol belongs to the
// peer that RemoteServerID names, of this mesh and this incarnation; and no
// number of API connections, idle or hostile, delays the handing out. Only on
// [Keys] and [Witness] the other end has proven no more than to have a key.
package link

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/peerid"
)

// Protocol is the ALPN name of what is spoken on a peer link.
type Protocol string

// The protocols of the mesh. All names begin with "skein-"; whatever else a
// client offers goes to the API server.
const (
	Raft   Protocol = "skein-raft/1"
	Peer   Protocol = "skein-peer/1"
	Gossip Protocol = "skein-gossip/1"
	// Images carries the content of container images: much data without haste.
	Images Protocol = "skein-images/1"
	// Program carries new versions of skein itself.
	Program Protocol = "skein-program/1"
	// Lease renews the lease of a machine's pods that must not run twice (api/fencing).
	Lease Protocol = "skein-lease/1"
	// Keys carries the mesh's own keys, also to a peer that has missed their
	// replacement: it still has the old authorities, and maybe an old incarnation. So
	// neither is checked, and Authorize and the protocol's server decide by the key alone.
	Keys Protocol = "skein-keys/1"
	// Witness carries the [Tunnels] of a witness. As on Keys, both ends go by the key alone.
	Witness Protocol = "skein-witness/1"
	// Relay carries what the mesh's machines exchange with linked meshes (clusterset/tunnel).
	Relay Protocol = "skein-relay/1"

	prefix = "skein-"
)

// goesByKey reports whether p asks for neither an authority nor an incarnation.
func (p Protocol) goesByKey() bool { return p == Keys || p == Witness }

// DefaultPort is the port of the API, of peer links and of gossip.
const DefaultPort = 6443

// Remote identifies the peer at the other end of a link.
type Remote struct {
	ServerID    member.ServerID
	Name        member.Name
	Fingerprint string // of the key, see peerid.Fingerprint
	// Expired says that the certificate is outside its validity; on Keys and Witness also that no
	// authority has signed it that this peer trusts.
	Expired     bool
	Certificate *x509.Certificate
	Protocol    Protocol
}

// Mesh identifies what both ends must agree on.
type Mesh struct {
	Cluster     string `json:"cluster"`
	Incarnation string `json:"incarnation"`
}

// Credentials hold a peer's certificate and decide which other peers it trusts on peer
// links. The functions are called at each connection, concurrently, so that renewed
// certificates and changed records count at once.
type Credentials struct {
	// Self is the peer's own server id.
	Self member.ServerID
	// Certificate returns the peer's certificate.
	Certificate func() (*tls.Certificate, error)
	// Roots returns the authorities of peers.
	Roots func() *x509.CertPool
	// Mesh returns the cluster and incarnation the peer belongs to.
	Mesh func() Mesh
	// Authorize decides by the Peer records whether r may connect, or be
	// connected to; its error's text is sent to r. Nil admits every peer with a
	// valid certificate. An expired certificate is admitted only by an
	// Authorize that knows its key.
	Authorize func(r Remote) error
	// Links, if set, has every link that is made with these credentials until it is closed.
	Links *Links
}

func (c Credentials) checkFields() error {
	switch {
	case c.Self == "":
		return errors.New("link: own server id is missing")
	case c.Certificate == nil || c.Roots == nil || c.Mesh == nil:
		return errors.New("link: certificate, roots or mesh is missing")
	}
	return nil
}

// The errors that callers branch on.
var (
	// ErrRefused is wrapped when the other end does not accept this peer.
	ErrRefused = errors.New("refused by the peer")
	// ErrOtherPeer is wrapped when an address leads to another peer than the wanted one.
	ErrOtherPeer = errors.New("a different peer answered at that address")
	// ErrOtherMesh is wrapped when the ends are of different clusters or incarnations.
	ErrOtherMesh = errors.New("different cluster or incarnation")
	// ErrPortInUse is wrapped when the port is taken.
	ErrPortInUse = errors.New("port is in use")
)

// Conn is an established link. It is a *tls.Conn that knows its other end.
type Conn struct {
	*tls.Conn
	remote Remote
	links  *Links // may be nil
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	if c.links != nil {
		c.links.removeConn(c)
	}
	return c.Conn.Close()
}

// RemoteServerID is the server id in the other end's certificate.
func (c *Conn) RemoteServerID() member.ServerID { return c.remote.ServerID }

// Remote is all that is known of the other end.
func (c *Conn) Remote() Remote { return c.remote }

// identifyPeer checks the presented chain against the roots, leaving expiry to
// the caller: a peer that was off for a month is still the peer it was.
func (c Credentials) identifyPeer(state tls.ConnectionState, now time.Time) (Remote, error) {
	proto := Protocol(state.NegotiatedProtocol)
	expired, err := peerid.Verify(state.PeerCertificates, c.Roots(), now)
	if err != nil && (!proto.goesByKey() || len(state.PeerCertificates) == 0) {
		return Remote{}, err
	}
	leaf := state.PeerCertificates[0]
	id, unnamed := peerid.ServerID(leaf)
	if unnamed != nil {
		return Remote{}, unnamed
	}
	return Remote{
		ServerID: id, Name: member.Name(leaf.Subject.CommonName),
		Fingerprint: peerid.Fingerprint(leaf), Expired: expired || err != nil, Certificate: leaf, Protocol: proto,
	}, nil
}

func (c Credentials) authorizePeer(r Remote) error {
	if c.Authorize != nil {
		return c.Authorize(r)
	}
	if r.Expired {
		return errors.New("the certificate has expired")
	}
	return nil
}

// tlsConfig is the TLS configuration of either end. Only TLS 1.3, and no
// resumption: each connection proves its key.
func (c Credentials) tlsConfig(protocols []string) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		SessionTicketsDisabled: true,
		NextProtos:             protocols,
		ClientAuth:             tls.RequireAnyClientCert,
		InsecureSkipVerify:     true,
		GetCertificate:         func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.Certificate() },
		GetClientCertificate:   func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.Certificate() },
		VerifyConnection: func(state tls.ConnectionState) error {
			_, err := c.identifyPeer(state, time.Now())
			return err
		},
	}
}

// ListenPacket opens the UDP side of the one port.
func ListenPacket(ctx context.Context, address string) (net.PacketConn, error) {
	var lc net.ListenConfig
	pc, err := lc.ListenPacket(ctx, "udp", address)
	if err != nil {
		return nil, listenError("udp", address, err)
	}
	return pc, nil
}

func listenError(network, address string, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("listen on %s %s: %w: another program, or another peer on this machine, is using it", network, address, ErrPortInUse)
	}
	return fmt.Errorf("listen on %s %s: %w", network, address, err)
}

func isPeerProtocol(offered []string) bool {
	for _, p := range offered {
		if strings.HasPrefix(p, prefix) {
			return true
		}
	}
	return false
}
