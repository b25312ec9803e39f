package nodelifecycle

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/member"
)

// Health tells whether a node's kubelet can be reached.
type Health int

// The states of a node's kubelet.
const (
	// Reachable means that there is no sign of trouble.
	Reachable Health = iota
	// Hung means that the machine responds, but its kubelet has not for longer
	// than a restart takes. Its containers may still run, so its pods are
	// evicted as from a node that is not ready, never deleted by force.
	Hung
	// Lost means that neither the kubelet nor the machine responds.
	Lost
	// Fenced means that the machine is Lost, and that its guard has ended the pods that must
	// not run twice.
	Fenced
	// OutOfService means that the node is not ready and a user has marked the
	// machine as switched off by a taint (KEP-2268).
	OutOfService
)

// healthOf derives the health of a peer's kubelet from the membership.
func healthOf(p *member.Peer, now time.Time) Health {
	switch {
	case p.State == member.Dead, p.State == member.Left:
		return Lost
	case p.Overdue(now):
		return Hung
	default:
		return Reachable
	}
}

const (
	lostReason  = "NodeStatusUnknown"
	lostMessage = "Kubelet stopped posting node status."
	hungReason  = "KubeletNotResponding"
	hungMessage = "The machine responds, but its kubelet does not."
)

// Conditions returns the conditions of a node whose kubelet does not report
// them itself. seen is the time at which the kubelet was last known to be
// alive; it becomes their heartbeat. changed reports whether they differ from
// have, which stays unchanged.
func Conditions(have []corev1.NodeCondition, health Health, seen, now time.Time) (out []corev1.NodeCondition, changed bool) {
	at := metav1.NewTime(now)
	set := func(t corev1.NodeConditionType, status corev1.ConditionStatus, reason, message string) {
		c := findCondition(out, t)
		if c == nil {
			out = append(out, corev1.NodeCondition{Type: t})
			c = &out[len(out)-1]
		}
		if c.Status != status {
			c.Status, c.Reason, c.Message, c.LastTransitionTime = status, reason, message, at
			if seen.After(c.LastHeartbeatTime.Time) {
				c.LastHeartbeatTime = metav1.NewTime(seen)
			}
			changed = true
		}
	}
	out = slices.Clone(have)
	switch health {
	case Lost:
		for _, t := range []corev1.NodeConditionType{
			corev1.NodeReady, corev1.NodeMemoryPressure, corev1.NodeDiskPressure, corev1.NodePIDPressure,
		} {
			set(t, corev1.ConditionUnknown, lostReason, lostMessage)
		}
	case Hung:
		set(corev1.NodeReady, corev1.ConditionFalse, hungReason, hungMessage)
	default:
	}
	return out, changed
}

func findCondition(all []corev1.NodeCondition, t corev1.NodeConditionType) *corev1.NodeCondition {
	for i := range all {
		if all[i].Type == t {
			return &all[i]
		}
	}
	return nil
}

func readyStatus(node *corev1.Node) corev1.ConditionStatus {
	if c := findCondition(node.Status.Conditions, corev1.NodeReady); c != nil {
		return c.Status
	}
	return ""
}

// excludeDisruptionLabel is upstream's label for nodes that may come and go at
// any time.
const excludeDisruptionLabel = "node.kubernetes.io/exclude-disruption"

// MassLoss reports whether so many nodes are not ready that evictions would do
// harm: the cause is probably this peer's own network, or common to all nodes,
// and then the pods have nowhere to go. The rule is upstream's: all nodes, or
// at least three and that share. The membership counts beside the conditions, because
// those are written one node at a time.
func MassLoss(nodes []*corev1.Node, peers []member.Peer, share float64, now time.Time) bool {
	down, total := 0, 0
	for _, n := range nodes {
		ready := readyStatus(n)
		if _, ok := n.Labels[excludeDisruptionLabel]; ok || ready == "" {
			continue
		}
		total++
		if p := member.Find(peers, n.Name); ready != corev1.ConditionTrue || (p != nil && healthOf(p, now) != Reachable) {
			down++
		}
	}
	return total > 0 && (down == total || (down > 2 && float64(down) >= share*float64(total)))
}
