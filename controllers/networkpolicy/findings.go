package networkpolicy

import (
	"fmt"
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
	// peers has the findings about peers with a namespaceSelector, which many policies share.
	peers map[[2]string]string
}

func newCluster(namespaces []*corev1.Namespace, pods []*corev1.Pod) *cluster {
	c := &cluster{namespaces: namespaces, pods: map[string][]*corev1.Pod{}, peers: map[[2]string]string{}}
	for _, p := range pods {
		c.pods[p.Namespace] = append(c.pods[p.Namespace], p)
	}
	return c
}

// maxFindings bounds the text: an event has room for 1,024 bytes.
const maxFindings = 1000

// explainPolicy returns which selectors of the policy select nothing, "" if all find something. One
// without conditions is meant for whatever comes, and is not reported.
func (c *cluster) explainPolicy(p *networkingv1.NetworkPolicy) string {
	var found []string
	note := func(why, path string, indexes ...any) {
		if why != "" {
			found = append(found, fmt.Sprintf(path, indexes...)+": "+why)
		}
	}
	note(c.explainPods([]string{p.Namespace}, &p.Spec.PodSelector), "podSelector")
	for i, rule := range p.Spec.Ingress {
		for j, peer := range rule.From {
			note(c.explainPeer(p.Namespace, peer), "ingress[%d].from[%d]", i, j)
		}
	}
	for i, rule := range p.Spec.Egress {
		for j, peer := range rule.To {
			if !isClusterDNS(peer) {
				note(c.explainPeer(p.Namespace, peer), "egress[%d].to[%d]", i, j)
			}
		}
	}
	text := strings.Join(found, "; ")
	return text[:min(len(text), maxFindings)] // labels are ASCII
}

// isClusterDNS reports whether the peer is upstream's DNS pods, as nearly all policies for egress
// name them. Here there are none, and the cluster's DNS answers every pod.
func isClusterDNS(peer networkingv1.NetworkPolicyPeer) bool {
	return peer.PodSelector != nil && peer.PodSelector.MatchLabels["k8s-app"] == "kube-dns"
}

func (c *cluster) explainPeer(namespace string, peer networkingv1.NetworkPolicyPeer) string {
	if peer.NamespaceSelector == nil {
		return c.explainPods([]string{namespace}, peer.PodSelector)
	}
	selector := readSelector(peer.NamespaceSelector)
	key := [2]string{selector.String(), readSelector(peer.PodSelector).String()}
	why, known := c.peers[key]
	if known {
		return why
	}
	var names []string
	for _, ns := range c.namespaces {
		if selector.Matches(labels.Set(ns.Labels)) {
			names = append(names, ns.Name)
		}
	}
	if why = "no namespace has " + key[0]; len(names) > 0 {
		why = c.explainPods(names, peer.PodSelector)
	}
	c.peers[key] = why
	return why
}

// explainPods returns why the selector finds no pod in the namespaces, "" if it does. It names the
// one condition that no pod meets, if there is such a one.
func (c *cluster) explainPods(namespaces []string, s *metav1.LabelSelector) string {
	has := func(matches func(labels.Labels) bool, hostNetwork bool) bool {
		return slices.ContainsFunc(namespaces, func(ns string) bool {
			return slices.ContainsFunc(c.pods[ns], func(p *corev1.Pod) bool { return p.Spec.HostNetwork == hostNetwork && matches(labels.Set(p.Labels)) })
		})
	}
	selector := readSelector(s)
	if selector.Empty() || has(selector.Matches, false) {
		return ""
	}
	if has(selector.Matches, true) {
		return "the pods with " + selector.String() + " are on their machine's own network, where no policy selects them"
	}
	where := "the selected namespaces"
	if len(namespaces) == 1 {
		where = "namespace " + namespaces[0]
	}
	conditions, _ := selector.Requirements()
	for _, one := range conditions {
		if !has(one.Matches, false) {
			return "no pod in " + where + " has " + one.String()
		}
	}
	return "no pod in " + where + " has all of " + selector.String()
}

// readSelector returns the selector; none, or one that the API would not let in, has no conditions.
func readSelector(s *metav1.LabelSelector) labels.Selector {
	out, err := metav1.LabelSelectorAsSelector(s)
	if s == nil || err != nil {
		return labels.Everything()
	}
	return out
}
