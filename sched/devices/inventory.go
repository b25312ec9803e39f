package devices

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/structured"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/dra"
	"skein.dev/skein/api/sleep"
)

// Inventory is the cluster's devices and who has them, at one moment. All in it is read-only.
type Inventory struct {
	Classes []*resourcev1.DeviceClass
	Slices  []*resourcev1.ResourceSlice
	Rules   []*resourcev1.DeviceTaintRule
	Claims  []*resourcev1.ResourceClaim
	// Held are the placements that Claims may not show.
	Held []*Placement
	Now  time.Time

	// Selectors is from [NewSelectorCache].
	Selectors func() *cel.Cache
	// SearchTime bounds the searches for one pod, on all nodes together: constraints can make them
	// take exponential time.
	SearchTime time.Duration
	// Progress, if set, is called five times a second during a search, from any goroutine.
	Progress func()
}

// NewSelectorCache returns a cache of compiled selectors, which is made at its first use: the
// environment of CEL is large.
func NewSelectorCache() func() *cel.Cache {
	return sync.OnceValue(func() *cel.Cache { return cel.NewCache(32, cel.Features{EnableConsumableCapacity: true}) })
}

// findClaim returns a claim with the allocation that it has, or is about to get.
func (in *Inventory) findClaim(namespace, name string) (found Claim, ok bool) {
	isWanted := func(c *resourcev1.ResourceClaim) bool { return c.Name == name && c.Namespace == namespace }
	if i := slices.IndexFunc(in.Claims, isWanted); i >= 0 {
		found, ok = Claim{Object: in.Claims[i], Allocation: in.Claims[i].Status.Allocation}, true
	}
	if found.Allocation != nil {
		return found, true
	}
	for _, p := range in.Held {
		for _, held := range p.Claims {
			switch {
			case !held.Unwritten || !isWanted(held.Object):
			case !ok && held.Object.UID == "": // about to be created
				return held, true
			case ok && (held.Object.UID == "" || held.Object.UID == found.Object.UID):
				return Claim{Object: found.Object, Allocation: held.Allocation, Unwritten: true}, true
			}
		}
	}
	return found, ok
}

// searchFunc returns an allocation on the node for each claim, or none.
type searchFunc func(*corev1.Node, []*resourcev1.ResourceClaim) ([]resourcev1.AllocationResult, error)

func (in *Inventory) newSearch(ctx context.Context) searchFunc {
	newAllocator := sync.OnceValues(func() (structured.Allocator, error) {
		features := structured.Features{ // those that v1.37 has on
			AdminAccess: true, PrioritizedList: true, PartitionableDevices: true, DeviceTaints: true,
			DeviceBindingAndStatus: true, ConsumableCapacity: true, FractionalCapacityRange: true,
		}
		return structured.NewAllocator(ctx, features, in.countTaken(), classList(in.Classes), in.applyRules(), in.Selectors())
	})
	return func(node *corev1.Node, claims []*resourcev1.ResourceClaim) ([]resourcev1.AllocationResult, error) {
		var reporter sync.WaitGroup
		defer reporter.Wait()
		search, cancel := context.WithDeadline(ctx, in.Now.Add(in.SearchTime))
		defer cancel()
		if in.Progress != nil {
			reporter.Go(func() {
				for in.Progress(); sleep.For(search, time.Second/5) == nil; {
					in.Progress()
				}
			})
		}
		allocator, err := newAllocator()
		if err != nil {
			return nil, fmt.Errorf("create allocator: %w", err)
		}
		return allocator.Allocate(search, node, claims)
	}
}

// countTaken returns the devices, and the shares of devices, that claims have or are about to get.
func (in *Inventory) countTaken() structured.AllocatedState {
	taken := structured.AllocatedState{
		AllocatedDevices: sets.New[structured.DeviceID](), AllocatedSharedDeviceIDs: sets.New[structured.SharedDeviceID](),
		AggregatedCapacity: structured.NewConsumedCapacityCollection(),
	}
	count := func(a *resourcev1.AllocationResult) {
		for _, d := range a.Devices.Results {
			id := structured.MakeDeviceID(d.Driver, d.Pool, d.Device)
			switch share := structured.MakeSharedDeviceID(id, d.ShareID); {
			case ptr.Deref(d.AdminAccess, false): // it takes nothing from others
			case d.ShareID == nil:
				taken.AllocatedDevices.Insert(id)
			case !taken.AllocatedSharedDeviceIDs.Has(share): // a claim and a hold may both have it
				taken.AllocatedSharedDeviceIDs.Insert(share)
				if d.ConsumedCapacity != nil {
					taken.AggregatedCapacity.Insert(structured.NewDeviceConsumedCapacity(id, d.ConsumedCapacity))
				}
			}
		}
	}
	for _, c := range in.Claims {
		if c.Status.Allocation != nil {
			count(c.Status.Allocation)
		}
	}
	for _, p := range in.Held {
		for _, c := range p.Claims {
			if c.Unwritten {
				count(c.Allocation)
			}
		}
	}
	return taken
}

// applyRules returns the slices with the taints that DeviceTaintRules give to their devices.
func (in *Inventory) applyRules() []*resourcev1.ResourceSlice {
	out := slices.Clone(in.Slices)
	for _, rule := range in.Rules {
		for i, s := range in.Slices {
			for j := range s.Spec.Devices {
				if !(dra.Device{Driver: s.Spec.Driver, Pool: s.Spec.Pool.Name, Name: s.Spec.Devices[j].Name}).IsSelectedBy(rule) {
					continue
				}
				if out[i] == s {
					out[i] = s.DeepCopy()
				}
				d := &out[i].Spec.Devices[j]
				d.Taints = append(d.Taints, rule.Spec.Taint)
			}
		}
	}
	return out
}

// classList implements structured.DeviceClassLister.
type classList []*resourcev1.DeviceClass

// List returns all classes.
func (l classList) List() ([]*resourcev1.DeviceClass, error) { return l, nil }

// Get returns the class of that name.
func (l classList) Get(name string) (*resourcev1.DeviceClass, error) {
	i := slices.IndexFunc(l, func(c *resourcev1.DeviceClass) bool { return c.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("device class %s does not exist", name)
	}
	return l[i], nil
}
