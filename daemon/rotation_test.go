package daemon_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/rotation"
	"skein.dev/skein/api/status"
	"skein.dev/skein/daemon"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
)

// rotate sends a request to rotation.Path, by the kubeconfig as it is on disk now, and returns
// the state of the rotation.
func (p *apiPeer) rotate(verb string, theft bool) (s rotation.Status, err error) {
	p.Helper()
	p.login()
	raw, err := p.client.Discovery().RESTClient().Verb(verb).AbsPath(rotation.Path).Param("theft", strconv.FormatBool(theft)).DoRaw(p.Context())
	if err != nil {
		return s, fmt.Errorf("%w: %s", err, raw)
	}
	return s, json.Unmarshal(raw, &s)
}

// followRotation waits until all peers but those that are away have done a step.
func (p *apiPeer) followRotation(step identity.Step, away ...string) {
	p.Helper()
	p.eventually("all have done the step "+string(step), func() bool {
		s, err := p.rotate("GET", false)
		return err == nil && s.Step == string(step) && len(s.Behind) == 0 && slices.Equal(s.Away, away)
	})
}

// newWatch watches ConfigMaps through the peer.
func (p *apiPeer) newWatch() watch.Interface {
	p.Helper()
	w, err := p.client.CoreV1().ConfigMaps("default").Watch(context.WithoutCancel(p.Context()), metav1.ListOptions{})
	if err != nil {
		p.Fatal(err)
	}
	p.Cleanup(w.Stop)
	return w
}

// sees reports whether w shows the ConfigMap before it ends.
func sees(w watch.Interface, name string) bool {
	for e := range w.ResultChan() {
		if m, ok := e.Object.(*corev1.ConfigMap); ok && m.Name == name {
			return true
		}
	}
	return false
}

func (p *apiPeer) rootCA() string {
	m, err := p.client.CoreV1().ConfigMaps("default").Get(p.Context(), "kube-root-ca.crt", metav1.GetOptions{})
	if err != nil {
		return ""
	}
	return m.Data["ca.crt"]
}

func TestKeysAreReplacedWithoutABrokenWatchAndAPeerThatWasOffFollows(t *testing.T) {
	first, second, third := apiOnly(t, "first"), apiOnly(t, "second"), apiOnly(t, "third")
	first.run(found)
	second.join(first)
	third.join(first)
	first.eventually("three voters", func() bool { return len(first.status().Store.Voters) == 3 })
	first.eventually("root certificates for pods", func() bool { return first.rootCA() != "" })
	old, w := first.rootCA(), second.newWatch()
	third.stop()
	first.eventually("the third is seen to be away", func() bool {
		return slices.ContainsFunc(first.status().Peers, func(p status.Peer) bool { return p.Name == "third" && p.Health != string(member.Alive) })
	})
	if _, err := first.rotate("POST", false); err != nil {
		t.Fatal(err)
	}
	first.followRotation(identity.StepSign, "third")
	first.eventually("pods learn of both authorities", func() bool { return strings.Contains(first.rootCA(), old) && len(first.rootCA()) > len(old) })
	first.note("while-both-are-trusted")
	if !sees(w, "while-both-are-trusted") {
		t.Error("the watch has ended when the new authorities began to sign")
	}
	if s, err := second.rotate("POST", false); err != nil || s.Step != string(identity.StepSign) {
		t.Errorf("to begin it again: %+v, %v; want that it goes on", s, err)
	}
	if _, err := second.rotate("PUT", false); err != nil {
		t.Fatal(err)
	}
	second.followRotation(identity.StepDone, "third")
	first.login()
	second.eventually("pods learn of the end", func() bool { return !strings.Contains(first.rootCA(), old) })
	first.note("with-new-keys-only")
	if !sees(w, "with-new-keys-only") {
		t.Error("the watch has ended with the old keys")
	}
	third.serve()
	third.eventually("what it has missed", func() bool { return third.has("with-new-keys-only") })
	third.followRotation(identity.StepDone)
	third.note("by-the-one-that-was-off")
	first.eventually("what it writes", func() bool { return first.has("by-the-one-that-was-off") })
}

// thief has what was on the disk of a peer, and a token that pods had.
type thief struct {
	t     *testing.T
	keys  identity.Dir
	ring  *identity.Keyring
	token string
	join  string
}

func (p *apiPeer) robDisk() *thief {
	p.Helper()
	dir := filepath.Join(p.TempDir(), "stolen")
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(p.config.DataDir, "keys"))); err != nil {
		p.Fatal(err)
	}
	s := &thief{t: p.T, keys: identity.Dir(dir), join: p.token(false)}
	var err error
	if s.ring, err = s.keys.Load(); err != nil {
		p.Fatal(err)
	}
	r, err := p.client.CoreV1().ServiceAccounts("kube-system").CreateToken(p.Context(), "default", &authv1.TokenRequest{}, metav1.CreateOptions{})
	if err != nil {
		p.Fatal(err)
	}
	s.token = r.Status.Token
	return s
}

// asAdmin returns an administrator's credentials that the stolen authority signs now.
func (s *thief) asAdmin() rest.TLSClientConfig {
	s.t.Helper()
	p, err := s.ring.IssueClient("thief", []string{"system:masters"}, time.Now())
	if err != nil {
		s.t.Fatal(err)
	}
	return rest.TLSClientConfig{Insecure: true, CertData: p.Chain, KeyData: p.Key}
}

// whoAmI returns the user whom the API takes the thief for.
func (s *thief) whoAmI(p *apiPeer, cfg rest.Config) string {
	s.t.Helper()
	cfg.Host = "https://" + net.JoinHostPort("127.0.0.1", strconv.Itoa(p.config.Port))
	client, err := kubernetes.NewForConfig(&cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	r, err := client.AuthenticationV1().SelfSubjectReviews().Create(s.t.Context(), &authv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		return ""
	}
	return r.Status.UserInfo.Username
}

// connect makes a link to p by the stolen certificate of a peer, or by one that the stolen
// authority signs for the stolen key now.
func (s *thief) connect(p *apiPeer, proto link.Protocol, pair identity.Pair) (*link.Conn, error) {
	s.t.Helper()
	cert, err := pair.TLS()
	if err != nil {
		s.t.Fatal(err)
	}
	d, err := link.NewDialer(link.Credentials{
		Self: "any", Certificate: func() (*tls.Certificate, error) { return &cert, nil }, Roots: x509.NewCertPool,
		Mesh: func() link.Mesh {
			return link.Mesh{Cluster: s.ring.Cluster.ID, Incarnation: s.ring.Cluster.Incarnation}
		},
		Authorize: func(link.Remote) error { return nil },
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return d.Dial(s.t.Context(), net.JoinHostPort("127.0.0.1", strconv.Itoa(p.config.Port)), proto, "")
}

func TestAfterATheftACopyOfAnOldDiskOpensNothing(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	second.join(first)
	first.eventually("two peers", func() bool { return len(first.status().Peers) == 2 && first.status().Healthy })
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "s"}, StringData: map[string]string{"k": "v"}}
	if _, err := first.client.CoreV1().Secrets("default").Create(t.Context(), secret, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	s := first.robDisk()
	if s.whoAmI(first, rest.Config{TLSClientConfig: s.asAdmin()}) != "thief" || s.whoAmI(first, rest.Config{BearerToken: s.token, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}) == "" {
		t.Fatal("what was stolen opens nothing before: the test shows nothing")
	}
	w := first.newWatch()
	if _, err := first.rotate("POST", true); err != nil {
		t.Fatal(err)
	}
	second.followRotation(identity.StepDone)
	for _, p := range []*apiPeer{first, second} {
		if who := s.whoAmI(p, rest.Config{TLSClientConfig: s.asAdmin()}); who != "" {
			t.Errorf("%s: a certificate by the old authority is %s", p.config.Name, who)
		}
		p.eventually("a token by the old key is worthless, though it was good some seconds ago", func() bool {
			return s.whoAmI(p, rest.Config{BearerToken: s.token, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}) == ""
		})
		s.tryPeerLinks(p)
		ring, err := identity.Dir(filepath.Join(p.config.DataDir, "keys")).Load()
		if err != nil {
			t.Fatal(err)
		}
		if slices.ContainsFunc(ring.GossipKeys(), func(k []byte) bool { return slices.Equal(k, s.ring.Gossip[0]) }) {
			t.Errorf("%s still reads gossip by the old key", p.config.Name)
		}
		if slices.Equal(ring.SealingKeys()[0].Key, s.ring.Sealing[0].Key) {
			t.Errorf("%s still seals by the old key", p.config.Name)
		}
	}
	for range w.ResultChan() { // the thief's would end as well
	}
	if s.canJoin(first) {
		t.Error("the old join token lets a machine in")
	}
	second.readsSecret("v")
}

// tryPeerLinks fails if the old key of a peer opens a link, or gets the new keys.
func (s *thief) tryPeerLinks(p *apiPeer) {
	s.t.Helper()
	stolen, err := s.keys.Pair(identity.UsePeer)
	if err != nil {
		s.t.Fatal(err)
	}
	for _, proto := range []link.Protocol{link.Raft, link.Peer, link.Gossip} {
		if c, err := s.connect(p, proto, stolen); err == nil {
			_ = c.Close()
			s.t.Errorf("%s: the stolen certificate opens %s", p.config.Name, proto)
		}
	}
	c, err := s.connect(p, link.Keys, stolen)
	if err != nil {
		return
	}
	defer func() { _ = c.Close() }()
	var reply map[string]any
	if _, err := c.Write([]byte(`{"generation":0}` + "\n")); err != nil {
		s.t.Fatal(err)
	}
	if err := json.NewDecoder(c).Decode(&reply); err == nil && reply["keys"] != nil {
		s.t.Errorf("%s gives the new keys to the thief", p.config.Name)
	}
}

// canJoin reports whether the stolen token admits a machine.
func (s *thief) canJoin(p *apiPeer) bool {
	s.t.Helper()
	mine := apiOnly(s.t, "thief")
	if err := mine.config.Complete(); err != nil {
		s.t.Fatal(err)
	}
	at := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(p.config.Port)).String()
	return daemon.Join(s.t.Context(), mine.config, daemon.Invitation{Address: at, Token: s.join}, time.Now()) == nil
}

func (p *apiPeer) readsSecret(want string) {
	p.Helper()
	p.login()
	got, err := p.client.CoreV1().Secrets("default").Get(p.Context(), "s", metav1.GetOptions{})
	if err != nil || string(got.Data["k"]) != want {
		p.Errorf("a secret that was sealed before: %v, %v", got, err)
	}
}

// An old key that is left somewhere would let the thief in.
func TestAfterATheftAPeerThatDoesNotAnswerMustGoFirst(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	second.join(first)
	first.eventually("two peers", func() bool { return len(first.status().Peers) == 2 && first.status().Healthy })
	second.stop()
	first.eventually("one is away", func() bool { return !first.status().Healthy })
	if _, err := first.rotate("POST", true); err == nil || !strings.Contains(err.Error(), "skein remove second") {
		t.Errorf("got %v, want what to do about the second peer", err)
	}
}

// The peer had written its keys to the disk, and died before the mesh heard of them.
func TestKeysOfARotationThatNeverBeganHoldUpNoOther(t *testing.T) {
	first, second := apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	second.join(first)
	first.eventually("two peers", func() bool { return len(first.status().Peers) == 2 && first.status().Healthy })
	second.stop()
	dir := identity.Dir(filepath.Join(second.config.DataDir, "keys"))
	k, err := dir.Load()
	if err != nil {
		t.Fatal(err)
	}
	next, err := k.NewNext(time.Now())
	if err == nil {
		_, err = dir.Rotate(k, identity.Rotation{Step: identity.StepTrust, Next: next})
	}
	if err != nil {
		t.Fatal(err)
	}
	second.serve()
	first.eventually("it is back", func() bool { return first.status().Healthy })
	if _, err := first.rotate("POST", false); err != nil {
		t.Fatal(err)
	}
	first.followRotation(identity.StepSign)
}

// Peers that ask for keys would find no room beside those that say nothing.
func TestStrangersKeepNoPeerFromTheKeys(t *testing.T) {
	first := apiOnly(t, "first")
	first.run(found)
	first.eventually("a peer on record", func() bool { return first.status().Healthy })
	s := first.robDisk()
	own, err := s.keys.Pair(identity.UsePeer)
	if err != nil {
		t.Fatal(err)
	}
	ring, err := identity.NewKeyring(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	machine := identity.Machine{Name: "x", ServerID: "any", Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")}}
	for range 20 {
		pair, err := ring.Issue(identity.UsePeer, machine, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		if c, err := s.connect(first, link.Keys, pair); err == nil {
			t.Cleanup(func() { _ = c.Close() })
		}
	}
	c, err := s.connect(first, link.Keys, own)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	if _, err = c.Write([]byte(`{"generation":0}` + "\n")); err == nil {
		err = json.NewDecoder(c).Decode(&struct{}{})
	}
	if err != nil {
		t.Errorf("a peer on record gets no reply: %v", err)
	}
}
