package devices

import (
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	resourcehelper "k8s.io/component-helpers/resource"

	"skein.dev/skein/api/dra"
)

// FindClasses returns the name of the class for each extended resource of the pod that has one.
func FindClasses(classes []*resourcev1.DeviceClass, pod *corev1.Pod) map[corev1.ResourceName]string {
	out := map[corev1.ResourceName]string{}
	for name, amount := range resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{}) {
		if class := dra.FindClass(classes, name); class != nil && !amount.IsZero() {
			out[name] = class.Name
		}
	}
	return out
}

// Provides implements decide.Devices.
func (r *Request) Provides(resource corev1.ResourceName) bool { return r.classes[resource] != "" }

// addExtendedResources notes which extended resources have a class. If an earlier attempt has left
// a claim for them, that is used, or else has to go first.
func (r *Request) addExtendedResources() error {
	r.classes = FindClasses(r.inventory.Classes, r.pod)
	left, ok := r.inventory.findClaim(r.pod.Namespace, dra.ExtendedClaimName(r.pod))
	if !ok {
		return nil
	}
	if !dra.IsExtendedClaimOf(left.Object, r.pod) {
		return fmt.Errorf("resourceclaim %q was not created for the pod", left.Object.Name)
	}
	if left.Object.DeletionTimestamp != nil {
		return fmt.Errorf("resourceclaim %q is being deleted", left.Object.Name)
	}
	asked := left.Object.Spec.Devices.Requests
	claimed := maps.Clone(r.classes)
	maps.DeleteFunc(claimed, func(_ corev1.ResourceName, class string) bool {
		return !slices.ContainsFunc(asked, func(d resourcev1.DeviceRequest) bool { return d.Exactly != nil && d.Exactly.DeviceClassName == class })
	})
	claim, status := newExtendedClaim(r.pod, claimed)
	if left.Allocation == nil || !equality.Semantic.DeepEqual(claim.Spec.Devices.Requests, asked) {
		r.unusable = append(r.unusable, left.Object)
		return fmt.Errorf("resourceclaim %q from an earlier attempt is waiting to be deleted", left.Object.Name)
	}
	r.classes, r.claims, r.extended = claimed, append(r.claims, left), status
	return nil
}

// claimExtendedResources adds a claim for the extended resources that no device plugin of the node offers.
func (r *Request) claimExtendedResources(p *Placement, node *corev1.Node) {
	missing := maps.Clone(r.classes)
	maps.DeleteFunc(missing, func(name corev1.ResourceName, _ string) bool {
		offered := node.Status.Allocatable[name]
		return !offered.IsZero()
	})
	if claim, status := newExtendedClaim(r.pod, missing); len(status.RequestMappings) > 0 {
		p.Claims, p.Extended = append(p.Claims, Claim{Object: claim}), status
	}
}

// newExtendedClaim returns the claim for some extended resources of a pod, given with their
// classes, and which container gets which of its requests.
func newExtendedClaim(pod *corev1.Pod, classes map[corev1.ResourceName]string) (*resourcev1.ResourceClaim, *corev1.PodExtendedResourceClaimStatus) {
	claim := dra.NewClaim(pod, dra.ExtendedClaimName(pod))
	claim.Annotations[resourcev1.ExtendedResourceClaimAnnotation] = "true"
	status := &corev1.PodExtendedResourceClaimStatus{ResourceClaimName: claim.Name}
	containers := slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers)
	for _, resource := range slices.Sorted(maps.Keys(classes)) {
		nameRequest := func(container int) string { // as upstream does: drivers show these names to containers
			names := slices.Sorted(maps.Keys(containers[container].Resources.Requests))
			return fmt.Sprintf("container-%d-request-%d", container, slices.Index(names, resource))
		}
		counts, uses := shareDevices(containers, len(pod.Spec.InitContainers), resource)
		for i := range containers {
			if counts[i] > 0 {
				claim.Spec.Devices.Requests = append(claim.Spec.Devices.Requests, resourcev1.DeviceRequest{
					Name: nameRequest(i),
					Exactly: &resourcev1.ExactDeviceRequest{
						DeviceClassName: classes[resource], AllocationMode: resourcev1.DeviceAllocationModeExactCount, Count: counts[i],
					},
				})
			}
			for _, owner := range uses[i] {
				status.RequestMappings = append(status.RequestMappings, corev1.ContainerExtendedResourceRequest{
					ContainerName: containers[i].Name, ResourceName: string(resource), RequestName: nameRequest(owner),
				})
			}
		}
	}
	return claim, status
}

// shareDevices returns how many devices are requested in the name of each container, and whose
// requests each container uses. The first inits containers are init containers. One of those that
// ends before the next starts borrows from containers that start later; all for which that is not
// enough share one more request.
func shareDevices(containers []corev1.Container, inits int, resource corev1.ResourceName) (counts []int64, uses [][]int) {
	counts, uses = make([]int64, len(containers)), make([][]int, len(containers))
	var short []int // the containers that need more than they can borrow
	widest, most := 0, int64(0)
	for i, c := range slices.Backward(containers) {
		amount := c.Resources.Requests[resource]
		want := amount.Value()
		if want == 0 {
			continue
		}
		if i >= inits || c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			counts[i], uses[i] = want, []int{i}
			continue
		}
		for later := i + 1; later < len(containers) && want > 0; later++ {
			if counts[later] > 0 {
				uses[i], want = append(uses[i], later), want-counts[later]
			}
		}
		if want > 0 {
			short = append(short, i)
			if want >= most {
				widest, most = i, want
			}
		}
	}
	for _, i := range short {
		counts[widest], uses[i] = most, append(uses[i], widest)
	}
	return counts, uses
}
