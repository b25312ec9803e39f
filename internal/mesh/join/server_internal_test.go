package join

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/apiserver/storage/memstore"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/roster"
)

// removePeer deletes a Peer as a removal does.
func (s *Server) removePeer(tb testing.TB, name string) {
	tb.Helper()
	if _, err := s.Peers.Patch(tb.Context(), name, types.MergePatchType, []byte(`{"spec":{"leaving":true}}`), metav1.PatchOptions{}); err != nil {
		tb.Fatal(err)
	}
	if err := s.Peers.Delete(tb.Context(), name, metav1.DeleteOptions{}); err != nil {
		tb.Fatal(err)
	}
}

// newJoinServer is that of a mesh of one peer.
func newJoinServer(tb testing.TB) *Server {
	tb.Helper()
	api := servertest.Start(tb)
	keyring, err := identity.NewKeyring(time.Now())
	if err != nil {
		tb.Fatal(err)
	}
	peers, err := roster.NewClient(api.ClientConfig("system:apiserver"))
	if err != nil {
		tb.Fatal(err)
	}
	first := roster.NewPeer("first", v1alpha1.PeerSpec{
		ServerID: "server-first", Class: v1alpha1.Full, Addresses: []string{"127.0.0.1"}, Port: 6443, Fingerprint: strings.Repeat("ab", 32),
	})
	if _, err := peers.Create(tb.Context(), first, metav1.CreateOptions{}); err != nil {
		tb.Fatal(err)
	}
	s := memstore.New()
	return NewServer(Config{
		Self: "first", Keyring: keys.NewKeyring(keyring), Store: s, UsedLevel: func() uint32 { return 1 }, Tokens: &Tokens{Keyring: keys.NewKeyring(keyring), Store: s},
		Client: api.Admin, Peers: peers, View: &membertest.View{}, Log: slog.New(slog.DiscardHandler),
		Settings: datadir.Settings{
			ClusterCIDRs: []netip.Prefix{netip.MustParsePrefix("10.42.0.0/16")}, ServiceCIDRs: []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16")},
			ClusterDomain: "cluster.local",
		},
	})
}

// joined are the peers on record that were not there at first.
func (s *Server) joined(tb testing.TB) []v1alpha1.Peer {
	tb.Helper()
	known, err := s.Peers.List(tb.Context(), metav1.ListOptions{})
	if err != nil {
		tb.Fatal(err)
	}
	return slices.DeleteFunc(known.Items, func(p v1alpha1.Peer) bool { return p.Name == "first" })
}

func joinRequests(tb testing.TB, name member.Name) (keys, requests map[identity.Use][]byte) {
	tb.Helper()
	keys, err := identity.JoinKeys()
	if err != nil {
		tb.Fatal(err)
	}
	if requests, err = identity.Requests(name, keys); err != nil {
		tb.Fatal(err)
	}
	return keys, requests
}

// joinAs returns the request by which a machine of its own joins.
func joinAs(tb testing.TB, name string) identity.JoinRequest {
	tb.Helper()
	_, requests := joinRequests(tb, member.Name(name))
	return identity.JoinRequest{
		Name: member.Name(name), ServerID: member.ServerID("server-" + name),
		Addresses: []netip.Addr{netip.AddrFrom4([4]byte{127, 1, name[0], name[len(name)-1]})}, Port: 6443, Requests: requests,
	}
}

// ask sends the request from this machine.
func ask(tb testing.TB, s *Server, token identity.Token, req identity.JoinRequest) *httptest.ResponseRecorder {
	tb.Helper()
	return askFrom(tb, "127.0.0.1", s, token, req)
}

func askFrom(tb testing.TB, from string, s *Server, token identity.Token, req identity.JoinRequest) *httptest.ResponseRecorder {
	tb.Helper()
	body, err := json.Marshal(req)
	if err != nil {
		tb.Fatal(err)
	}
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(tb.Context(), http.MethodPost, identity.JoinPath, bytes.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+token.String())
	r.RemoteAddr = net.JoinHostPort(from, "54321")
	s.ServeHTTP(w, r)
	return w
}

func TestAProgramThatIsTooOldForTheMeshIsNotAdmitted(t *testing.T) {
	s := newJoinServer(t)
	token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{})
	if err != nil {
		t.Fatal(err)
	}
	s.UsedLevel = func() uint32 { return 2 }
	req := joinAs(t, "old")
	if w := ask(t, s, token, req); w.Code != http.StatusPreconditionFailed || !strings.Contains(w.Body.String(), "the binary on old is too old") {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
	req.FeatureLevel = 2
	if w := ask(t, s, token, req); w.Code != http.StatusOK {
		t.Errorf("a program that knows the level is refused: %d %s", w.Code, w.Body)
	}
}

func TestATokenForOneMachineAdmitsOneHoweverManyAsk(t *testing.T) {
	s := newJoinServer(t)
	token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{})
	if err != nil {
		t.Fatal(err)
	}
	requests := map[string]identity.JoinRequest{}
	for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
		requests[name] = joinAs(t, name)
	}
	var admitted atomic.Pointer[string]
	var wg sync.WaitGroup
	for name, req := range requests {
		wg.Go(func() {
			w := ask(t, s, token, req)
			switch {
			case w.Code == http.StatusOK && !admitted.CompareAndSwap(nil, &name):
				t.Errorf("%s was admitted after %s", name, *admitted.Load())
			case w.Code != http.StatusOK && (w.Code != http.StatusUnauthorized || !strings.Contains(w.Body.String(), "token has been used: by ")):
				t.Errorf("%s was refused with %d %s", name, w.Code, w.Body)
			}
		})
	}
	wg.Wait()
	if admitted.Load() == nil {
		t.Fatal("nobody was admitted")
	}
	winner := *admitted.Load()
	if w := ask(t, s, token, requests[winner]); w.Code != http.StatusOK {
		t.Errorf("%s asks again: %d %s", winner, w.Code, w.Body)
	}
	if known := s.joined(t); len(known) != 1 || known[0].Name != winner {
		t.Errorf("on record: %+v; want %s alone", known, winner)
	}
	events, err := s.Client.CoreV1().Events("default").List(t.Context(), metav1.ListOptions{FieldSelector: "reason=Joined"})
	if err != nil || len(events.Items) == 0 || events.Items[0].InvolvedObject.Name != winner || !strings.Contains(events.Items[0].Message, token.ID) ||
		events.Items[0].Count != 1 || events.Items[0].FirstTimestamp.IsZero() || events.Items[0].LastTimestamp.IsZero() {
		t.Errorf("events: %+v, %v; want one with its time about %s and token %s", events, err, winner, token.ID)
	}
	if err := s.Tokens.revokeToken(t.Context(), token.ID); err != nil {
		t.Fatal(err)
	}
	if w := ask(t, s, token, requests[winner]); w.Code != http.StatusUnauthorized {
		t.Errorf("%s asks with a revoked token: %d %s", winner, w.Code, w.Body)
	}
}

func TestARefusedNameDoesNotSpendTheToken(t *testing.T) {
	s := newJoinServer(t)
	token, err := s.Tokens.createToken(t.Context(), 2, time.Hour, tokenClass{})
	if err != nil {
		t.Fatal(err)
	}
	if w := ask(t, s, token, joinAs(t, "taken")); w.Code != http.StatusOK {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	other := joinAs(t, "taken")
	other.ServerID = "another"
	if w := ask(t, s, token, other); w.Code != http.StatusConflict {
		t.Fatalf("a taken name: %d %s", w.Code, w.Body)
	}
	if w := ask(t, s, token, joinAs(t, "free")); w.Code != http.StatusOK {
		t.Errorf("the second use: %d %s", w.Code, w.Body)
	}
}

func TestNothingThatTheMeshKeepsOpensIt(t *testing.T) {
	s := newJoinServer(t)
	token, err := s.Tokens.createToken(t.Context(), 3, time.Hour, tokenClass{})
	if err != nil {
		t.Fatal(err)
	}
	if w := ask(t, s, token, joinAs(t, "a")); w.Code != http.StatusOK {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	for e := range s.Store.Local().Ascend("/", "/") {
		if bytes.Contains(e.Value, []byte(token.Secret)) {
			t.Errorf("%s holds the token's secret: %s", e.Key, e.Value)
		}
	}
	w := httptest.NewRecorder()
	s.Tokens.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, identity.TokensPath, nil))
	var list identity.TokenList
	if err := json.Unmarshal(w.Body.Bytes(), &list); err != nil || len(list.Tokens) != 1 || len(list.Tokens[0].Hash) > 0 || len(list.Tokens[0].Joined) != 1 {
		t.Errorf("the list says %s, %v", w.Body, err)
	}
}

// serveJoins has handle answer joiners with the certificate of s, and returns where.
func serveJoins(t *testing.T, s *Server, handle http.HandlerFunc) string {
	t.Helper()
	at := httptest.NewUnstartedServer(handle)
	pair, err := s.Keyring.Load().Issue(identity.UseAPIServer, identity.Machine{Name: "first", ServerID: "1", Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")}}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	own, err := pair.TLS()
	if err != nil {
		t.Fatal(err)
	}
	at.TLS = &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{own}}
	at.StartTLS()
	t.Cleanup(at.Close)
	return at.Listener.Addr().String()
}

// TestAJoinWhoseAnswerWasLostCanBeRepeated cuts the connection after the mesh
// has spent the token.
func TestAJoinWhoseAnswerWasLostCanBeRepeated(t *testing.T) {
	s := newJoinServer(t)
	token, err := s.Tokens.createToken(t.Context(), 1, time.Hour, tokenClass{})
	if err != nil {
		t.Fatal(err)
	}
	var calls atomic.Int32
	at := serveJoins(t, s, func(w http.ResponseWriter, r *http.Request) {
		if calls.Add(1) == 2 { // after the one that only asks
			s.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		s.ServeHTTP(w, r)
	})

	dir := t.TempDir()
	c := newApplicant()
	c.Name, c.DataDir, c.Kubeconfig, c.APIOnly = "late", filepath.Join(dir, "data"), filepath.Join(dir, "kubeconfig.yaml"), true
	c.Addresses, c.Port = []netip.Addr{netip.MustParseAddr("127.0.0.3")}, findFreePort(t)
	c.GuardPort = findFreePort(t)
	join := func(ctx context.Context) error {
		return Join(ctx, c, Invitation{Address: at, Token: token.String()}, time.Now())
	}
	if err := join(t.Context()); err == nil {
		t.Fatal("a join whose answer was lost succeeded")
	}
	if err := c.Keys().Create(s.Keyring.Load()); err != nil { // as one that is killed while it stores the answer
		t.Fatal(err)
	}
	if err := join(t.Context()); err != nil {
		t.Fatalf("the second try: %v", err)
	}
	if _, err := os.Stat(filepath.Join(c.DataDir, datadir.AttemptFile)); !os.IsNotExist(err) {
		t.Errorf("the attempt is still there: %v", err)
	}
	if r, err := datadir.LoadRecord(c.DataDir); err != nil || r.Name != "late" {
		t.Errorf("got %+v, %v", r, err)
	}
}

func TestJoinTakesAddressesAsPeopleWriteThem(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"node1": "node1:6443", "node1:7443": "node1:7443", "https://node1:6443": "node1:6443", "https://node1/": "node1:6443",
		"198.19.7.1": "198.19.7.1:6443", "2001:db8::1": "[2001:db8::1]:6443", "[2001:db8::1]": "[2001:db8::1]:6443", "https://[2001:db8::1]:7443": "[2001:db8::1]:7443",
		"": "", "http://node1": "", "node1:api": "", "root@node1": "", "node1/path": "",
	} {
		if got, err := ParseAddress(text); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestAnAddressThatAPeerHasIsRefused(t *testing.T) {
	s := newJoinServer(t)
	req := joinAs(t, "second")
	known := []v1alpha1.Peer{*roster.NewPeer("first", v1alpha1.PeerSpec{ServerID: "1", Addresses: roster.FormatAll(req.Addresses), Port: 6443})}
	if err := s.checkAddresses(req, known); err == nil || err.Error() != "address "+req.Addresses[0].String()+": the peer first already uses it" {
		t.Errorf("got %v", err)
	}
	req.Port = 7443
	if err := s.checkAddresses(req, known); err == nil {
		t.Error("two peers with pods may share an address")
	}
	req.APIOnly = true
	if err := s.checkAddresses(req, known); err != nil {
		t.Errorf("an API server beside a peer: %v", err)
	}
	known[0].Spec.Leaving, req.APIOnly = true, false
	if err := s.checkAddresses(req, known); err != nil {
		t.Errorf("the address of a peer that leaves: %v", err)
	}
}

// newApplicant returns a machine whose settings are the mesh's, and of which nothing but its ports is checked.
func newApplicant() Applicant {
	return Applicant{
		Config: preflight.Config{
			Machine: datadir.Machine{Port: 6443}, GuardPort: 6444, NodePort: 10250,
			CheckVolumes: func() error { return nil }, ProbeEngine: func(context.Context) error { return nil },
		},
		Wanted: datadir.Settings{
			ClusterCIDRs: []netip.Prefix{netip.MustParsePrefix("10.42.0.0/16")}, ServiceCIDRs: []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16")},
		},
		SaveConfig: func(datadir.Machine, datadir.Settings) error { return nil },
	}
}

func TestAFlagThatCannotBeReadMakesNoToken(t *testing.T) {
	for _, name := range []string{"worker", "witness"} {
		w := httptest.NewRecorder()
		(&Tokens{}).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/?uses=1&ttl=1h&"+name+"=yes", nil))
		if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), name) {
			t.Errorf("%s: got %d %s", name, w.Code, w.Body)
		}
	}
}
