package link_test

import (
	"crypto/x509"
	"errors"
	"net"
	"testing"

	"skein.dev/skein/api/peerid"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
)

// A peer that has missed a rotation has the old authorities, and maybe an old incarnation.
func TestOnlyForKeysAPeerNeedsNoCommonAuthority(t *testing.T) {
	old, now := newKeyring(t), newKeyring(t)
	now.Cluster = identity.Cluster{ID: old.Cluster.ID, Incarnation: "later"}
	known := ""
	byKey := func(r link.Remote) error {
		if !r.Expired || r.Fingerprint != known {
			return errors.New("not on record")
		}
		return nil
	}
	server := credentials(t, now, "a")
	server.Authorize = byKey
	p := open(t, link.Config{Credentials: server, Protocols: []link.Protocol{link.Raft, link.Keys}})
	client := credentials(t, old, "b")
	client.Authorize = func(link.Remote) error { return nil }
	d := dialer(t, client)
	if _, err := d.Dial(t.Context(), p.Addr().String(), link.Keys, ""); !errors.Is(err, link.ErrRefused) {
		t.Errorf("a stranger gets keys: %v", err)
	}
	cert, err := client.Certificate()
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(cert.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	known = peerid.Fingerprint(leaf)
	c, err := d.Dial(t.Context(), p.Addr().String(), link.Keys, "")
	if err != nil {
		t.Fatalf("a peer on record: %v", err)
	}
	_ = c.Close()
	if _, err := d.Dial(t.Context(), p.Addr().String(), link.Raft, ""); err == nil {
		t.Error("the old authority opens the store")
	}
}

func TestLinksEndWithTheTrustInTheirAuthority(t *testing.T) {
	old, now := newKeyring(t), newKeyring(t)
	server, client := credentials(t, old, "a"), credentials(t, old, "b")
	server.Links, client.Links = &link.Links{}, &link.Links{}
	p := open(t, link.Config{Credentials: server})
	c, err := dialer(t, client).Dial(t.Context(), p.Addr().String(), link.Raft, "")
	if err != nil {
		t.Fatal(err)
	}
	far, err := p.Listener(link.Raft).Accept()
	if err != nil {
		t.Fatal(err)
	}
	client.Links.CloseUntrusted(old.Pool(identity.Peers))
	if _, err := far.Write([]byte("x")); err != nil {
		t.Fatalf("a link whose authority is trusted: %v", err)
	}
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Fatalf("a link whose authority is trusted: %v", err)
	}
	server.Links.CloseUntrusted(now.Pool(identity.Peers))
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("the link is open still")
	}
	client.Links.CloseUntrusted(now.Pool(identity.Peers))
	if _, err := c.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the end that has dialed: %v", err)
	}
}
