package devicetaint

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/dra"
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
			got := planEviction(a, "n1", listPublished(row.slices), nil)
			if (got != nil) != row.evicts || got != nil && !got.due.Equal(row.due) {
				t.Errorf("got %+v, want an eviction (%v) at %v", got, row.evicts, row.due)
			}
		})
	}
}

func TestANodesSliceSpeaksOnlyForThatNode(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "p", UID: "u"}, Spec: corev1.PodSpec{NodeName: "own"}}
	store := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	if err := store.Add(pod); err != nil {
		t.Fatal(err)
	}
	claim := &resourcev1.ResourceClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns"}, Status: resourcev1.ResourceClaimStatus{
		Allocation: &resourcev1.AllocationResult{}, ReservedFor: []resourcev1.ResourceClaimConsumerReference{dra.ReferTo(pod)},
	}}
	claim.Status.Allocation.Devices.Results = []resourcev1.DeviceRequestAllocationResult{{Device: "a"}}
	slice := func(node *string, generation int64, effect resourcev1.DeviceTaintEffect) *resourcev1.ResourceSlice {
		return &resourcev1.ResourceSlice{Spec: resourcev1.ResourceSliceSpec{
			NodeName: node, Pool: resourcev1.ResourcePool{Generation: generation},
			Devices: []resourcev1.Device{{Name: "a", Taints: []resourcev1.DeviceTaint{{Key: "hot", Effect: effect}}}},
		}}
	}
	const evict, keep = resourcev1.DeviceTaintEffectNoExecute, resourcev1.DeviceTaintEffectNone
	for _, row := range []struct {
		rule    string
		slices  []*resourcev1.ResourceSlice
		victims int
	}{
		{"another node adds no taint", []*resourcev1.ResourceSlice{slice(new("own"), 1, keep), slice(new("other"), 2, evict)}, 0},
		{"another node hides no taint", []*resourcev1.ResourceSlice{slice(new("own"), 1, evict), slice(new("other"), 2, keep)}, 1},
		{"a slice of no node holds on all", []*resourcev1.ResourceSlice{slice(nil, 1, evict), slice(new("own"), 2, keep)}, 1},
	} {
		c := &controller{pods: corelisters.NewPodLister(store)}
		if got := c.findVictims(cluster{listPublished(row.slices), []*resourcev1.ResourceClaim{claim}}, nil); len(got) != row.victims {
			t.Errorf("%s: got %d victims, want %d", row.rule, len(got), row.victims)
		}
	}
}
