package admission

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
	"k8s.io/utils/ptr"

	"skein.dev/skein/kubelet/spec"
)

// Resize is a pod that waits for the resources in its spec.
type Resize struct {
	Pod   *corev1.Pod
	Since time.Time
}

// Precedes reports whether r gets room before other (KEP-1287): by priority, then Guaranteed
// pods first, then who has waited longer.
func (r Resize) Precedes(other Resize) bool {
	rankQOS := func(pod *corev1.Pod) int {
		if spec.QOS(pod) == corev1.PodQOSGuaranteed {
			return 0
		}
		return 1
	}
	return cmp.Or(
		cmp.Compare(ptr.Deref(other.Pod.Spec.Priority, 0), ptr.Deref(r.Pod.Spec.Priority, 0)),
		cmp.Compare(rankQOS(r.Pod), rankQOS(other.Pod)),
		r.Since.Compare(other.Since),
	) < 0
}

// Grows reports whether the pod requests more CPU or memory than before.
func Grows(before, pod *corev1.Pod) bool {
	was, is := resource.PodRequests(before, resource.PodResourcesOptions{}), resource.PodRequests(pod, resource.PodResourcesOptions{})
	return is.Cpu().Cmp(*was.Cpu()) > 0 || is.Memory().Cmp(*was.Memory()) > 0
}
