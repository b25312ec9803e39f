package devicetaint

import (
	"testing"
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestEvictionFollowsTaintsAndTolerations(t *testing.T) {
	added := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	slice := func(generation int64, effect resourcev1.DeviceTaintEffect) *resourcev1.ResourceSlice {
		return &resourcev1.ResourceSlice{Spec: resourcev1.ResourceSliceSpec{
			Pool:    resourcev1.ResourcePool{Generation: generation},
			Devices: []resourcev1.Device{{Name: "a", Taints: []resourcev1.DeviceTaint{{Key: "hot", Effect: effect, TimeAdded: &metav1.Time{Time: added}}}}},
		}}
	}
	tolerate := func(key string, seconds *int64) resourcev1.DeviceToleration {
		return resourcev1.DeviceToleration{Key: key, Operator: resourcev1.DeviceTolerationOpExists, TolerationSeconds: seconds}
	}
	evicting := []*resourcev1.ResourceSlice{slice(1, resourcev1.DeviceTaintEffectNoExecute)}
	for name, row := range map[string]struct {
		slices      []*resourcev1.ResourceSlice
		tolerations []resourcev1.DeviceToleration
		evicts      bool
		due         time.Time
	}{
		"NoExecute evicts at once":          {slices: evicting, tolerations: []resourcev1.DeviceToleration{tolerate("cold", nil)}, evicts: true},
		"a toleration keeps the pod":        {slices: evicting, tolerations: []resourcev1.DeviceToleration{tolerate("hot", new(int64(5))), tolerate("hot", nil)}},
		"only the newest generation counts": {slices: append([]*resourcev1.ResourceSlice{slice(2, resourcev1.DeviceTaintEffectNoSchedule)}, evicting...)},
		"the shortest limit counts": {
			slices: evicting, tolerations: []resourcev1.DeviceToleration{tolerate("hot", new(int64(60))), tolerate("", new(int64(5)))},
			evicts: true, due: added.Add(5 * time.Second),
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := &resourcev1.AllocationResult{}
			a.Devices.Results = []resourcev1.DeviceRequestAllocationResult{{Device: "a", Tolerations: row.tolerations}}
			got := planEviction(a, listPublished(row.slices), nil)
			if (got != nil) != row.evicts || got != nil && !got.due.Equal(row.due) {
				t.Errorf("got %+v, want an eviction (%v) at %v", got, row.evicts, row.due)
			}
		})
	}
}
