package quota

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/dra"
)

// Devices returns the usage of a ResourceClaim: itself, and for each DeviceClass the largest number
// of devices that it may get. These also count as the class's extended resources, but for what the
// claim's owner (nil if that is no pod) has asked for as such and is charged with already.
func Devices(c *resourcev1.ResourceClaim, classes []*resourcev1.DeviceClass, owner *corev1.Pod, now time.Time) corev1.ResourceList {
	out := corev1.ResourceList{countPrefix + "resourceclaims.resource.k8s.io": oneObject()}
	var charged corev1.ResourceList
	if owner != nil && dra.IsExtendedClaimOf(c, owner) {
		charged = Pod(owner, now)
	}
	add := func(name string, n int64) {
		paid := charged[corev1.ResourceName(name)]
		if n -= paid.Value(); n > 0 {
			out[corev1.ResourceName(name)] = *resource.NewQuantity(n, resource.DecimalSI)
		}
	}
	counts := countDevices(c)
	for class, n := range counts {
		add(class+corev1.ResourceClaimsPerClass, n)
		add(requests+resourcev1.ResourceDeviceClassPrefix+class, n)
	}
	for _, class := range classes {
		if name := class.Spec.ExtendedResourceName; name != nil {
			add(requests+*name, counts[class.Name])
		}
	}
	return out
}

// countDevices returns the largest number of devices that the claim may get, by class.
func countDevices(c *resourcev1.ResourceClaim) map[string]int64 {
	counts := map[string]int64{}
	for _, r := range c.Spec.Devices.Requests {
		most := map[string]int64{}
		want := func(class string, mode resourcev1.DeviceAllocationMode, count int64) {
			if mode == resourcev1.DeviceAllocationModeAll {
				count = resourcev1.AllocationResultsMaxSize
			}
			most[class] = max(most[class], min(count, 1<<32)) // no sum overflows
		}
		if r.Exactly != nil {
			want(r.Exactly.DeviceClassName, r.Exactly.AllocationMode, r.Exactly.Count)
		}
		for _, alternative := range r.FirstAvailable {
			want(alternative.DeviceClassName, alternative.AllocationMode, alternative.Count)
		}
		for class, n := range most {
			counts[class] += n
		}
	}
	return counts
}

// findOwner returns the pod that controls the claim, nil if none does.
func findOwner(c *resourcev1.ResourceClaim, pods []*corev1.Pod) *corev1.Pod {
	if i := slices.IndexFunc(pods, func(p *corev1.Pod) bool { return metav1.IsControlledBy(c, p) }); i >= 0 {
		return pods[i]
	}
	return nil
}
