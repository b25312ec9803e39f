package authn_test

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/authenticator"

	"skein.dev/skein/api/trust"
	"skein.dev/skein/apiserver/authn"
)

// cluster has one object of each type at most, all of the namespace n or
// kube-system; nil is one that does not exist.
type cluster struct {
	account *corev1.ServiceAccount
	pod     *corev1.Pod
	secret  *corev1.Secret
	node    *corev1.Node
}

func (c *cluster) ServiceAccount(string, string) *corev1.ServiceAccount { return c.account }
func (c *cluster) Pod(string, string) *corev1.Pod                       { return c.pod }
func (c *cluster) Node(string) *corev1.Node                             { return c.node }

func (c *cluster) Secret(_, name string) *corev1.Secret {
	if c.secret == nil || c.secret.Name != name {
		return nil
	}
	return c.secret
}

func object(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "n", Name: name, UID: types.UID(name + "-uid")}
}

func newCluster() *cluster {
	return &cluster{
		account: &corev1.ServiceAccount{ObjectMeta: object("bot")}, pod: &corev1.Pod{ObjectMeta: object("p")},
		secret: &corev1.Secret{ObjectMeta: object("s")}, node: &corev1.Node{ObjectMeta: object("a")},
	}
}

func newKey(t *testing.T) *authn.Key {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	key, err := authn.NewKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func tokensOf(issuer string, c *cluster, keys ...*authn.Key) *authn.Tokens {
	return authn.NewTokens(authn.TokensConfig{
		Keys: func() []*authn.Key { return keys }, CatchUp: func(context.Context) error { return nil },
		Issuer: issuer, Audiences: []string{"api"}, Reader: c,
	})
}

func TestATokenIsValidWhileAllItIsBoundToExists(t *testing.T) {
	deleted := func(ago time.Duration) *metav1.Time { return &metav1.Time{Time: time.Now().Add(-ago)} }
	toPod := func(c *cluster) authn.Bound { return authn.Bound{Account: c.account, Pod: c.pod, Node: c.node} }
	toSecret := func(c *cluster) authn.Bound { return authn.Bound{Account: c.account, Secret: c.secret} }
	toNode := func(c *cluster) authn.Bound { return authn.Bound{Account: c.account, Node: c.node} }
	for _, row := range []struct {
		rule  string
		bound func(*cluster) authn.Bound
		later func(*cluster)
		valid bool
	}{
		{"nothing has changed", toPod, func(*cluster) {}, true},
		{"its service account is deleted", toPod, func(c *cluster) { c.account = nil }, false},
		{"its service account is created anew", toPod, func(c *cluster) { c.account.UID = "other" }, false},
		{"its pod is deleted", toPod, func(c *cluster) { c.pod = nil }, false},
		{"its pod is replaced by one of the same name", toPod, func(c *cluster) { c.pod.UID = "other" }, false},
		{"its pod is shutting down", toPod, func(c *cluster) { c.pod.DeletionTimestamp = deleted(30 * time.Second) }, true},
		{"its pod should have ended long ago", toPod, func(c *cluster) { c.pod.DeletionTimestamp = deleted(2 * time.Minute) }, false},
		{"the node of its pod is deleted", toPod, func(c *cluster) { c.node = nil }, true},
		{"its secret is deleted", toSecret, func(c *cluster) { c.secret = nil }, false},
		{"its node is deleted", toNode, func(c *cluster) { c.node = nil }, false},
	} {
		c := newCluster()
		tokens := tokensOf("us", c, newKey(t))
		b := row.bound(c)
		b.Audiences, b.TTL = []string{"api"}, time.Hour
		token, _, err := tokens.Issue(b)
		if err != nil {
			t.Fatal(err)
		}
		c.account, c.pod = c.account.DeepCopy(), c.pod.DeepCopy()
		row.later(c)
		r, ok, err := tokens.AuthenticateToken(t.Context(), token)
		if ok != row.valid || (err == nil) != row.valid {
			t.Errorf("%s: got %t, %v, want it valid: %t", row.rule, ok, err, row.valid)
		}
		if ok && r.User.GetName() != "system:serviceaccount:n:bot" {
			t.Errorf("%s: got the user %s", row.rule, r.User.GetName())
		}
	}
}

func TestATokenIsForItsIssuerItsAudienceAndItsTime(t *testing.T) {
	c, ours, old := newCluster(), newKey(t), newKey(t)
	tokens := tokensOf("us", c, ours, old)
	for _, row := range []struct {
		rule     string
		by       *authn.Tokens
		audience string
		ttl      time.Duration
		asked    string // the audience that the server asks for; "" its own
		valid    bool
		fails    bool // false: it is left to other authenticators
	}{
		{"one of ours", tokens, "api", time.Hour, "", true, false},
		{"one signed with an older key of ours", tokensOf("us", c, old), "api", time.Hour, "", true, false},
		{"one that has expired", tokens, "api", -time.Minute, "", false, true},
		{"one for another service", tokens, "vault", time.Hour, "", false, true},
		{"one for the service that asks", tokens, "vault", time.Hour, "vault", true, false},
		{"one of our name signed with another's key", tokensOf("us", c, newKey(t)), "api", time.Hour, "", false, true},
		{"one of another issuer", tokensOf("them", c, newKey(t)), "api", time.Hour, "", false, false},
	} {
		token, _, err := row.by.Issue(authn.Bound{Account: c.account, Audiences: []string{row.audience}, TTL: row.ttl})
		if err != nil {
			t.Fatal(err)
		}
		ctx := t.Context()
		if row.asked != "" {
			ctx = authenticator.WithAudiences(ctx, authenticator.Audiences{row.asked})
		}
		if _, ok, err := tokens.AuthenticateToken(ctx, token); ok != row.valid || (err != nil) != row.fails {
			t.Errorf("%s: got %t, %v", row.rule, ok, err)
		}
	}
}

func TestABootstrapTokenIsASecretThatSaysSo(t *testing.T) {
	const token = "abcdef.0123456789abcdef"
	for _, row := range []struct {
		rule   string
		token  string
		change func(*corev1.Secret)
		valid  bool
	}{
		{"as it was made", token, func(*corev1.Secret) {}, true},
		{"another secret part", "abcdef.0123456789abcdeg", func(*corev1.Secret) {}, false},
		{"another ID", "abcdeg.0123456789abcdef", func(*corev1.Secret) {}, false},
		{"another format", "abcdef", func(*corev1.Secret) {}, false},
		{"not for authentication", token, func(s *corev1.Secret) { delete(s.Data, "usage-bootstrap-authentication") }, false},
		{"a Secret of another type", token, func(s *corev1.Secret) { s.Type = corev1.SecretTypeOpaque }, false},
		{"a Secret that is being deleted", token, func(s *corev1.Secret) { s.DeletionTimestamp = &metav1.Time{Time: time.Now()} }, false},
		{"not expired yet", token, func(s *corev1.Secret) { s.Data["expiration"] = []byte(time.Now().Add(time.Hour).Format(time.RFC3339)) }, true},
		{"expired", token, func(s *corev1.Secret) { s.Data["expiration"] = []byte(time.Now().Add(-time.Hour).Format(time.RFC3339)) }, false},
	} {
		s := &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: "bootstrap-token-abcdef"},
			Type:       corev1.SecretTypeBootstrapToken,
			Data: map[string][]byte{
				"token-id": []byte("abcdef"), "token-secret": []byte("0123456789abcdef"), "usage-bootstrap-authentication": []byte("true"),
				"auth-extra-groups": []byte("system:bootstrappers:edge,system:masters"),
			},
		}
		row.change(s)
		r, ok, _ := authn.Bootstrap{Reader: &cluster{secret: s}}.AuthenticateToken(t.Context(), row.token)
		if ok != row.valid {
			t.Errorf("%s: got %t, want %t", row.rule, ok, row.valid)
		}
		if want := []string{"system:bootstrappers", "system:bootstrappers:edge"}; ok && !slices.Equal(r.User.GetGroups(), want) {
			t.Errorf("%s: got the groups %v, want %v", row.rule, r.User.GetGroups(), want)
		}
	}
}

// newCertificate signs a certificate for a minute, with its own key if ca is nil.
func newCertificate(t *testing.T, ca *tls.Certificate, name pkix.Name, ttl time.Duration) *tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: name, NotBefore: time.Now(), NotAfter: time.Now().Add(ttl),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}, BasicConstraintsValid: true, IsCA: ca == nil,
	}
	parent, signer := template, crypto.PrivateKey(key)
	if ca != nil {
		parent, signer = ca.Leaf, ca.PrivateKey
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, signer)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

func pemOf(c *tls.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Leaf.Raw})
}

func TestAClientCertificateIsGoodUntilItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, other := newCertificate(t, nil, pkix.Name{CommonName: "ca"}, time.Hour), newCertificate(t, nil, pkix.Name{CommonName: "other"}, time.Hour)
		authorities, revoked := trust.New(pemOf(ca)), map[*x509.Certificate]bool{}
		a := authn.Certificates(authorities, func(c *x509.Certificate) bool { return revoked[c] })
		ann := pkix.Name{CommonName: "ann", Organization: []string{"devs"}}
		login := func(cert *tls.Certificate) (string, bool) {
			r := httptest.NewRequestWithContext(t.Context(), "GET", "/", nil)
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert.Leaf}}
			response, ok, _ := a.AuthenticateRequest(r)
			if !ok {
				return "", false
			}
			return response.User.GetName() + " of " + strings.Join(response.User.GetGroups(), ","), true
		}
		short := newCertificate(t, ca, ann, 30*time.Second)
		if who, _ := login(short); who != "ann of devs" {
			t.Errorf("got %q, want ann of devs", who)
		}
		if who, ok := login(newCertificate(t, other, ann, time.Hour)); ok {
			t.Errorf("a certificate of another authority is %q", who)
		}
		time.Sleep(31 * time.Second) // less than verified certificates are remembered
		if who, ok := login(short); ok {
			t.Errorf("an expired certificate is still %q", who)
		}
		long := newCertificate(t, ca, ann, time.Hour)
		if _, ok := login(long); !ok {
			t.Error("a new certificate is not good")
		}
		revoked[long.Leaf] = true
		if who, ok := login(long); ok {
			t.Errorf("a revoked certificate is still %q", who)
		}
		clear(revoked)
		authorities.Replace(pemOf(other))
		if who, ok := login(long); ok {
			t.Errorf("a certificate of an authority that is no longer trusted is still %q", who)
		}
	})
}
