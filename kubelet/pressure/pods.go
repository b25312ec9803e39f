package pressure

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"skein.dev/skein/api/mirrorpod"
)

// systemCriticalPriority is the lowest priority of critical pods, that of
// system-cluster-critical.
const systemCriticalPriority = 2_000_000_000

// Critical reports whether the pod is never evicted because of its priority, or because
// it is static: nothing would start it elsewhere.
func Critical(pod *corev1.Pod) bool {
	return mirrorpod.IsStatic(pod) || pod.Spec.Priority != nil && *pod.Spec.Priority >= systemCriticalPriority
}

// Usage is a pod's usage of the resource that runs short.
type Usage struct {
	Pod *corev1.Pod
	// Used and Requested are amounts of that resource. Requested is 0 for
	// inodes and process ids, which cannot be requested.
	Used, Requested int64
	// Containers has the usage of each container, by name, as far as it is
	// known.
	Containers map[string]int64
}

// PodToEvict returns the pod to evict when r runs short, or nil. Pods that
// exceed their requests come first, then those with the lowest priority, then
// those that exceed their requests the most.
func PodToEvict(r corev1.ResourceName, pods []Usage) *Usage {
	exceeds := func(u *Usage) int {
		if r == "pids" || u.Used > u.Requested {
			return 0
		}
		return 1
	}
	var worst *Usage
	for i := range pods {
		u := &pods[i]
		if Critical(u.Pod) {
			continue
		}
		if worst == nil || cmp.Or(
			cmp.Compare(exceeds(u), exceeds(worst)),
			cmp.Compare(podPriority(u.Pod), podPriority(worst.Pod)),
			cmp.Compare(worst.Used-worst.Requested, u.Used-u.Requested),
		) < 0 {
			worst = u
		}
	}
	return worst
}

// podPriority returns the pod's priority, 0 if it has none.
func podPriority(pod *corev1.Pod) int32 {
	if p := pod.Spec.Priority; p != nil {
		return *p
	}
	return 0
}

// EvictionMessage returns the status message of an evicted pod, in upstream's
// words.
func EvictionMessage(s Short, u *Usage) string {
	r := s.Threshold.Signal.Resource()
	format := resource.BinarySI
	if r == "pids" || r == "inodes" {
		format = resource.DecimalSI
	}
	amount := func(n int64) string { return resource.NewQuantity(n, format).String() }
	var out strings.Builder
	fmt.Fprintf(&out, "The node was low on resource: %s. Threshold quantity: %s, available: %s. ",
		r, amount(s.Threshold.MinAvailable(s.Sample)), amount(s.Sample.Available))
	for i := range u.Pod.Spec.Containers {
		c := &u.Pod.Spec.Containers[i]
		request := c.Resources.Requests[r]
		if used, ok := u.Containers[c.Name]; ok && used > request.Value() {
			fmt.Fprintf(&out, "Container %s was using %s, request is %s, has larger consumption of %s. ", c.Name, amount(used), request.String(), r)
		}
	}
	return out.String()
}

// RefusalMessage returns why a node with these conditions does not admit the
// pod, or "". Memory pressure keeps out only best-effort pods.
func RefusalMessage(conditions []corev1.NodeConditionType, pod *corev1.Pod, bestEffort bool) string {
	if len(conditions) == 0 || Critical(pod) {
		return ""
	}
	tolerates := slices.ContainsFunc(pod.Spec.Tolerations, func(t corev1.Toleration) bool {
		anyKey := t.Key == "" && t.Operator == corev1.TolerationOpExists
		return (anyKey || t.Key == corev1.TaintNodeMemoryPressure && t.Value == "") && (t.Effect == "" || t.Effect == corev1.TaintEffectNoSchedule)
	})
	if len(conditions) == 1 && conditions[0] == corev1.NodeMemoryPressure && (!bestEffort || tolerates) {
		return ""
	}
	return fmt.Sprintf("The node had condition: %v. ", conditions)
}
