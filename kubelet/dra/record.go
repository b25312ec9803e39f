package dra

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	"k8s.io/utils/ptr"
)

// checkpoint is what survives the kubelet.
type checkpoint struct {
	// Drivers have registered here, and their ResourceSlices were not removed since.
	Drivers []string `json:"drivers,omitempty"`
	Claims  []*claim `json:"claims,omitempty"`
}

// claim is the record of a ResourceClaim that drivers may have prepared.
type claim struct {
	UID       types.UID         `json:"uid"`
	Namespace string            `json:"namespace"`
	Name      string            `json:"name"`
	Pods      []types.UID       `json:"pods"`
	Allocated []allocatedDevice `json:"allocated,omitempty"`
	// Answered is set once Devices has the answers of all its drivers.
	Answered bool     `json:"answered,omitempty"`
	Devices  []Device `json:"devices,omitempty"`
}

// DeviceID names a device in the whole cluster.
type DeviceID struct {
	Driver string `json:"driver"`
	Pool   string `json:"pool"`
	Name   string `json:"name"`
}

// String returns driver/pool/name.
func (id DeviceID) String() string { return id.Driver + "/" + id.Pool + "/" + id.Name }

// allocatedDevice is a device that the scheduler has given to a claim.
type allocatedDevice struct {
	DeviceID

	// Shared is set if other claims may have it, too: by shares, or as this one has admin access.
	Shared bool `json:"shared,omitempty"`
}

// Device is a device that a driver has prepared.
type Device struct {
	DeviceID

	ShareID *string `json:"shareID,omitempty"`
	// Requests are those of the claim that it is for; none means all.
	Requests []string `json:"requests,omitempty"`
	// CDI has the names by which the runtime finds what to give to containers.
	CDI []string `json:"cdi,omitempty"`
}

// newClaim returns the record for a pod's claim, or why the pod may not use it. generated says
// that the claim was made from a template.
func newClaim(pod *corev1.Pod, rc *resourcev1.ResourceClaim, generated bool) (*claim, error) {
	if generated {
		if err := resourceclaim.IsForPod(pod, rc, false); err != nil {
			return nil, err
		}
	}
	if rc.Status.Allocation == nil || !resourceclaim.IsReservedForPod(pod, rc, false) {
		return nil, fmt.Errorf("pod %s (%s) is not allowed to use ResourceClaim %s (%s)", pod.Name, pod.UID, rc.Name, rc.UID)
	}
	// A pod may name its node itself, and is reserved for all the same. Drivers go by the names of
	// devices, which other nodes have too: here they may be somebody else's.
	if s := rc.Status.Allocation.NodeSelector; s != nil && !slices.ContainsFunc(s.NodeSelectorTerms, func(t corev1.NodeSelectorTerm) bool {
		return allowsNodeName(t, pod.Spec.NodeName)
	}) {
		return nil, fmt.Errorf("ResourceClaim %s has devices of another node", rc.Name)
	}
	c := &claim{UID: rc.UID, Namespace: rc.Namespace, Name: rc.Name}
	for _, r := range rc.Status.Allocation.Devices.Results {
		c.Allocated = append(c.Allocated, allocatedDevice{DeviceID{r.Driver, r.Pool, r.Device}, r.ShareID != nil || ptr.Deref(r.AdminAccess, false)})
	}
	return c, nil
}

// allowsNodeName reports whether a term's fields, which are all metadata.name, leave the node in.
// Labels are not compared: they may change while a pod has its devices.
func allowsNodeName(t corev1.NodeSelectorTerm, node string) bool {
	return !slices.ContainsFunc(t.MatchFields, func(f corev1.NodeSelectorRequirement) bool {
		return slices.Contains(f.Values, node) != (f.Operator == corev1.NodeSelectorOpIn)
	})
}

// checkConflict returns why want cannot be prepared while c is. The scheduler takes a pod that
// was deleted by force for gone and gives its devices away; only the node knows that its
// containers still run.
func (c *claim) checkConflict(want *claim) error {
	switch {
	case c.UID == want.UID && slices.Equal(c.Allocated, want.Allocated):
		return nil
	case c.UID == want.UID:
		return fmt.Errorf("ResourceClaim %s is still prepared with its previous devices", c.Name)
	case c.Namespace == want.Namespace && c.Name == want.Name:
		return fmt.Errorf("old ResourceClaim with same name %s and different UID %s still exists", c.Name, c.UID)
	}
	for _, device := range want.Allocated {
		if !device.Shared && slices.Contains(c.Allocated, device) {
			return fmt.Errorf("device %s of ResourceClaim %s is still prepared for another claim", device.DeviceID, want.Name)
		}
	}
	return nil
}

// addPod records that a pod uses the claims.
func (s *checkpoint) addPod(pod types.UID, claims []*claim) error {
	for _, want := range claims {
		for _, c := range s.Claims {
			if err := c.checkConflict(want); err != nil {
				return err
			}
		}
		c := s.findClaim(want.UID)
		if c == nil {
			c = new(*want)
			s.Claims = append(s.Claims, c)
		}
		if !slices.Contains(c.Pods, pod) {
			c.Pods = append(c.Pods, pod)
		}
	}
	return nil
}

// removePod forgets that a pod uses claims, and the claims that no other pod uses.
func (s *checkpoint) removePod(pod types.UID) {
	for _, c := range s.Claims {
		c.Pods = slices.DeleteFunc(c.Pods, func(uid types.UID) bool { return uid == pod })
	}
	s.Claims = slices.DeleteFunc(s.Claims, func(c *claim) bool { return len(c.Pods) == 0 })
}

// findClaim returns the record of a claim, or nil.
func (s *checkpoint) findClaim(uid types.UID) *claim {
	for _, c := range s.Claims {
		if c.UID == uid {
			return c
		}
	}
	return nil
}

// listClaims returns the records of a pod's claims.
func (s *checkpoint) listClaims(pod types.UID) []*claim {
	var out []*claim
	for _, c := range s.Claims {
		if slices.Contains(c.Pods, pod) {
			out = append(out, c)
		}
	}
	return out
}

// Holds reports whether claims may be prepared for the pod.
func (d *Drivers) Holds(pod types.UID) bool { return len(d.state.Get().listClaims(pod)) > 0 }

// ListPods returns the pods for which claims may be prepared; a pod may be named several times.
func (d *Drivers) ListPods() []types.UID {
	var out []types.UID
	for _, c := range d.state.Get().Claims {
		out = append(out, c.Pods...)
	}
	return out
}
