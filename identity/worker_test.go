package identity_test

import (
	"bytes"
	"crypto/x509"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/identity"
)

func joinWorker(t *testing.T) (*identity.Keyring, identity.Dir, identity.WorkerBundle, []byte) {
	t.Helper()
	now := time.Now()
	k, err := identity.NewKeyring(now)
	if err != nil {
		t.Fatal(err)
	}
	keys, err := identity.NewWorkerKey()
	if err != nil {
		t.Fatal(err)
	}
	requests, err := identity.Requests("w1", keys)
	if err != nil {
		t.Fatal(err)
	}
	m := identity.Machine{Name: "w1", ServerID: "s1", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.7")}}
	b, err := k.SignWorker(m, requests[identity.UseWorker], now)
	if err != nil {
		t.Fatal(err)
	}
	return k, identity.Dir(filepath.Join(t.TempDir(), "keys")), b, keys[identity.UseWorker]
}

func TestTheDiskOfAWorkerHasNoKeyOfTheMesh(t *testing.T) {
	k, dir, b, own := joinWorker(t)
	if _, err := dir.PutWorker(b, own); err != nil {
		t.Fatal(err)
	}
	all, err := k.Bundle()
	if err != nil {
		t.Fatal(err)
	}
	secrets := [][]byte{all.ServiceAccount, k.Gossip[0], k.Sealing[0].Key}
	for _, ca := range all.CAs {
		secrets = append(secrets, ca.Key)
	}
	err = filepath.WalkDir(string(dir), func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		raw, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, s := range secrets {
			if bytes.Contains(raw, bytes.TrimSpace(s)) {
				t.Errorf("%s has a key of the mesh", path)
			}
		}
		if n := bytes.Count(raw, []byte("PRIVATE KEY-----\n")); n > 0 && !bytes.Contains(raw, own) {
			t.Errorf("%s has a key that is not the worker's own", path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestAWorkerIsANodeAndNothingElse(t *testing.T) {
	k, dir, b, own := joinWorker(t)
	if _, err := dir.PutWorker(b, own); err != nil {
		t.Fatal(err)
	}
	w, err := dir.LoadWorker()
	if err != nil {
		t.Fatal(err)
	}
	client, err := w.Pairs[identity.UseWorker].Leaf()
	if err != nil {
		t.Fatal(err)
	}
	server, err := w.Pairs[identity.UseWorkerServer].Leaf()
	if err != nil {
		t.Fatal(err)
	}
	if client.Subject.CommonName != "system:node:w1" || peerid.Fingerprint(client) != peerid.Fingerprint(server) {
		t.Errorf("client %s, server %s", client.Subject, server.Subject)
	}
	if w.HashAuthorities() != k.HashAuthorities() {
		t.Error("the worker and the mesh name its authorities differently")
	}
	for _, cert := range []*x509.Certificate{client, server} {
		if _, err := peerid.Verify([]*x509.Certificate{cert}, k.Pool(identity.Peers), time.Now()); err == nil {
			t.Errorf("%s opens the links of peers", cert.Subject)
		}
	}
	for _, name := range []string{"kubernetes", "localhost", "127.0.0.1", "10.96.0.1"} {
		if server.VerifyHostname(name) == nil {
			t.Errorf("the worker can pass for the API server %s", name)
		}
	}
	opts := x509.VerifyOptions{Roots: k.Pool(identity.Serving), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if _, err := server.Verify(opts); err == nil {
		t.Error("the server's certificate is good for a client")
	}
}

// The certificate of a worker's server has the worker's name, and one authority signs for all servers.
func TestNoWorkerHasTheNameOfAnAPIServer(t *testing.T) {
	k, err := identity.NewKeyring(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	keys, err := identity.NewWorkerKey()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []member.Name{"kubernetes", "localhost", "kubernetes.default.svc"} {
		requests, err := identity.Requests(name, keys)
		if err != nil {
			t.Fatal(err)
		}
		m := identity.Machine{Name: name, ServerID: "s1", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.7")}}
		if _, err := k.SignWorker(m, requests[identity.UseWorker], time.Now()); err == nil {
			t.Errorf("a worker gets a certificate for %s", name)
		}
	}
}
