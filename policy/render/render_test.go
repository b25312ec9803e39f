package render_test

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"skein.dev/skein/network/filter"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/policy/render"
)

// pod returns a pod on node n1 with one port named http.
func pod(app, ip string, port int32) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": app}},
		Spec: corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{
			Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: port, Protocol: corev1.ProtocolTCP}},
		}}},
		Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: ip}}},
	}
}

// newCluster has the namespaces a and b (labelled team=a, team=b) with a web, an api and a db
// each: a's have 10.0.1.1 to 3, b's 10.0.2.1 to 3. Their port http is 8080, of the db 5432.
func newCluster() *render.Index {
	x := render.NewIndex("n1")
	for i, ns := range []string{"a", "b"} {
		x.SetNamespace(ns, map[string]string{"team": ns})
		for j, app := range []string{"web", "api", "db"} {
			port := int32(8080)
			if app == "db" {
				port = 5432
			}
			x.SetPod(types.NamespacedName{Namespace: ns, Name: app}, pod(app, fmt.Sprintf("10.0.%d.%d", i+1, j+1), port))
		}
	}
	return x
}

func byApp(app string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}
}

func tcp(port intstr.IntOrString) networkingv1.NetworkPolicyPort {
	return networkingv1.NetworkPolicyPort{Protocol: new(corev1.ProtocolTCP), Port: &port}
}

// allows reports whether a connection passes the rules of both pods.
func allows(r filter.Ruleset, from, to string, protocol lb.Protocol, port uint16) bool {
	source, target := netip.MustParseAddr(from), netip.MustParseAddr(to)
	passes := func(ch *filter.Chain, peer netip.Addr) bool {
		return ch == nil || slices.ContainsFunc(ch.Rules, func(rule filter.Rule) bool {
			if rule.Protocol != 0 && rule.Protocol != protocol || rule.First != 0 && (port < rule.First || port > rule.Last) {
				return false
			}
			if rule.Ports != "" && !slices.ContainsFunc(r.Sets[rule.Ports].Ports, func(p filter.PortRange) bool { return p.First <= port && port <= p.Last }) {
				return false
			}
			if rule.Peers == "" {
				return true
			}
			set := r.Sets[rule.Peers]
			for _, span := range set.Ranges {
				if span.Contains(peer) {
					return true
				}
			}
			m := filter.Member{Addr: peer}
			if set.WithPorts {
				m.Protocol, m.Port = protocol, port
			}
			_, is := set.Members[m]
			return is
		})
	}
	return passes(r.Pods[source].Egress, target) && passes(r.Pods[target].Ingress, source)
}

// open lists who reaches port 8080 of a/api, or 5432 of a/db, by their namespace and name.
func open(r filter.Ruleset) string {
	var out []string
	for _, to := range []struct {
		name, ip string
		port     uint16
	}{{"api", "10.0.1.2", 8080}, {"db", "10.0.1.3", 5432}} {
		var from []string
		for name, ip := range map[string]string{"a/web": "10.0.1.1", "b/web": "10.0.2.1", "b/api": "10.0.2.2", "outside": "192.0.2.7", "office": "192.0.2.200"} {
			if allows(r, ip, to.ip, lb.TCP, to.port) {
				from = append(from, name)
			}
		}
		slices.Sort(from)
		out = append(out, to.name+": "+strings.Join(from, " "))
	}
	return strings.Join(out, "; ")
}

const everybody = "a/web b/api b/web office outside"

func TestPoliciesAllowWhatTheApiSays(t *testing.T) {
	t.Parallel()
	ingress := func(selects *metav1.LabelSelector, rules ...networkingv1.NetworkPolicyIngressRule) networkingv1.NetworkPolicySpec {
		return networkingv1.NetworkPolicySpec{PodSelector: *selects, PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}, Ingress: rules}
	}
	from := func(peers ...networkingv1.NetworkPolicyPeer) networkingv1.NetworkPolicyIngressRule {
		return networkingv1.NetworkPolicyIngressRule{From: peers}
	}
	all := &metav1.LabelSelector{}
	teamB := &metav1.LabelSelector{MatchLabels: map[string]string{"team": "b"}}
	block := func(cidr string, except ...string) networkingv1.NetworkPolicyPeer {
		return networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: cidr, Except: except}}
	}
	for rule, tt := range map[string]struct {
		policies []networkingv1.NetworkPolicySpec
		want     string
	}{
		"no policy, no isolation":                {nil, "api: " + everybody + "; db: " + everybody},
		"a policy without rules isolates":        {[]networkingv1.NetworkPolicySpec{ingress(byApp("db"))}, "api: " + everybody + "; db: "},
		"an empty selector selects all pods":     {[]networkingv1.NetworkPolicySpec{ingress(all)}, "api: ; db: "},
		"an empty rule allows everybody":         {[]networkingv1.NetworkPolicySpec{ingress(all, from())}, "api: " + everybody + "; db: " + everybody},
		"a pod selector means the own namespace": {[]networkingv1.NetworkPolicySpec{ingress(all, from(networkingv1.NetworkPolicyPeer{PodSelector: byApp("web")}))}, "api: a/web; db: a/web"},
		"a namespace selector means all its pods": {
			[]networkingv1.NetworkPolicySpec{ingress(byApp("api"), from(networkingv1.NetworkPolicyPeer{NamespaceSelector: teamB}))},
			"api: b/api b/web; db: " + everybody,
		},
		"both in one peer must match": {
			[]networkingv1.NetworkPolicySpec{ingress(byApp("api"), from(networkingv1.NetworkPolicyPeer{NamespaceSelector: teamB, PodSelector: byApp("web")}))},
			"api: b/web; db: " + everybody,
		},
		"two peers: either": {
			[]networkingv1.NetworkPolicySpec{ingress(byApp("api"), from(networkingv1.NetworkPolicyPeer{NamespaceSelector: teamB}, networkingv1.NetworkPolicyPeer{PodSelector: byApp("web")}))},
			"api: a/web b/api b/web; db: " + everybody,
		},
		"policies add up": {
			[]networkingv1.NetworkPolicySpec{ingress(all), ingress(byApp("db"), from(networkingv1.NetworkPolicyPeer{PodSelector: byApp("web")}))},
			"api: ; db: a/web",
		},
		"a range without its exception": {
			[]networkingv1.NetworkPolicySpec{ingress(byApp("api"), from(block("192.0.2.0/24", "192.0.2.192/26")))},
			"api: outside; db: " + everybody,
		},
		"the exception of one range does not forbid what another allows": {
			[]networkingv1.NetworkPolicySpec{ingress(byApp("api"), from(block("192.0.2.0/24", "192.0.2.192/26"), block("192.0.2.200/32")))},
			"api: office outside; db: " + everybody,
		},
		"a range with nothing left allows nobody": {
			[]networkingv1.NetworkPolicySpec{ingress(byApp("api"), from(block("192.0.2.0/24", "192.0.2.0/24")))},
			"api: ; db: " + everybody,
		},
		"a named port is each pod's own": {
			[]networkingv1.NetworkPolicySpec{ingress(all, networkingv1.NetworkPolicyIngressRule{Ports: []networkingv1.NetworkPolicyPort{tcp(intstr.FromString("http"))}})},
			"api: " + everybody + "; db: " + everybody,
		},
		"a name that no port has allows nothing": {
			[]networkingv1.NetworkPolicySpec{ingress(all, networkingv1.NetworkPolicyIngressRule{Ports: []networkingv1.NetworkPolicyPort{tcp(intstr.FromString("ftp"))}})},
			"api: ; db: ",
		},
		"a range of ports": {
			[]networkingv1.NetworkPolicySpec{ingress(all, networkingv1.NetworkPolicyIngressRule{Ports: []networkingv1.NetworkPolicyPort{
				{Protocol: new(corev1.ProtocolTCP), Port: new(intstr.FromInt32(8000)), EndPort: new(int32(8080))},
			}})},
			"api: " + everybody + "; db: ",
		},
		"egress of the client counts, too": {
			[]networkingv1.NetworkPolicySpec{{PodSelector: *byApp("web"), PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeEgress}, Egress: []networkingv1.NetworkPolicyEgressRule{
				{To: []networkingv1.NetworkPolicyPeer{{PodSelector: byApp("db")}}},
			}}},
			"api: b/api b/web office outside; db: " + everybody,
		},
		"a named port of egress is that of the pod at the other end": {
			[]networkingv1.NetworkPolicySpec{{PodSelector: *byApp("web"), PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeEgress}, Egress: []networkingv1.NetworkPolicyEgressRule{
				{To: []networkingv1.NetworkPolicyPeer{{PodSelector: byApp("api")}}, Ports: []networkingv1.NetworkPolicyPort{tcp(intstr.FromString("http"))}},
			}}},
			"api: " + everybody + "; db: b/api b/web office outside",
		},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			x := newCluster()
			for i, spec := range tt.policies {
				x.SetPolicy(types.NamespacedName{Namespace: "a", Name: fmt.Sprint(i)}, &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a"}, Spec: spec})
			}
			if got := open(x.Rules()); got != tt.want {
				t.Errorf("\n got %s\nwant %s", got, tt.want)
			}
		})
	}
}

func TestRulesFollowPodsNamespacesAndPolicies(t *testing.T) {
	t.Parallel()
	x := newCluster()
	key := types.NamespacedName{Namespace: "a", Name: "p"}
	policy := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a"}, Spec: networkingv1.NetworkPolicySpec{
		PodSelector: *byApp("api"), PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
		Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{
			NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"team": "b"}}, PodSelector: byApp("web"),
		}}}},
	}}
	expect := func(after, want string) {
		t.Helper()
		if got, _, _ := strings.Cut(open(x.Rules()), ";"); got != "api: "+want {
			t.Errorf("after %s: %s, want %s", after, got, want)
		}
	}
	web := types.NamespacedName{Namespace: "b", Name: "web"}
	x.SetPolicy(key, policy)
	expect("the policy", "b/web")
	x.SetPod(types.NamespacedName{Namespace: "b", Name: "api"}, pod("web", "10.0.2.2", 8080))
	expect("a pod got the label", "b/api b/web")
	x.SetPod(web, nil)
	expect("a pod went", "b/api")
	x.SetNamespace("b", map[string]string{"team": "c"})
	expect("the namespace lost its label", "")
	x.SetNamespace("a", map[string]string{"team": "b"})
	expect("another one got it", "a/web")
	ended := pod("web", "10.0.1.1", 8080)
	ended.Status.Phase = corev1.PodSucceeded
	x.SetPod(types.NamespacedName{Namespace: "a", Name: "web"}, ended)
	expect("a pod ended, whose address may be another's now", "")
	x.SetPolicy(key, nil)
	expect("the policy went", everybody)
}

func TestAPodThatIsMadeAgainElsewhereLeavesNoRulesHere(t *testing.T) {
	t.Parallel()
	x := newCluster()
	x.SetPolicy(types.NamespacedName{Namespace: "a", Name: "p"}, &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a"}, Spec: networkingv1.NetworkPolicySpec{
		PodSelector: *byApp("db"), PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
	}})
	if got := x.Rules().Pods; len(got) != 1 {
		t.Fatalf("got rules for %v, want them for the db", got)
	}
	moved := pod("db", "10.0.9.3", 5432)
	moved.Spec.NodeName = "n2"
	x.SetPod(types.NamespacedName{Namespace: "a", Name: "db"}, moved)
	if got := x.Rules().Pods; len(got) != 0 {
		t.Errorf("got rules for %v, want none", got)
	}
}

func TestWhatDidNotChangeIsTheSameValue(t *testing.T) {
	t.Parallel()
	x := newCluster()
	for _, app := range []string{"web", "db"} {
		x.SetPolicy(types.NamespacedName{Namespace: "a", Name: app}, &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a"}, Spec: networkingv1.NetworkPolicySpec{
			PodSelector: *byApp("api"), PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
			Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{PodSelector: byApp(app)}}}},
		}})
	}
	before := x.Rules()
	x.SetPod(types.NamespacedName{Namespace: "a", Name: "web-2"}, pod("web", "10.0.1.9", 8080))
	after := x.Rules()
	same := 0
	for name, set := range after.Sets {
		if before.Sets[name] == set {
			same++
		}
	}
	if len(after.Sets) != 2 || same != 1 {
		t.Errorf("of %d sets %d are the same, want 1 of 2", len(after.Sets), same)
	}
	if at := netip.MustParseAddr("10.0.1.2"); before.Pods[at].Ingress != after.Pods[at].Ingress {
		t.Error("the chain of a pod whose policies did not change was made anew")
	}
	if names := slices.Sorted(maps.Keys(before.Sets)); !slices.Equal(names, slices.Sorted(maps.Keys(after.Sets))) {
		t.Error("sets changed their names with their members")
	}
}

func BenchmarkPodStartsAmongTenThousandPoliciesAndPods(b *testing.B) {
	x := render.NewIndex("n1")
	const namespaces, each = 100, 100
	for n := range namespaces {
		ns := fmt.Sprintf("ns%d", n)
		x.SetNamespace(ns, map[string]string{"team": fmt.Sprint(n % 10)})
		for i := range each {
			p := pod(fmt.Sprintf("app%d", i), fmt.Sprintf("10.%d.%d.%d", n/16, n%16, i), 8080)
			if (n*each+i)%100 != 0 { // a hundred of them are on this node
				p.Spec.NodeName = "other"
			}
			x.SetPod(types.NamespacedName{Namespace: ns, Name: fmt.Sprint(i)}, p)
			x.SetPolicy(types.NamespacedName{Namespace: ns, Name: fmt.Sprint(i)}, &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: ns}, Spec: networkingv1.NetworkPolicySpec{
				PodSelector: *byApp(fmt.Sprintf("app%d", i)), PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
				Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{
					{PodSelector: byApp(fmt.Sprintf("app%d", (i+1)%each))}, {NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"team": fmt.Sprint(i % 10)}}},
				}}},
			}})
		}
	}
	x.Rules()
	b.ResetTimer()
	for i := range b.N {
		x.SetPod(types.NamespacedName{Namespace: "ns1", Name: "new"}, pod("app1", fmt.Sprintf("10.99.%d.%d", i/250%250, i%250), 8080))
		x.Rules()
	}
}
