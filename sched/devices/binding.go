package devices

import (
	"slices"
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// Binding is the state of the binding conditions of a claim's devices (KEP-5007): a driver that
// has to attach a device first says by them when the pod may be bound.
type Binding int

// The states of binding conditions.
const (
	BindingReady   Binding = iota // all are met, or there are none
	BindingPending                // the driver is still at work
	BindingFailed                 // it says that it has failed, or has had bindingTimeout
)

// bindingTimeout is upstream's default.
const bindingTimeout = 10 * time.Minute

// CheckBinding returns the state of the claim's binding conditions.
func CheckBinding(c *resourcev1.ResourceClaim, now time.Time) Binding {
	a := c.Status.Allocation
	if a == nil {
		return BindingReady
	}
	state := BindingReady
	for _, d := range a.Devices.Results {
		conditions := findConditions(c, &d)
		isTrue := func(name string) bool { return meta.IsStatusConditionTrue(conditions, name) }
		if slices.ContainsFunc(d.BindingFailureConditions, isTrue) {
			return BindingFailed
		}
		if slices.ContainsFunc(d.BindingConditions, func(name string) bool { return !isTrue(name) }) {
			state = BindingPending
		}
	}
	if state == BindingPending && a.AllocationTimestamp != nil && now.Sub(a.AllocationTimestamp.Time) > bindingTimeout {
		return BindingFailed
	}
	return state
}

// findConditions returns what the driver reports of an allocated device.
func findConditions(c *resourcev1.ResourceClaim, d *resourcev1.DeviceRequestAllocationResult) []metav1.Condition {
	for _, s := range c.Status.Devices {
		if s.Driver == d.Driver && s.Pool == d.Pool && s.Device == d.Device && ptr.Deref(s.ShareID, "") == string(ptr.Deref(d.ShareID, "")) {
			return s.Conditions
		}
	}
	return nil
}
