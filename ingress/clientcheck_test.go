package ingress_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"net/http"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// issueChain returns a certificate with the chain of its issuer; without one it signs itself. Those whose
// name ends with "ca" are authorities.
func issueChain(t *testing.T, name string, by *tls.Certificate) *tls.Certificate {
	t.Helper()
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().Add(time.Hour),
		IsCA: strings.HasSuffix(name, "ca"), BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign | x509.KeyUsageDigitalSignature,
	}
	if name == "bob" {
		c.Subject.ExtraNames = []pkix.AttributeTypeAndValue{{Type: asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 1}, Value: "b@example"}}
	}
	if by == nil {
		by = &tls.Certificate{Leaf: c, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, c, by.Leaf, public, by.PrivateKey)
	if err == nil {
		c, err = x509.ParseCertificate(der)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: append([][]byte{der}, by.Certificate...), PrivateKey: key, Leaf: c}
}

func TestClientsProveWhoTheyAreByACertificate(t *testing.T) {
	root := issueChain(t, "ca", nil)
	middle := issueChain(t, "middle ca", root)
	clients := map[string]*tls.Certificate{
		"none": {}, "ann": issueChain(t, "ann", root), "bob": issueChain(t, "bob", middle), "deep": issueChain(t, "deep", issueChain(t, "low ca", middle)),
		"forged": issueChain(t, "ann", issueChain(t, "ca", nil)), "revoked": issueChain(t, "revoked", root),
	}
	list, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: root.Leaf.SerialNumber, NextUpdate: time.Now().Add(time.Hour),
		RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: clients["revoked"].Leaf.SerialNumber, RevocationTime: time.Now()}},
	}, root.Leaf, root.PrivateKey.(ed25519.PrivateKey))
	if err != nil {
		t.Fatal(err)
	}
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "ca"}, Data: map[string][]byte{
		"ca.crt": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Leaf.Raw}), "ca.crl": pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: list}),
	}}
	pod := startEcho(t, func(w http.ResponseWriter, r *http.Request) {
		result, _, _ := strings.Cut(r.Header.Get("Ssl-Client-Verify"), ":")
		begin, _, _ := strings.Cut(r.Header.Get("Ssl-Client-Cert"), "%0A")
		w.Header().Set("Seen", result+" "+r.Header.Get("Ssl-Client-Subject-Dn")+" "+begin)
	})
	const ca, verify = "auth-tls-secret", "auth-tls-verify-client"
	all := annotated("all", ca, "ca")
	all.Spec.Rules[0].Host = ""
	m := startMachine(t, append(newPods("web", pod), secret, annotated("open"),
		annotated("on", ca, "ns/ca"), newIngress("second", "on.example", "/second", "web"), newIngress("solver", "on.example", "/.well-known/acme-challenge/t", "web"),
		annotated("deep", ca, "ca", "auth-tls-verify-depth", "2", "auth-tls-pass-certificate-to-upstream", "true", "auth-tls-error-page", "https://help.example/"),
		annotated("optional", ca, "ca", verify, "optional"), annotated("any", ca, "ca", verify, "optional_no_ca"), annotated("off", ca, "ca", verify, "off"),
		annotated("ann", ca, "ca", "auth-tls-match-cn", "CN=(ann|eve)"), annotated("missing", ca, "missing"),
		annotated("odd", ca, "ca", "auth-tls-match-cn", "ann"), newIngress("beside", "odd.example", "/second", "web"),
		annotated("*.wild", ca, "ca"), newIngress("part", "part.wild.example", "/pub", "web"), annotated("whole.wild"), all, newIngress("some", "some.test.example", "/pub", "web"),
	)...)
	m.serves(t, "http://open.example/")
	for _, c := range []struct{ client, named, target, want string }{
		{"ann", "on", "on/", "200 SUCCESS CN=ann"},
		{"bob", "on", "on/", "200 SUCCESS emailAddress=b@example,CN=bob"},
		{"none", "on", "on/", "400"},
		{"forged", "on", "on/", "400"},
		{"revoked", "on", "on/", "400"},
		{"deep", "on", "on/", "400"},
		{"none", "on", "on/second", "400"},
		{"none", "", "on/", "400"},
		{"none", "", "on/.well-known/acme-challenge/t", "200"},
		{"ann", "open", "on/", "421"},
		{"forged", "any", "on/", "400"},
		{"deep", "deep", "deep/", "200 SUCCESS CN=deep -----BEGIN%20CERTIFICATE-----"},
		{"none", "deep", "deep/", "302 https://help.example/"},
		{"none", "optional", "optional/", "200 NONE"},
		{"forged", "optional", "optional/", "400"},
		{"forged", "any", "any/", "200 FAILED CN=ann"},
		{"ann", "off", "off/", "200 NONE"},
		{"ann", "ann", "ann/", "200 SUCCESS CN=ann"},
		{"bob", "ann", "ann/", "403"},
		{"ann", "missing", "missing/", "503"},
		{"ann", "odd", "odd/second", "503"},
		{"ann", "part.wild", "part.wild/", "200 SUCCESS CN=ann"},
		{"none", "part.wild", "part.wild/", "400"},
		{"none", "part.wild", "part.wild/pub", "200"},
		{"ann", "whole.wild", "a.wild/", "421"},   // a host that leaves nothing to its wildcard asks for none
		{"ann", "some.test", "some.test/", "400"}, // nor does one for the sake of all hosts: a new connection would not help
	} {
		conn := dial(t, m.port(80))
		if c.named != "" {
			_ = conn.Close()
			conn = tls.Client(dial(t, m.port(443)), &tls.Config{
				ServerName: c.named + ".example", InsecureSkipVerify: true,
				GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return clients[c.client], nil },
			})
		}
		host, path, _ := strings.Cut(c.target, "/")
		if got := sendRaw(conn, host+".example", "GET /"+path+"\nSsl-Client-Verify: lie\nSsl-Client-Subject-Dn: lie"); got != c.want {
			t.Errorf("%s asks for %s on a connection for %q: got %q, want %q", c.client, c.target, c.named, got, c.want)
		}
	}
}
