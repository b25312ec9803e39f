// Package devices finds devices for the claims of a pod, node by node (upstream's plugin
// DynamicResources). The search itself is that of k8s.io/dynamic-resource-allocation.
//
// Its invariant: it offers no device, and no capacity of one, that a claim or a [Holds] has.
// It writes nothing.
package devices

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	"k8s.io/dynamic-resource-allocation/structured"
)

// The reasons why a node is refused, in upstream's words.
const (
	ReasonNoDevices = "cannot allocate all claims"
	ReasonElsewhere = "resourceclaim not available on the node"
)

// Claim is a claim of a pod with its devices.
type Claim struct {
	// Object is read-only. Without a UID it is still to be created.
	Object     *resourcev1.ResourceClaim
	Allocation *resourcev1.AllocationResult
	// Unwritten is set if the allocation is the scheduler's decision, which Object does not show.
	Unwritten bool
}

// Placement is what a pod gets on one node.
type Placement struct {
	Pod    *corev1.Pod
	Claims []Claim
	// Extended is for the pod's status; nil if no claim provides extended resources.
	Extended *corev1.PodExtendedResourceClaimStatus
}

// Request is what one pod claims, in one attempt to schedule it. It implements decide.Devices and
// is not safe for concurrent use.
type Request struct {
	inventory *Inventory
	pod       *corev1.Pod
	claims    []Claim // without an allocation where one is to be found
	search    searchFunc
	renew     func(*Inventory) *Request // makes the pod's request for another inventory
	// classes has the class for each extended resource of the pod that has one.
	classes map[corev1.ResourceName]string
	// extended is set if an earlier attempt has allocated the claim for extended resources.
	extended *corev1.PodExtendedResourceClaimStatus
	answers  map[string]answer // by node
	unusable []*resourcev1.ResourceClaim
	failure  string
}

// answer is a placement, or the reason why there is none.
type answer struct {
	placement *Placement
	refusal   string
}

// NewRequest looks up the pod's claims. If they keep it from all nodes [Request.Failure] says why.
// Searches end with ctx.
func NewRequest(ctx context.Context, inventory *Inventory, pod *corev1.Pod) *Request {
	r := &Request{inventory: inventory, pod: pod, search: inventory.newSearch(ctx), answers: map[string]answer{}}
	r.renew = func(other *Inventory) *Request { return NewRequest(ctx, other, pod) }
	err := r.addListedClaims()
	if err == nil {
		err = r.addExtendedResources()
	}
	if err != nil {
		r.failure = err.Error()
	}
	return r
}

// addListedClaims adds those of spec.resourceClaims.
func (r *Request) addListedClaims() error {
	for i := range r.pod.Spec.ResourceClaims {
		name, generated, err := resourceclaim.Name(r.pod, &r.pod.Spec.ResourceClaims[i])
		if err != nil {
			return err
		}
		if name == nil || slices.ContainsFunc(r.claims, func(c Claim) bool { return c.Object.Name == *name }) {
			continue // it is not needed, or listed twice
		}
		claim, ok := r.inventory.findClaim(r.pod.Namespace, *name)
		if !ok {
			return fmt.Errorf("could not find ResourceClaim %q", r.pod.Namespace+"/"+*name)
		}
		if generated {
			if err := resourceclaim.IsForPod(r.pod, claim.Object, false); err != nil {
				return err
			}
		}
		if err := r.checkClaim(claim); err != nil {
			return err
		}
		r.claims = append(r.claims, claim)
	}
	return nil
}

// checkClaim returns why the pod cannot have the claim on any node.
func (r *Request) checkClaim(c Claim) error {
	switch {
	case c.Object.DeletionTimestamp != nil:
		return fmt.Errorf("resourceclaim %q is being deleted", c.Object.Name)
	case len(c.Object.Status.ReservedFor) >= resourcev1.ResourceClaimReservedForMaxSize && !resourceclaim.IsReservedForPod(r.pod, c.Object, false):
		return fmt.Errorf("resourceclaim %q is already in use by the maximum number of pods", c.Object.Name)
	case c.Allocation != nil:
		return nil
	}
	checkClass := func(request, class string) error {
		if _, err := classList(r.inventory.Classes).Get(class); err != nil {
			return fmt.Errorf("request %s: %w", request, err)
		}
		return nil
	}
	for _, request := range c.Object.Spec.Devices.Requests {
		if request.Exactly != nil {
			if err := checkClass(request.Name, request.Exactly.DeviceClassName); err != nil {
				return err
			}
		}
		for _, alternative := range request.FirstAvailable {
			if err := checkClass(resourceclaim.CreateSubRequestRef(request.Name, alternative.Name), alternative.DeviceClassName); err != nil {
				return err
			}
		}
	}
	return nil
}

// Failure implements decide.Devices.
func (r *Request) Failure() string { return r.failure }

// Refusal implements decide.Devices.
func (r *Request) Refusal(node *corev1.Node) string {
	if r.failure != "" {
		return r.failure
	}
	a, ok := r.answers[node.Name]
	if !ok {
		a = r.tryNode(node)
		r.answers[node.Name] = a
	}
	return a.refusal
}

// Placement returns what the pod gets on a node that [Request.Refusal] has accepted, else nil.
func (r *Request) Placement(node string) *Placement { return r.answers[node].placement }

// Unusable returns the claims that are to be given up if the pod fits nowhere: their devices are
// out of reach from a node that would fit otherwise, or did not become ready.
func (r *Request) Unusable() []*resourcev1.ResourceClaim { return r.unusable }

// Rank implements decide.Devices.
func (r *Request) Rank(node string) (rank int64) {
	p := r.Placement(node)
	if p == nil {
		return 0
	}
	for _, c := range p.Claims {
		for _, request := range c.Object.Spec.Devices.Requests {
			for i, alternative := range request.FirstAvailable {
				name := resourceclaim.CreateSubRequestRef(request.Name, alternative.Name)
				if slices.ContainsFunc(c.Allocation.Devices.Results, func(d resourcev1.DeviceRequestAllocationResult) bool { return d.Request == name }) {
					rank += int64(resourcev1.FirstAvailableDeviceRequestMaxSize - i)
				}
			}
		}
	}
	return rank
}

func (r *Request) tryNode(node *corev1.Node) answer {
	if !r.checkAllocations(node) {
		return answer{refusal: ReasonElsewhere}
	}
	p := &Placement{Pod: r.pod, Claims: slices.Clone(r.claims), Extended: r.extended}
	if r.extended == nil {
		r.claimExtendedResources(p, node)
	}
	var open []*resourcev1.ResourceClaim
	for _, c := range p.Claims {
		if c.Allocation == nil {
			open = append(open, c.Object)
		}
	}
	if len(open) == 0 {
		return answer{placement: p}
	}
	found, err := r.search(node, open)
	switch {
	case errors.Is(err, structured.ErrFailedAllocationOnNode):
		return answer{refusal: err.Error()}
	case errors.Is(err, context.DeadlineExceeded):
		r.failure = fmt.Sprintf("node %s: timed out trying to allocate devices", node.Name)
		return answer{refusal: r.failure}
	case err != nil:
		r.failure = err.Error()
		return answer{refusal: r.failure}
	case len(found) != len(open):
		return answer{refusal: ReasonNoDevices}
	}
	for i := range p.Claims {
		if c := &p.Claims[i]; c.Allocation == nil {
			c.Allocation, c.Unwritten, found = &found[0], true, found[1:]
			c.Allocation.AllocationTimestamp = &metav1.Time{Time: r.inventory.Now}
		}
	}
	return answer{placement: p}
}

// checkAllocations reports whether the claims that have devices can be used on the node, and notes
// those that cannot.
func (r *Request) checkAllocations(node *corev1.Node) bool {
	usable := true
	for _, c := range r.claims {
		if c.Allocation == nil || isReachable(c.Allocation, node) && CheckBinding(c.Object, r.inventory.Now) != BindingFailed {
			continue
		}
		usable = false
		if !c.Unwritten && !slices.Contains(r.unusable, c.Object) {
			r.unusable = append(r.unusable, c.Object)
		}
	}
	return usable
}

func isReachable(a *resourcev1.AllocationResult, node *corev1.Node) bool {
	if a.NodeSelector == nil {
		return true
	}
	selector, err := nodeaffinity.NewNodeSelector(a.NodeSelector)
	return err == nil && selector.Match(node)
}
