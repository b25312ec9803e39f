package podprobe

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/miekg/dns"
	"go4.org/netipx"
	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/host/podprobe/verdict"
	"skein.dev/skein/network"
)

const (
	// maxAsked is how many other machines are asked in a round. One answer is enough.
	maxAsked = 3
	// serverPort is where the probe's second pod listens.
	serverPort = 8080
	// discardPort is where nobody listens in another machine's pod range.
	discardPort = 9
	// serviceDraws is how many connections to the Service the machine itself must get through. Each
	// leads to any of the full peers, and some of those may be down.
	serviceDraws = 4
)

// facts are what a plan is made from.
type facts struct {
	Cluster

	round   int
	peers   []network.Peer
	members []member.Peer
	service *corev1.Service // nil if there is none
	// isOwn reports whether the machine takes an address for its own, or for a broadcast.
	isOwn func(netip.Addr) bool
}

// plan is what one round does. Its zero value asks nothing, and so passes.
type plan struct {
	client, server []netip.Addr // the addresses of the two pods
	questions      []question
	asked          []network.Peer // those whose pod ranges are asked
}

// question is one step in one address family.
type question struct {
	step status.ProbeStep
	// targets are asked by the pod, and fallbacks too if those are slow. Any answer passes the
	// step. Without targets the outcome is unknown.
	targets, fallbacks []target
	// controls are asked by the machine itself. Unless all answer, the pod's failure proves nothing.
	controls []target
	// uncontrolled is the outcome in that case.
	uncontrolled verdict.Outcome
	message      string
}

// makePlan chooses the addresses and questions of a round. It is pure.
//
// The client has the last address of the machine's pod range, which no pod gets. The server borrows
// the like address of another range, and is reached from this machine only.
func makePlan(f facts) plan {
	var p plan
	for _, own := range f.PodCIDRs {
		client := netipx.PrefixLastIP(own)
		if f.isOwn(client) { // the bridge of an earlier CNI plugin has the same range
			continue
		}
		p.client = append(p.client, client)
		p.addDNS(f, client)
		server := f.borrowAddress(own)
		if server.IsValid() && !f.isOwn(server) {
			p.server = append(p.server, server)
			to := []target{{at: netip.AddrPortFrom(server, serverPort)}}
			p.questions = append(p.questions, question{
				step: status.PodToPod, targets: to, controls: to, uncontrolled: verdict.Suspect,
				message: "pods on this machine cannot connect to each other over " + familyName(client),
			})
		}
		p.addService(f, client)
		p.addEgress(f, client)
		p.addOverlay(f, client, server)
	}
	return p
}

// borrowAddress returns the last address of the cluster's last pod range, or of its first if the
// last is own. It is invalid if the cluster has only one range.
func (f facts) borrowAddress(own netip.Prefix) netip.Addr {
	for _, all := range f.ClusterCIDRs {
		if !all.Overlaps(own) {
			continue
		}
		for _, r := range []netip.Prefix{all, netip.PrefixFrom(all.Masked().Addr(), own.Bits())} {
			if last := netipx.PrefixLastIP(r); !own.Contains(last) {
				return last
			}
		}
	}
	return netip.Addr{}
}

// addDNS asks for a name that every cluster DNS has. Any reply counts, since a Corefile may rewrite it.
func (p *plan) addDNS(f facts, client netip.Addr) {
	at, ok := findInFamily(f.DNS, client)
	query, err := new(dns.Msg).SetQuestion(dns.Fqdn("dns-version."+f.Domain), dns.TypeTXT).Pack()
	if !ok || err != nil {
		return
	}
	to := []target{{at: netip.AddrPortFrom(at, 53), datagram: query}}
	p.questions = append(p.questions, question{
		step: status.PodDNS, targets: to, controls: to, uncontrolled: verdict.Suspect,
		message: fmt.Sprintf("pods get no answer from the cluster DNS at %s", at),
	})
}

func (p *plan) addService(f facts, client netip.Addr) {
	q := question{step: status.PodService, uncontrolled: verdict.Unknown}
	if s := f.service; s != nil {
		at, err := netip.ParseAddr(s.Spec.ClusterIP)
		// With affinity the pod might be tied to a peer that is down, and the machine to one that is up.
		if err != nil || at.Is4() != client.Is4() || len(s.Spec.Ports) == 0 || s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP {
			return
		}
		to := target{at: netip.AddrPortFrom(at, uint16(s.Spec.Ports[0].Port))}
		q.targets, q.controls = []target{to}, slices.Repeat([]target{to}, serviceDraws)
		q.message = fmt.Sprintf("pods cannot connect to the Service %s/%s at %s", s.Namespace, s.Name, to.at)
	}
	p.questions = append(p.questions, q)
}

// addEgress connects to the API of other full peers. Once masqueraded, the pod's packets look like
// the machine's own, so no other machine can be the cause of a difference.
func (p *plan) addEgress(f facts, client netip.Addr) {
	if f.NoMasquerade {
		return
	}
	asked, exist := f.choosePeers(func(peer network.Peer) bool {
		_, ok := findInFamily(peer.Addresses, client)
		return ok && !peer.Worker
	})
	if !exist {
		return
	}
	q := question{
		step: status.PodEgress, uncontrolled: verdict.Unknown,
		message: "pods cannot connect to other machines over " + familyName(client) + ", though this machine itself can",
	}
	for _, peer := range asked {
		at, _ := findInFamily(peer.Addresses, client)
		q.targets = append(q.targets, target{at: netip.AddrPortFrom(at, f.APIPort)})
	}
	q.controls = q.targets
	p.questions = append(p.questions, q)
}

// addOverlay sends a datagram to an unused address in the pod ranges of other machines. Their
// kernels refuse it, whatever version they run and even while their daemons restart, and the refusal
// takes the way of any pod's reply. Where ICMP is filtered, their guards answer at the addresses that
// a machine has in its own pod range.
func (p *plan) addOverlay(f facts, client, server netip.Addr) {
	rangeOf := func(peer network.Peer) int {
		return slices.IndexFunc(peer.PodCIDRs, func(r netip.Prefix) bool { return r.Addr().Is4() == client.Is4() && !r.Contains(server) })
	}
	asked, exist := f.choosePeers(func(peer network.Peer) bool { return rangeOf(peer) >= 0 && len(peer.Addresses) > 0 })
	if !exist {
		return
	}
	q := question{
		step: status.PodOverlay, uncontrolled: verdict.Unknown,
		message: "pods cannot reach the pods of other machines over " + familyName(client) + ", though the machines reach each other",
	}
	for _, peer := range asked {
		r := peer.PodCIDRs[rangeOf(peer)].Masked()
		q.targets = append(q.targets, target{at: netip.AddrPortFrom(netipx.PrefixLastIP(r), discardPort), datagram: []byte("skein"), wantsRefusal: true})
		for _, at := range []netip.Addr{r.Addr(), r.Addr().Next()} {
			q.fallbacks = append(q.fallbacks, target{at: netip.AddrPortFrom(at, f.GuardPort)})
		}
		q.controls = append(q.controls, target{at: netip.AddrPortFrom(peer.Addresses[0], f.GuardPort)})
		if !slices.ContainsFunc(p.asked, func(o network.Peer) bool { return o.Name == peer.Name }) {
			p.asked = append(p.asked, peer)
		}
	}
	p.questions = append(p.questions, q)
}

// choosePeers returns some of the other machines that are alive and suitable, full peers first, and
// others in each round. exist is false if all suitable ones are dead or gone.
func (f facts) choosePeers(suitable func(network.Peer) bool) (chosen []network.Peer, exist bool) {
	var full, workers []network.Peer
	self := 0
	for i, peer := range f.peers {
		if peer.Name == f.Name {
			self = i // so that not all machines ask the same ones
			continue
		}
		m := member.Find(f.members, string(peer.Name))
		if !suitable(peer) || m != nil && (m.State == member.Dead || m.State == member.Left) {
			continue
		}
		exist = true
		switch {
		case m == nil || m.State != member.Alive:
		case peer.Worker:
			workers = append(workers, peer)
		default:
			full = append(full, peer)
		}
	}
	for _, group := range [][]network.Peer{full, workers} {
		for i := range min(len(group), maxAsked-len(chosen)) {
			chosen = append(chosen, group[(self+f.round+i)%len(group)])
		}
	}
	return chosen, exist
}

// findInFamily returns the first of all that is of the same address family as like.
func findInFamily(all []netip.Addr, like netip.Addr) (netip.Addr, bool) {
	for _, a := range all {
		if a.Is4() == like.Is4() {
			return a, true
		}
	}
	return netip.Addr{}, false
}

func familyName(a netip.Addr) string {
	if a.Is4() {
		return "IPv4"
	}
	return "IPv6"
}
