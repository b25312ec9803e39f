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

// corefile is the config map that people and charts write.
func corefile(text string) *corev1.ConfigMap {
	return &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "coredns"},
		Data:       map[string]string{"Corefile": text},
	}
}

func TestACorefileIsFollowed(t *testing.T) {
	whole, corp := startUpstream(t), startUpstream(t)
	s := start(t, true, whole.config(), append(cluster(), onThisPeer())...)
	becomes := func(rule, name string, qtype uint16, want string) {
		t.Helper()
		eventually(t, func() error {
			if got := brief(s.ask(t, name, qtype)); got != want {
				return fmt.Errorf("%s\n got %s\nwant %s", rule, got, want)
			}
			return nil
		})
	}
	becomes("without one, all goes upstream", "www.corp.example.", dns.TypeA, "NOERROR www.corp.example. A 192.0.2.1")
	if corp.asked.Load() != 0 {
		t.Fatal("asked too early")
	}
	text := fmt.Sprintf(`
.:53 {
    errors
    health {
       lameduck 5s
    }
    kubernetes cluster.local in-addr.arpa ip6.arpa {
       pods insecure
       fallthrough in-addr.arpa ip6.arpa
       ttl 30
    }
    hosts {
       192.0.2.77 nas.home printer.home
       fd00::77 nas.home
       fallthrough
    }
    rewrite name old.home web.default.svc.cluster.local
    rewrite name suffix .internal. .default.svc.cluster.local. answer auto
    rewrite name regex (.*)\.apps\.home {1}.default.svc.cluster.local
    forward . /etc/resolv.conf {
       max_concurrent 1000
    }
    cache 30
}
corp.example:53 { # the company's
    errors
    cache 30
    forward . %s
}`, corp.addr)
	if _, err := s.client.CoreV1().ConfigMaps("kube-system").Create(t.Context(), corefile(text), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	becomes("hosts", "nas.home.", dns.TypeA, "NOERROR nas.home. A 192.0.2.77")
	becomes("hosts, IPv6", "NAS.home.", dns.TypeAAAA, "NOERROR NAS.home. AAAA fd00::77")
	becomes("hosts without IPv6", "printer.home.", dns.TypeAAAA, "NOERROR soa")
	becomes("hosts through a pod's search path", "nas.home.default.svc.cluster.local.", dns.TypeA, "NOERROR nas.home. A 192.0.2.77; nas.home.default.svc.cluster.local. CNAME nas.home.")
	becomes("rewrite", "old.home.", dns.TypeA, "NOERROR old.home. A 10.96.0.7")
	becomes("rewrite of a suffix", "web.internal.", dns.TypeA, "NOERROR web.internal. A 10.96.0.7")
	becomes("rewrite by expression", "web.apps.home.", dns.TypeA, "NOERROR web.apps.home. A 10.96.0.7")
	becomes("a name outside", "www.example.", dns.TypeA, "NOERROR www.example. A 192.0.2.1")
	before := whole.asked.Load()
	becomes("a stub domain", "www.corp.example.", dns.TypeA, "NOERROR www.corp.example. A 192.0.2.1")
	if corp.asked.Load() != 1 || whole.asked.Load() != before {
		t.Errorf("the stub domain's server was asked %d times, the others %d times", corp.asked.Load(), whole.asked.Load()-before)
	}
	if err := s.client.CoreV1().ConfigMaps("kube-system").Delete(t.Context(), "coredns", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	becomes("without it, all is as before", "nas.home.", dns.TypeA, "NXDOMAIN soa")
}

func TestWhatACorefileAsksForInVainIsTold(t *testing.T) {
	u := startUpstream(t)
	text := ".:53 {\n file /etc/zone\n rewrite ttl example 60\n forward . tls://9.9.9.9\n hosts /etc/hosts\n k8s_external example {\n fallthrough\n }\n}\n"
	s := start(t, true, u.config(), corefile(text))
	select {
	case e := <-s.events.Events:
		for _, want := range []string{"CorefileNotCarriedOut", `line 2: "file"`, "line 3: rewrite ttl", "line 4: forward", "line 5: hosts", "line 6: k8s_external"} {
			if !strings.Contains(e, want) {
				t.Errorf("the event does not say %q: %s", want, e)
			}
		}
	case <-time.After(10 * time.Second):
		t.Fatal("there is no event")
	}
	if got := brief(s.ask(t, "www.example.", dns.TypeA)); got != "NOERROR www.example. A 192.0.2.1" {
		t.Errorf("what is not understood changed the rest: %s", got)
	}
}
