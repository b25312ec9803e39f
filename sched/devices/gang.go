package devices

import (
	"slices"

	"k8s.io/dynamic-resource-allocation/resourceclaim"

	"skein.dev/skein/sched/decide"
)

// Beside implements decide.Devices. It holds nothing: the other pods' gang may not fit after all.
func (r *Request) Beside(placed []decide.Placement) decide.Devices {
	inventory := *r.inventory
	inventory.Held = slices.Clone(inventory.Held)
	for _, at := range placed {
		if other, ok := at.Pod.Devices.(*Request); ok && other.Placement(at.Node.Name) != nil {
			inventory.Held = append(inventory.Held, other.Placement(at.Node.Name))
		}
	}
	return r.renew(&inventory)
}

// GiveUpClaims adds those that are reserved for the pod to [Request.Unusable]: its gang does not
// fit, and holds no devices while it waits.
func (r *Request) GiveUpClaims() {
	for _, c := range r.claims {
		if resourceclaim.IsReservedForPod(r.pod, c.Object, false) && !slices.Contains(r.unusable, c.Object) {
			r.unusable = append(r.unusable, c.Object)
		}
	}
}
