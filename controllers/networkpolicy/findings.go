package networkpolicy

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// cluster is what policies select from.
type cluster struct {
	namespaces []*corev1.Namespace
	pods       map[string][]*corev1.Pod // by namespace
	// hasNamespace says by selector whether it finds one: many policies share theirs.
	hasNamespace map[string]bool
}

func newCluster(namespaces []*corev1.Namespace, pods []*corev1.Pod) *cluster {
	c := &cluster{namespaces: namespaces, pods: map[string][]*corev1.Pod{}, hasNamespace: map[string]bool{}}
	for _, p := range pods {
		c.pods[p.Namespace] = append(c.pods[p.Namespace], p)
	}
	return c
}

const (
	// maxFindings bounds the text: an event has room for 1,024 bytes.
	maxFindings = 1000
	// maxTerms bounds the work for one policy: see countTerms.
	maxTerms = 500
)

// explainPolicy returns which selectors of the policy select nothing, "" if all find something. One
// without conditions is meant for whatever comes, and is not reported. Of a huge policy it examines
// the beginning.
func (c *cluster) explainPolicy(p *networkingv1.NetworkPolicy) string {
	var text strings.Builder
	terms := 0
	for path, peer := range listPeers(p) {
		if terms += countTerms(peer); terms > maxTerms || text.Len() >= maxFindings {
			break
		}
		if why := c.explainPeer(p.Namespace, peer); why != "" {
			if text.Len() > 0 {
				text.WriteString("; ")
			}
			text.WriteString(path + ": " + why)
		}
	}
	return text.String()[:min(text.Len(), maxFindings)] // labels are ASCII
}

// listPeers yields the policy's own podSelector and then its peers, each with its path.
func listPeers(p *networkingv1.NetworkPolicy) iter.Seq2[string, networkingv1.NetworkPolicyPeer] {
	return func(yield func(string, networkingv1.NetworkPolicyPeer) bool) {
		if !yield("podSelector", networkingv1.NetworkPolicyPeer{PodSelector: &p.Spec.PodSelector}) {
			return
		}
		for i, rule := range p.Spec.Ingress {
			for j, peer := range rule.From {
				if !yield(fmt.Sprintf("ingress[%d].from[%d]", i, j), peer) {
					return
				}
			}
		}
		for i, rule := range p.Spec.Egress {
			for j, peer := range rule.To {
				if !isClusterDNS(peer) && !yield(fmt.Sprintf("egress[%d].to[%d]", i, j), peer) {
					return
				}
			}
		}
	}
}

// countTerms returns what it costs to examine a peer: one, and one for each condition and listed value.
func countTerms(peer networkingv1.NetworkPolicyPeer) int {
	n := 1
	for _, s := range []*metav1.LabelSelector{peer.PodSelector, peer.NamespaceSelector} {
		if s == nil {
			continue
		}
		n += len(s.MatchLabels)
		for _, e := range s.MatchExpressions {
			n += 1 + len(e.Values)
		}
	}
	return n
}

// isClusterDNS reports whether the peer is upstream's DNS pods, as nearly all policies for egress
// name them. Here there are none, and the cluster's DNS answers every pod.
func isClusterDNS(peer networkingv1.NetworkPolicyPeer) bool {
	return peer.PodSelector != nil && peer.PodSelector.MatchLabels["k8s-app"] == "kube-dns"
}

// explainPeer returns why the peer of a policy in that namespace selects nothing, "" if it does. It
// looks at no pods of other namespaces: who writes a policy may have no right to know of them.
func (c *cluster) explainPeer(namespace string, peer networkingv1.NetworkPolicyPeer) string {
	if peer.NamespaceSelector == nil {
		return c.explainPods(namespace, peer.PodSelector)
	}
	selector := readSelector(peer.NamespaceSelector)
	text := selector.String()
	found, known := c.hasNamespace[text]
	if !known {
		found = slices.ContainsFunc(c.namespaces, func(ns *corev1.Namespace) bool { return selector.Matches(labels.Set(ns.Labels)) })
		c.hasNamespace[text] = found
	}
	if found {
		return ""
	}
	return "no namespace has " + text
}

// explainPods returns why the selector finds no pod in the namespace, "" if it does. It names the
// one condition that no pod meets, if there is such a one.
func (c *cluster) explainPods(namespace string, s *metav1.LabelSelector) string {
	has := func(matches func(labels.Labels) bool, hostNetwork bool) bool {
		return slices.ContainsFunc(c.pods[namespace], func(p *corev1.Pod) bool { return p.Spec.HostNetwork == hostNetwork && matches(labels.Set(p.Labels)) })
	}
	selector := readSelector(s)
	if selector.Empty() || has(selector.Matches, false) {
		return ""
	}
	if has(selector.Matches, true) {
		return "the pods with " + selector.String() + " use the host network, so no policy applies to them"
	}
	conditions, _ := selector.Requirements()
	for _, one := range conditions {
		if !has(one.Matches, false) {
			return "no pod in namespace " + namespace + " has " + one.String()
		}
	}
	return "no pod in namespace " + namespace + " has all of " + selector.String()
}

// readSelector returns the selector; none, or one that the API would not let in, has no conditions.
func readSelector(s *metav1.LabelSelector) labels.Selector {
	out, err := metav1.LabelSelectorAsSelector(s)
	if s == nil || err != nil {
		return labels.Everything()
	}
	return out
}
