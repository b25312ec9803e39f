package dnsaddon_test

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"skein.dev/skein/dnsaddon"
)

// published returns the cluster with Services that have something to do with the outside.
func published() []runtime.Object {
	balanced := service("default", "shop", clusterIP("10.96.0.99"))
	balanced.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.80"}}
	return append(cluster(), balanced, external("away", "www.example.org"), onThisPeer(), corefile(".:53 {\nk8s_external k8s.example\n}"))
}

// outsiders are the answers to who is not of the cluster.
var outsiders = map[string]string{
	"shop.default.svc.cluster.local.": "NOERROR shop.default.svc.cluster.local. A 10.96.0.99",
	"shop.default.k8s.example.":       "NOERROR shop.default.k8s.example. A 192.0.2.80",
	"web.default.k8s.example.":        "NXDOMAIN soa",
	"away.default.svc.cluster.local.": "NOERROR away.default.svc.cluster.local. CNAME www.example.org.",
	"www.example.org.":                "REFUSED",
}

func TestMachinesOutsideLearnTheClustersNamesAndNoOthers(t *testing.T) {
	up := startUpstream(t)
	u, l := listenOnBoth(t) // held: the port is nobody else's at another address of the loopback, too
	defer u.Close()
	defer l.Close()
	c, machine := up.config(), netip.MustParseAddr("127.0.0.53")
	c.Port = netip.MustParseAddrPort(l.Addr().String()).Port()
	c.Outside = dnsaddon.Outside{Clients: []netip.Prefix{netip.MustParsePrefix("127.0.1.0/24")}, Addresses: []netip.Addr{machine}}
	s := start(t, true, c, published()...)
	ask := func(network, from, name string, within time.Duration) (*dns.Msg, error) {
		local := map[string]net.Addr{"udp": &net.UDPAddr{IP: net.ParseIP(from)}, "tcp": &net.TCPAddr{IP: net.ParseIP(from)}}[network]
		client := dns.Client{Net: network, Timeout: within, Dialer: &net.Dialer{LocalAddr: local}}
		m, _, err := client.Exchange(new(dns.Msg).SetQuestion(name, dns.TypeA), netip.AddrPortFrom(machine, c.Port).String())
		return m, err
	}
	for _, network := range []string{"udp", "tcp"} {
		for name, want := range outsiders {
			eventually(t, func() error {
				m, err := ask(network, "127.0.1.9", name, 5*time.Second)
				if err == nil && (brief(m) != want || m.RecursionAvailable) {
					err = fmt.Errorf("over %s got %s, want %s without recursion", network, brief(m), want)
				}
				return err
			})
		}
		if m, err := ask(network, "127.0.2.9", "shop.default.svc.cluster.local.", 300*time.Millisecond); err == nil {
			t.Errorf("another network is answered over %s: %s", network, brief(m))
		}
	}
	if n := up.asked.Load(); n != 0 {
		t.Errorf("upstream was asked %d times", n)
	}
	if got, want := brief(s.ask(t, "shop.default.k8s.example.", dns.TypeA)), outsiders["shop.default.k8s.example."]; got != want {
		t.Errorf("a pod gets %s, want %s", got, want)
	}
}

func TestTheClustersAddressForwardsNothingForTheInternet(t *testing.T) {
	c := startUpstream(t).config()
	c.PodRanges = []netip.Prefix{netip.MustParsePrefix("2001:db8:1::/48")}
	s := start(t, true, c, published()...)
	for client, forwarded := range map[string]bool{
		"192.168.3.4": true, "100.64.0.9": true, "2001:db8:1::9": true, "203.0.113.9": false, "2001:db8:2::9": false,
	} {
		if m := s.dns.Answer(t.Context(), "www.example.org.", netip.MustParseAddr(client)); (m.Rcode != dns.RcodeRefused) != forwarded {
			t.Errorf("%s gets %s", client, brief(m))
		}
	}
}
