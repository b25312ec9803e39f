package nodelifecycle

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// isConditionTaint reports whether a taint key follows from the node's
// conditions; users manage all others.
func isConditionTaint(key string) bool {
	switch key {
	case corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable, corev1.TaintNodeMemoryPressure,
		corev1.TaintNodeDiskPressure, corev1.TaintNodePIDPressure, corev1.TaintNodeNetworkUnavailable,
		corev1.TaintNodeUnschedulable:
		return true
	}
	return false
}

// Taints returns the node's taints as its conditions require them. Taints of
// users stay, and so do the times of those that were there before. Without
// execute no NoExecute taint is added for the kubelet's state, and existing
// ones are removed.
func Taints(node *corev1.Node, execute bool, now time.Time) []corev1.Taint {
	var out []corev1.Taint
	want := taintsByConditions(node)
	if !execute {
		want = slices.DeleteFunc(want, func(t corev1.Taint) bool { return t.Effect == corev1.TaintEffectNoExecute })
	}
	for _, t := range node.Spec.Taints {
		if !isConditionTaint(t.Key) || removeTaint(&want, t) {
			out = append(out, t)
		}
	}
	for _, t := range want {
		t.TimeAdded = &metav1.Time{Time: now}
		out = append(out, t)
	}
	return out
}

// removeTaint removes t from want and reports whether it was there.
func removeTaint(want *[]corev1.Taint, t corev1.Taint) bool {
	for i, w := range *want {
		if w.Key == t.Key && w.Effect == t.Effect {
			*want = append((*want)[:i], (*want)[i+1:]...)
			return true
		}
	}
	return false
}

func taintsByConditions(node *corev1.Node) []corev1.Taint {
	var out []corev1.Taint
	add := func(key string, effects ...corev1.TaintEffect) {
		for _, e := range effects {
			out = append(out, corev1.Taint{Key: key, Effect: e})
		}
	}
	switch readyStatus(node) {
	case corev1.ConditionFalse:
		add(corev1.TaintNodeNotReady, corev1.TaintEffectNoSchedule, corev1.TaintEffectNoExecute)
	case corev1.ConditionUnknown:
		add(corev1.TaintNodeUnreachable, corev1.TaintEffectNoSchedule, corev1.TaintEffectNoExecute)
	case corev1.ConditionTrue:
	default: // the kubelet has not reported yet
		add(corev1.TaintNodeNotReady, corev1.TaintEffectNoSchedule)
	}
	pressure := map[corev1.NodeConditionType]string{
		corev1.NodeMemoryPressure:     corev1.TaintNodeMemoryPressure,
		corev1.NodeDiskPressure:       corev1.TaintNodeDiskPressure,
		corev1.NodePIDPressure:        corev1.TaintNodePIDPressure,
		corev1.NodeNetworkUnavailable: corev1.TaintNodeNetworkUnavailable,
	}
	for _, c := range node.Status.Conditions { // in the order of the conditions, so that the result is deterministic
		if key, ok := pressure[c.Type]; ok && c.Status == corev1.ConditionTrue {
			add(key, corev1.TaintEffectNoSchedule)
		}
	}
	if node.Spec.Unschedulable {
		add(corev1.TaintNodeUnschedulable, corev1.TaintEffectNoSchedule)
	}
	return out
}

// hasEvictingTaint reports whether the state of the node's kubelet evicts its
// pods.
func hasEvictingTaint(all []corev1.Taint) bool {
	return hasNoExecuteTaint(all, corev1.TaintNodeUnreachable) || hasNoExecuteTaint(all, corev1.TaintNodeNotReady)
}

func hasNoExecuteTaint(all []corev1.Taint, key string) bool {
	return slices.ContainsFunc(all, func(t corev1.Taint) bool { return t.Key == key && t.Effect == corev1.TaintEffectNoExecute })
}

func isTainted(node *corev1.Node, key string) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key })
}
