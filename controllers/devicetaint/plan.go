package devicetaint

import (
	"fmt"
	"slices"
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/dra"
)

// published has the devices of the newest generation of each pool, with their own taints.
type published map[offer][]resourcev1.DeviceTaint

// offer is a device as the slices of one node have it, or those of none (""). A node may write slices
// of any pool, so they must neither taint the devices of other nodes nor outdate their taints.
type offer struct {
	dra.Device

	node string
}

func listPublished(all []*resourcev1.ResourceSlice) published {
	poolOf := func(s *resourcev1.ResourceSlice) offer {
		return offer{dra.Device{Driver: s.Spec.Driver, Pool: s.Spec.Pool.Name}, ptr.Deref(s.Spec.NodeName, "")}
	}
	newest := map[offer]int64{}
	for _, s := range all {
		newest[poolOf(s)] = max(newest[poolOf(s)], s.Spec.Pool.Generation)
	}
	out := published{}
	for _, s := range all {
		if s.Spec.Pool.Generation != newest[poolOf(s)] {
			continue
		}
		for i := range s.Spec.Devices {
			device := poolOf(s)
			device.Name = s.Spec.Devices[i].Name
			out[device] = s.Spec.Devices[i].Taints
		}
	}
	return out
}

// eviction says when the users of a claim have to go.
type eviction struct {
	due   time.Time
	rules []*resourcev1.DeviceTaintRule // those among the causes
}

// planEviction returns the eviction for a claim's users on a node, nil if they tolerate all NoExecute
// taints of its devices for ever. A rule also reaches devices that are no longer published.
func planEviction(a *resourcev1.AllocationResult, node string, devices published, rules []*resourcev1.DeviceTaintRule) (e *eviction) {
	evicts := func(d *resourcev1.DeviceRequestAllocationResult, taint resourcev1.DeviceTaint) bool {
		due, ever := findEvictionTime(taint, d.Tolerations)
		switch {
		case ever && e == nil:
			e = &eviction{due: due}
		case ever && due.Before(e.due):
			e.due = due
		}
		return ever
	}
	for i := range a.Devices.Results {
		d := &a.Devices.Results[i]
		for _, taint := range slices.Concat(devices[offer{deviceOf(d), ""}], devices[offer{deviceOf(d), node}]) {
			evicts(d, taint)
		}
		for _, rule := range rules {
			if deviceOf(d).IsSelectedBy(rule) && evicts(d, rule.Spec.Taint) {
				e.rules = append(e.rules, rule)
			}
		}
	}
	return e
}

func deviceOf(d *resourcev1.DeviceRequestAllocationResult) dra.Device {
	return dra.Device{Driver: d.Driver, Pool: d.Pool, Name: d.Device}
}

// findEvictionTime returns when the taint is no longer tolerated. Of several tolerations one
// without a limit counts, else the shortest.
func findEvictionTime(taint resourcev1.DeviceTaint, tolerations []resourcev1.DeviceToleration) (due time.Time, ever bool) {
	if taint.Effect != resourcev1.DeviceTaintEffectNoExecute {
		return due, false
	}
	const century = 100 * 365 * 24 * 3600 // more seconds could overflow a Duration
	var seconds []int64
	for _, t := range tolerations {
		switch {
		case !resourceclaim.ToleratesTaint(t, taint):
		case t.TolerationSeconds == nil:
			return due, false
		default:
			seconds = append(seconds, min(max(*t.TolerationSeconds, 0), century))
		}
	}
	if len(seconds) == 0 || taint.TimeAdded == nil {
		return due, true
	}
	return taint.TimeAdded.Add(time.Duration(slices.Min(seconds)) * time.Second), true
}

// tally is what a rule does, or would do with the effect NoExecute.
type tally struct {
	published, allocated int // devices
	pending, evicted     int // pods
}

// describeRule returns the condition EvictionInProgress of a rule.
func describeRule(rule *resourcev1.DeviceTaintRule, t tally) metav1.Condition {
	c := metav1.Condition{Type: resourcev1.DeviceTaintConditionEvictionInProgress, Status: metav1.ConditionFalse, ObservedGeneration: rule.Generation}
	switch effect := rule.Spec.Taint.Effect; {
	case effect == resourcev1.DeviceTaintEffectNone:
		c.Reason = "NoEffect"
		c.Message = fmt.Sprintf("When the rule was set, it selected %d published and %d allocated device(s); NoExecute would have evicted %d pod(s).", t.published, t.allocated, t.pending)
	case effect != resourcev1.DeviceTaintEffectNoExecute:
		c.Reason, c.Message = "OtherEffect", "Only the effect NoExecute evicts pods."
	case t.pending > 0:
		c.Status, c.Reason, c.Message = metav1.ConditionTrue, "PodsPendingEviction", fmt.Sprintf("%d pod(s) still need to be evicted.", t.pending)
	case t.evicted > 0:
		c.Reason, c.Message = "Completed", fmt.Sprintf("%d pod(s) were evicted since the controller started.", t.evicted)
	default:
		c.Reason, c.Message = "NotStarted", "No pods need to be evicted."
	}
	return c
}
