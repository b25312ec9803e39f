package clusterset

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"skein.dev/skein/clusterset/tunnel"
)

// Protocol is the ALPN name under which linked meshes connect to a full peer's port. Their TLS goes by the
// two keys of the link alone, so that each mesh can replace its authorities without telling the other.
const Protocol = "skein-clusterset/1"

const (
	handshakeTimeout = 5 * time.Second
	maxHello         = 4 << 10
)

// hello is the first message of each end, the dialer's first.
type hello struct {
	Peer string `json:"peer"`
	// To is the dialer's name for the other mesh, Secret that of the token. Both count only the first time.
	To     string `json:"to,omitempty"`
	Secret []byte `json:"secret,omitempty"`
	// Refusal is why the dialer is not admitted.
	Refusal string `json:"refusal,omitempty"`
}

// configureTLS returns the configuration of either end. The certificate only wraps the key.
func (l *link) configureTLS() (*tls.Config, error) {
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, l.publicKey(), l.privateKey())
	if err != nil {
		return nil, fmt.Errorf("make certificate: %w", err)
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{Protocol}, SessionTicketsDisabled: true, ClientAuth: tls.RequireAnyClientCert,
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: l.privateKey()}},
		// The dialer names the key that it wants; each end compares the other's with its record.
		ServerName: nameKey(l.RemoteKey), InsecureSkipVerify: true,
	}, nil
}

// readRemoteKey returns the key that the other end has proven to have; nil if it is of another sort.
func readRemoteKey(s tls.ConnectionState) ed25519.PublicKey {
	if len(s.PeerCertificates) == 0 {
		return nil
	}
	key, _ := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	return key
}

var (
	// errUnanswered says that the other mesh has certainly not heard the hello.
	errUnanswered  = errors.New("none of its peers responds")
	errUnknownLink = errors.New("the remote peer has no such link")
)

// dialLinked connects to a peer of the linked mesh and returns its name. A [refusal] is that mesh's.
func (k *Links) dialLinked(ctx context.Context, l link, at netip.AddrPort) (_ net.Conn, peer string, err error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	cfg, err := l.configureTLS()
	if err != nil {
		return nil, "", err
	}
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		if !l.RemoteKey.Equal(readRemoteKey(s)) {
			return errUnknownLink
		}
		return nil
	}
	conn, err := (&tls.Dialer{Config: cfg}).DialContext(ctx, "tcp", at.String())
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		err = errUnknownLink
	}
	if err != nil {
		return nil, "", fmt.Errorf("%w: at %s: %w", errUnanswered, at, err)
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	var reply hello
	if err = tunnel.WriteMessage(conn, hello{Peer: k.name, To: l.Name, Secret: l.Secret}); err == nil {
		err = tunnel.ReadMessage(conn, &reply, maxHello)
	}
	if err == nil && reply.Refusal != "" {
		err = refusal{fmt.Errorf("%s refuses: %.300q", l.Name, reply.Refusal)}
	}
	if !stop() || err != nil {
		_ = conn.Close() // nothing more is said
		return nil, "", fmt.Errorf("greet %s: %w", at, errors.Join(err, ctx.Err()))
	}
	return conn, reply.Peer, nil
}

// Admit does the handshake of a connection that asks for [Protocol], and returns when that is over; the
// session goes on in Run. After an error the caller closes raw.
func (k *Links) Admit(ctx context.Context, raw net.Conn) error {
	var l *link
	conn := tls.Server(raw, &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		r := k.record.Load()
		if l = r.findLink(func(l *link) bool { return l.ID == h.ServerName }); l == nil || r.isSuspended(k.cfg.Incarnations()) {
			return nil, errUnknownLink
		}
		return l.configureTLS()
	}})
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	var h hello
	if err := tunnel.ReadMessage(conn, &h, maxHello); err != nil {
		return err
	}
	err := k.checkDialer(ctx, l, readRemoteKey(conn.ConnectionState()), h)
	if refused, ok := errors.AsType[refusal](err); ok {
		return errors.Join(err, tunnel.WriteMessage(conn, hello{Refusal: refused.Error()}))
	}
	if err != nil {
		return err
	}
	if err := tunnel.WriteMessage(conn, hello{Peer: k.name}); err != nil {
		return err
	}
	if !stop() {
		return ctx.Err()
	}
	return k.cfg.Router.spawnSession(conn, tunnel.Neighbor{Link: l.Name, Name: h.Peer, ID: l.ID, Ranges: l.Ranges})
}

var errTokenUsed = errors.New("the token has expired, was revoked, or was used by another cluster")

// checkDialer admits the key on record. An invitation takes that of the first who knows its secret.
func (k *Links) checkDialer(ctx context.Context, l *link, key ed25519.PublicKey, h hello) error {
	switch {
	case key != nil && key.Equal(l.RemoteKey):
		return nil
	case key == nil || l.RemoteKey != nil || subtle.ConstantTimeCompare(h.Secret, l.Secret) != 1:
		return refusal{errTokenUsed}
	}
	return k.changeRecord(ctx, func(r *record) error {
		now := r.findLink(func(other *link) bool { return other.ID == l.ID })
		switch {
		case now != nil && key.Equal(now.RemoteKey): // through another peer
			return nil
		case now == nil || now.RemoteKey != nil || time.Now().After(now.Expires):
			return errTokenUsed
		}
		now.RemoteKey, now.Secret, now.Expires = key, nil, time.Time{}
		return r.takeName(h.To)
	})
}
