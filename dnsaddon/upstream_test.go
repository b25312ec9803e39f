package dnsaddon_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/dnsaddon"
)

// resolverConfig is a resolver of the world outside.
type resolverConfig struct {
	addr  netip.AddrPort
	asked atomic.Int64
	down  atomic.Bool
	gate  atomic.Pointer[chan struct{}] // when set, answers wait for it

	mu    sync.Mutex // guards the fields below
	names []string
}

func (u *resolverConfig) ServeDNS(w dns.ResponseWriter, req *dns.Msg) {
	q := req.Question[0]
	u.asked.Add(1)
	u.mu.Lock()
	u.names = append(u.names, q.Name)
	u.mu.Unlock()
	if g := u.gate.Load(); g != nil {
		<-*g
	}
	if u.down.Load() {
		return
	}
	m := new(dns.Msg)
	m.SetReply(req)
	add := func(s string) {
		rr, err := dns.NewRR(s)
		if err != nil {
			panic(err)
		}
		m.Answer = append(m.Answer, rr)
	}
	name := strings.ToLower(q.Name)
	_, udp := w.RemoteAddr().(*net.UDPAddr)
	switch {
	case name == "big.example." && udp:
		m.Truncated = true
	case name == "big.example.":
		for i := range 300 {
			add(fmt.Sprintf("big.example. 60 A 192.0.2.%d", i%250+1))
		}
	case strings.HasSuffix(name, ".example.") && q.Qtype == dns.TypeA:
		add(name + " 300 A 192.0.2.1")
	case strings.HasSuffix(name, ".example."):
		soa, _ := dns.NewRR("example. 60 SOA ns.example. h.example. 1 2 3 4 60")
		m.Ns = []dns.RR{soa}
	case name == "passing.test.":
		add("passing.test. 1 A 192.0.2.2")
	default:
		m.Rcode = dns.RcodeNameError
		soa, _ := dns.NewRR(". 60 SOA ns. h. 1 2 3 4 60")
		m.Ns = []dns.RR{soa}
	}
	_ = w.WriteMsg(m)
}

func startUpstream(tb testing.TB) *resolverConfig {
	tb.Helper()
	pc, l := listenOnBoth(tb)
	u := &resolverConfig{addr: netip.MustParseAddrPort(pc.LocalAddr().String())}
	for _, s := range []*dns.Server{{PacketConn: pc, Handler: u}, {Listener: l, Handler: u}} {
		go func() { _ = s.ActivateAndServe() }()
		tb.Cleanup(func() { _ = s.Shutdown() })
	}
	return u
}

func (u *resolverConfig) config() dnsaddon.Config {
	return dnsaddon.Config{Upstream: []netip.AddrPort{u.addr}}
}

func TestAnAnswerFromOutsideIsAskedForOnce(t *testing.T) {
	u := startUpstream(t)
	s := start(t, true, u.config())
	for _, name := range []string{"www.example.", "WWW.example.", "www.EXAMPLE."} {
		if got, want := brief(s.ask(t, name, dns.TypeA)), "NOERROR "+name+" A 192.0.2.1"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for range 3 {
		if got := brief(s.ask(t, "none.test.", dns.TypeA)); got != "NXDOMAIN soa" {
			t.Errorf("got %s", got)
		}
	}
	if n := u.asked.Load(); n != 2 {
		t.Errorf("upstream was asked %d times, want 2", n)
	}
}

func TestManyWhoAskTheSameAreOneQuestionUpstream(t *testing.T) {
	u := startUpstream(t)
	gate := make(chan struct{})
	u.gate.Store(&gate)
	s := start(t, true, u.config())
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			if got := brief(s.ask(t, "www.example.", dns.TypeA)); got != "NOERROR www.example. A 192.0.2.1" {
				t.Errorf("got %s", got)
			}
		})
	}
	eventually(t, func() error {
		if u.asked.Load() == 0 {
			return fmt.Errorf("not asked yet")
		}
		return nil
	})
	close(gate)
	wg.Wait()
	if n := u.asked.Load(); n != 1 {
		t.Errorf("upstream was asked %d times, want once", n)
	}
}

func TestAnAnswerTooBigForUDPIsFetchedOverTCP(t *testing.T) {
	s := start(t, true, startUpstream(t).config())
	m := new(dns.Msg)
	m.SetQuestion("big.example.", dns.TypeA)
	if r := s.exchange(t, "tcp", m); len(r.Answer) != 300 {
		t.Errorf("got %d answers, want 300", len(r.Answer))
	}
}

func TestTheNextServerIsAskedWhenOneFails(t *testing.T) {
	u := startUpstream(t)
	c := u.config()
	c.Upstream = []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:1"), u.addr}
	s := start(t, true, c)
	if got := brief(s.ask(t, "www.example.", dns.TypeA)); got != "NOERROR www.example. A 192.0.2.1" {
		t.Errorf("got %s", got)
	}
}

// onThisPeer is a pod whose address is the tests' own, so that they ask in
// its name.
func onThisPeer() *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "client"},
		Spec:       corev1.PodSpec{NodeName: "p1"},
		Status:     corev1.PodStatus{Phase: corev1.PodRunning, PodIPs: []corev1.PodIP{{IP: "127.0.0.1"}}},
	}
}

func TestAPodsSearchPathIsWalkedInOneTrip(t *testing.T) {
	u := startUpstream(t)
	s := start(t, true, u.config(), append(cluster(), onThisPeer(), service("other", "web", clusterIP("10.96.1.1")))...)
	for _, c := range []struct{ rule, name, want string }{
		{"another namespace's service", "web.other", "NOERROR web.other.default.svc.cluster.local. CNAME web.other.svc.cluster.local.; web.other.svc.cluster.local. A 10.96.1.1"},
		{"a name with svc", "web.other.svc", "NOERROR web.other.svc.cluster.local. A 10.96.1.1; web.other.svc.default.svc.cluster.local. CNAME web.other.svc.cluster.local."},
		{"a name outside", "www.example", "NOERROR www.example. A 192.0.2.1; www.example.default.svc.cluster.local. CNAME www.example."},
		{"a service of the pod's own namespace", "web", "NOERROR web.default.svc.cluster.local. A 10.96.0.7"},
		{"a single label is not asked for outside", "nobody", "NXDOMAIN soa"},
		{"nobody's name", "no.test", "NXDOMAIN soa"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			if got := brief(s.ask(t, c.name+".default.svc.cluster.local.", dns.TypeA)); got != c.want {
				t.Errorf("\n got %s\nwant %s", got, c.want)
			}
		})
	}
	if got := brief(s.ask(t, "www.example.default.svc.cluster.local.", dns.TypeAAAA)); got != "NOERROR soa" {
		t.Errorf("the other family: got %s", got)
	}
	if got := brief(s.ask(t, "www.example.other.svc.cluster.local.", dns.TypeA)); got != "NXDOMAIN soa" {
		t.Errorf("not the pod's search path: got %s", got)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, name := range u.names {
		if strings.Contains(name, "cluster.local") || name == "nobody." {
			t.Errorf("%s was asked for outside", name)
		}
	}
}

func TestWhoIsNoPodOfThisPeerGetsThePlainAnswer(t *testing.T) {
	s := start(t, true, startUpstream(t).config(), cluster()...)
	if got := brief(s.ask(t, "www.example.default.svc.cluster.local.", dns.TypeA)); got != "NXDOMAIN soa" {
		t.Errorf("got %s", got)
	}
}

func TestTheResolverConfigurationIsRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "resolv.conf")
	// The cluster's own address is skipped, or questions would go round.
	if err := os.WriteFile(path, []byte("\ufeffnameserver 127.0.0.1\nnameserver 10.96.0.10\nsearch corp.example # office\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	got := dnsaddon.ReadResolvConf(t, path, netip.MustParseAddr("10.96.0.10"))
	if want := "[127.0.0.1:53] [corp.example.]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAMissingServiceIsNotLookedForInTheMachinesDomains(t *testing.T) {
	u := startUpstream(t)
	path := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(path, []byte("nameserver 127.0.0.1\nsearch corp.example\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := u.config()
	s := start(t, true, dnsaddon.Config{Upstream: []netip.AddrPort{}, ResolvConf: path}, append(cluster(), onThisPeer())...)
	for _, name := range []string{"nobody.default", "www.example.default", "db-7.db.default", "empty.default"} {
		if got := brief(s.ask(t, name+".svc.cluster.local.", dns.TypeA)); got != "NXDOMAIN soa" {
			t.Errorf("%s: got %s, want that there is none", name, got)
		}
	}
	// Without such domains a name is looked for outside, but not one under a
	// service that exists.
	s = start(t, true, c, append(cluster(), onThisPeer())...)
	for _, name := range []string{"db-7.db.default", "x.web.default", "empty.default"} {
		if got := brief(s.ask(t, name+".svc.cluster.local.", dns.TypeA)); got != "NXDOMAIN soa" {
			t.Errorf("%s: got %s, want that there is none", name, got)
		}
	}
	if n := u.asked.Load(); n != 0 {
		t.Errorf("%v was asked for outside", u.names)
	}
}

func external(name, to string) *corev1.Service {
	return service("default", name, func(s *corev1.Service) {
		s.Spec.Type, s.Spec.ExternalName, s.Spec.Ports = corev1.ServiceTypeExternalName, to, nil
	})
}

func TestAnExternalNameAnswersAsItsTargetDoes(t *testing.T) {
	s := start(t, true, startUpstream(t).config(), external("there", "www.example"), external("gone", "no.test"), external("lost", "none.default.svc.cluster.local"))
	down := start(t, true, dnsaddon.Config{}, external("there", "www.example"))
	for _, c := range []struct {
		rule string
		at   *server
		name string
		want string
	}{
		{"it has one", s, "there", "NOERROR there.default.svc.cluster.local. CNAME www.example.; www.example. A 192.0.2.1"},
		{"it does not exist outside", s, "gone", "NXDOMAIN gone.default.svc.cluster.local. CNAME no.test.; soa"},
		{"it does not exist in the cluster", s, "lost", "NXDOMAIN lost.default.svc.cluster.local. CNAME none.default.svc.cluster.local.; soa"},
		{"nobody upstream answers: try again", down, "there", "SERVFAIL"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			if got := brief(c.at.ask(t, c.name+".default.svc.cluster.local.", dns.TypeA)); got != c.want {
				t.Errorf("\n got %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestAnswersAreCounted(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	at := l.Addr().String()
	l.Close()
	c := startUpstream(t).config()
	c.Metrics = at
	s := start(t, true, c, cluster()...)
	for _, name := range []string{"web.default.svc.cluster.local.", "none.default.svc.cluster.local.", "www.example.", "www.example."} {
		s.ask(t, name, dns.TypeAAAA)
	}
	eventually(t, func() error {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+at+"/metrics", nil)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		for _, want := range []string{
			`coredns_dns_requests_total{type="AAAA",zone="."} 4`, `coredns_dns_responses_total{rcode="NXDOMAIN",zone="."} 1`,
			`coredns_cache_hits_total{type="success"} 1`, "coredns_cache_misses_total 1", "coredns_dns_request_duration_seconds_count",
		} {
			if !strings.Contains(string(body), want) {
				return fmt.Errorf("no %s in %s", want, body)
			}
		}
		return err
	})
}
