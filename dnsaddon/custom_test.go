package dnsaddon_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func custom(keys map[string]string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "coredns-custom"}, Data: keys}
}

func (s *server) wantEvent(t *testing.T, words ...string) {
	t.Helper()
	select {
	case e := <-s.events.Events:
		for _, want := range append(words, "CorefileNotCarriedOut") {
			if !strings.Contains(e, want) {
				t.Errorf("the event does not say %q: %s", want, e)
			}
		}
	case <-time.After(10 * time.Second):
		t.Errorf("there is no event with %q", words)
	}
}

// wantAsked checks that a name, which must be a new one, is forwarded to u.
func (s *server) wantAsked(t *testing.T, u *resolverConfig, name string) {
	t.Helper()
	before := u.asked.Load()
	if s.ask(t, name, dns.TypeA); u.asked.Load() == before {
		t.Errorf("%s went elsewhere", name)
	}
}

func TestCorednsCustomIsReadAsK3sReadsIt(t *testing.T) {
	machine, whole, corp := startUpstream(t), startUpstream(t), startUpstream(t)
	ofK3s := corefile(`.:53 {
    kubernetes cluster.local in-addr.arpa ip6.arpa {
      pods insecure
      fallthrough in-addr.arpa ip6.arpa
    }
    hosts /etc/coredns/NodeHosts {
      ttl 60
      198.51.100.3 inline.home
      fallthrough
    }
    cache 30 {
      disable success cluster.local
    }
    import /etc/coredns/custom/*.override
    forward . /etc/resolv.conf
}
import /etc/coredns/custom/*.server`)
	ofK3s.Data["NodeHosts"] = "198.51.100.1 node1\n"
	s := start(t, true, machine.config(), append(cluster(), ofK3s, custom(map[string]string{
		"corp.server": fmt.Sprintf("corp.example:53 10.8.0.0/15:53 fd00:a::/32 {\n forward . %s\n cache 7\n}\n", corp.addr),
		"apps.server": "apps.home {\n rewrite stop {\n  name regex \".*\" web.default.svc.cluster.local\n  answer auto\n }\n hosts /etc/coredns/custom/apps.hosts\n}",
		"apps.hosts":  "198.51.100.2 nas.home # ours",
		"a.override":  fmt.Sprintf("rewrite continue name one.home two.home\nforward . %s", whole.addr),
		"b.override":  "rewrite name two.home web.default.svc.cluster.local",
	}))...)
	for name, u := range map[string]*resolverConfig{
		"a.corp.example.": corp, "1.0.9.10.in-addr.arpa.": corp, "1.a.0.0.0.0.0.d.f.ip6.arpa.": corp, "1.0.10.10.in-addr.arpa.": whole, "a.example.": whole,
	} {
		s.wantAsked(t, u, name)
	}
	for name, want := range map[string]string{
		"x.apps.home.": "10.96.0.7", "one.home.": "10.96.0.7", "node1.": "198.51.100.1", "nas.home.": "198.51.100.2", "inline.home.": "198.51.100.3",
	} {
		if got := brief(s.ask(t, name, dns.TypeA)); got != "NOERROR "+name+" A "+want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got := brief(s.ask(t, "2.100.51.198.in-addr.arpa.", dns.TypePTR)); !strings.HasSuffix(got, "PTR nas.home.") {
		t.Errorf("a host by its address: got %s", got)
	}
	for name, want := range map[string]uint32{"b.example.": 30, "b.corp.example.": 7} {
		if got := s.ask(t, name, dns.TypeA).Answer; len(got) != 1 || got[0].Header().Ttl != want {
			t.Errorf("got %v, want a TTL of %d", got, want)
		}
	}
	if len(s.events.Events) > 0 {
		t.Errorf("all is carried out, but: %s", <-s.events.Events)
	}
}

func TestABadKeyOfCorednsCustomIsNamedAndHarmsNoOther(t *testing.T) {
	machine, corp := startUpstream(t), startUpstream(t)
	for text, want := range map[string]string{
		"a.example {\n template IN A {\n answer \"{{ .Name }} 60 IN A 198.51.100.1\"\n }\n}": `bad.server, line 2: "template" is not supported`,
		"forward . 198.51.100.1":                                "not a server block",
		".:5353 {\n forward . 127.0.0.1:1\n}":                   "only port 53",
		"tls://.:853 {\n forward . 127.0.0.1:1\n}":              "is not a valid domain",
		"example {\n forward . 10.96.0.10\n}":                   "the cluster DNS itself",
		"a.example {\n forward . 127.0.0.1:1 { force_tcp }\n}":  `"force_tcp"`,
		"a.example {\n forward example.org 127.0.0.1:1\n}":      "not part of its server block",
		"a.example {\n kubernetes a.example { pods verified }}": `has no "}"`,
		"} { \" {":         "unexpected",
		"a.example {\x00}": "NUL byte",
		"\xff\xfe\x00\x00": "UTF-32",
	} {
		s := start(t, true, machine.config(), append(cluster(), custom(map[string]string{
			"bad.server": text, "corp.server": fmt.Sprintf("corp.example {\n forward . %s\n}", corp.addr), "Corefile": "",
		}))...)
		s.wantEvent(t, want, "Corefile is ignored")
		s.wantAsked(t, machine, "www.example.")
		s.wantAsked(t, corp, "www.corp.example.")
	}
}

func TestACorefileIsReadAsPeopleSaveIt(t *testing.T) {
	machine, corp := startUpstream(t), startUpstream(t)
	block := fmt.Sprintf("corp.example:53 {\n forward . %s\n}\n", corp.addr)
	inUTF16 := corefile("")
	inUTF16.Data, inUTF16.BinaryData = nil, map[string][]byte{"Corefile": []byte("\xff\xfe" + strings.Join(strings.Split(block, ""), "\x00") + "\x00")}
	for rule, tt := range map[string]struct {
		config *corev1.ConfigMap
		event  string
	}{
		"with a byte order mark and CRLF": {config: corefile("\ufeff" + strings.ReplaceAll(block, "\n", "\r\n"))},
		"in UTF-16":                       {config: inUTF16},
		"on one line":                     {config: corefile(strings.ReplaceAll(block, "\n", " "))},
		"without the last brace":          {corefile(strings.TrimSuffix(block, "}\n")), `line 1: the block has no "}"`},
		"without an earlier one":          {corefile(".:53 {\n hosts {\n 198.51.100.1 nas.home\n}\n" + block), `line 1: the block has no "}"`},
	} {
		t.Run(rule, func(t *testing.T) {
			s := start(t, true, machine.config(), tt.config)
			s.wantAsked(t, corp, "www.corp.example.")
			if tt.event != "" {
				s.wantEvent(t, tt.event)
			} else if len(s.events.Events) > 0 {
				t.Error(<-s.events.Events)
			}
		})
	}
}

func TestAnEditWithAMissingBraceLeavesTheEarlierTextInEffect(t *testing.T) {
	machine, corp := startUpstream(t), startUpstream(t)
	s := start(t, true, machine.config(), corefile(fmt.Sprintf("corp.example {\n forward . %s\n}\n", corp.addr)))
	if _, err := s.client.CoreV1().ConfigMaps("kube-system").Update(t.Context(), corefile("corp.example {\n errors\n"), metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	s.wantEvent(t, "its previous version stays in effect")
	s.wantAsked(t, corp, "www.corp.example.")
}
