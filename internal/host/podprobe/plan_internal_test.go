package podprobe

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/network"
)

// threeMachines returns the facts of machine a in a cluster with the full peer b and the worker c.
func threeMachines() facts {
	f := facts{
		Cluster: Cluster{
			Name: "a", PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/24")}, ClusterCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")},
			DNS: []netip.Addr{netip.MustParseAddr("10.96.0.10")}, Domain: "cluster.local", APIPort: 6443, GuardPort: 6444,
		},
		service: &corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.1", Ports: []corev1.ServicePort{{Port: 443}}}},
		isOwn:   func(netip.Addr) bool { return false },
	}
	for i, name := range []member.Name{"a", "b", "c"} {
		f.members = append(f.members, member.Peer{Name: name, State: member.Alive})
		f.peers = append(f.peers, network.Peer{
			Name: name, Worker: name == "c", Addresses: []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})},
			PodCIDRs: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 244, byte(i), 0}), 24)},
		})
	}
	return f
}

func describePlan(p plan) string {
	var words []string
	for _, q := range p.questions {
		words = append(words, string(q.step))
		for _, t := range q.targets {
			words = append(words, t.at.String())
		}
	}
	return fmt.Sprint(p.client, " ", strings.Join(words, " "))
}

func TestThePlanAsksOnlyWhatCanAnswer(t *testing.T) {
	const local = "[10.244.0.255] PodDNS 10.96.0.10:53 PodToPod 10.244.255.255:8080 PodService 10.96.0.1:443"
	for _, c := range []struct {
		rule   string
		change func(*facts)
		want   string
	}{
		{"workers have no API", func(*facts) {}, local + " PodEgress 192.0.2.2:6443 PodOverlay 10.244.1.255:9 10.244.2.255:9"},
		{"a dead peer is left out", func(f *facts) { f.members[1].State = member.Dead }, local + " PodOverlay 10.244.2.255:9"},
		{"one that restarts leaves the step open", func(f *facts) { f.members[1].State = member.Restarting }, local + " PodEgress PodOverlay 10.244.2.255:9"},
		{"without masquerading no reply is due", func(f *facts) { f.NoMasquerade = true }, local + " PodOverlay 10.244.1.255:9 10.244.2.255:9"},
		{"the range whose address is borrowed is not asked", func(f *facts) {
			f.peers[2].PodCIDRs = []netip.Prefix{netip.MustParsePrefix("10.244.255.0/24")}
		}, local + " PodEgress 192.0.2.2:6443 PodOverlay 10.244.1.255:9"},
		{"the owner of the last range borrows from the first", func(f *facts) {
			f.peers, f.PodCIDRs = nil, []netip.Prefix{netip.MustParsePrefix("10.244.255.0/24")}
		}, "[10.244.255.255] PodDNS 10.96.0.10:53 PodToPod 10.244.0.255:8080 PodService 10.96.0.1:443"},
		{"a single range has nothing to borrow", func(f *facts) { f.peers, f.ClusterCIDRs = nil, f.PodCIDRs }, "[10.244.0.255] PodDNS 10.96.0.10:53 PodService 10.96.0.1:443"},
		{"an address that a bridge takes for its broadcast is of no use", func(f *facts) { f.isOwn = func(netip.Addr) bool { return true } }, "[] "},
	} {
		f := threeMachines()
		c.change(&f)
		if got := describePlan(makePlan(f)); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.rule, got, c.want)
		}
	}
}
