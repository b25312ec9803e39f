package sched

import (
	"context"
	"errors"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/cache"
	"k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/resourceclaim"

	"skein.dev/skein/sched/decide"
	"skein.dev/skein/sched/devices"
)

// searchTime bounds the search for one pod's devices. Upstream gives as much to each node.
const searchTime = 10 * time.Second

// deviceSource lists devices, their classes and claims.
type deviceSource struct {
	claims, classes, slices, rules cache.SharedIndexInformer
	selectors                      func() *cel.Cache
}

func newDeviceSource(f informers.SharedInformerFactory) *deviceSource {
	group := f.Resource().V1()
	return &deviceSource{
		claims: group.ResourceClaims().Informer(), classes: group.DeviceClasses().Informer(),
		slices: group.ResourceSlices().Informer(), rules: group.DeviceTaintRules().Informer(), selectors: devices.NewSelectorCache(),
	}
}

func (d *deviceSource) listInformers() []cache.SharedIndexInformer {
	return []cache.SharedIndexInformer{d.claims, d.classes, d.slices, d.rules}
}

// needsDevices reports whether the pod has claims, or extended resources that a claim may provide.
func (d *deviceSource) needsDevices(pod *decide.PodInfo) bool {
	return len(pod.Object.Spec.ResourceClaims) > 0 || pod.Object.Status.ExtendedResourceClaimStatus != nil ||
		len(pod.Requests.Other) > 0 && len(devices.FindClasses(listAll[*resourcev1.DeviceClass](d.classes), pod.Object)) > 0
}

// claimRevision returns the revision up to which the informer shows the claims, 0 if that is unknown.
func (d *deviceSource) claimRevision() uint64 {
	return parseRevision(d.claims.GetIndexer().LastStoreSyncResourceVersion())
}

// takeInventory returns the devices and who has them now.
func (d *deviceSource) takeInventory(holds *devices.Holds, limit time.Duration) *devices.Inventory {
	in := &devices.Inventory{Now: time.Now(), Selectors: d.selectors, SearchTime: limit}
	in.Held = holds.List(d.claimRevision(), in.Now) // before the claims, which then show each hold that has ended
	in.Claims, in.Classes = listAll[*resourcev1.ResourceClaim](d.claims), listAll[*resourcev1.DeviceClass](d.classes)
	in.Slices, in.Rules = listAll[*resourcev1.ResourceSlice](d.slices), listAll[*resourcev1.DeviceTaintRule](d.rules)
	return in
}

func listAll[T any](informer cache.SharedIndexInformer) (all []T) {
	for _, obj := range informer.GetStore().List() {
		if t, ok := obj.(T); ok {
			all = append(all, t)
		}
	}
	return all
}

func parseRevision(resourceVersion string) uint64 {
	n, _ := strconv.ParseUint(resourceVersion, 10, 64) // 0 stands for unknown
	return n
}

var errDevicesUnseen = errors.New("the scheduler has not yet seen all devices that the previous scheduler allocated")

// checkDevices notes in pod what it claims, if anything. It returns why the pod cannot be decided on now.
func (s *session) checkDevices(ctx context.Context, pod *decide.PodInfo) (blocked string) {
	source := s.scheduler.devices
	if pod.Devices = nil; !source.needsDevices(pod) {
		return ""
	}
	if source.claimRevision() < s.assignedAt { // other pods do not wait that long: their kubelet refuses what is too much
		s.requeueFor(deviceChanged)
		return errDevicesUnseen.Error()
	}
	inventory := source.takeInventory(&s.holds, searchTime)
	inventory.Progress = s.progress
	pod.Devices = devices.NewRequest(ctx, inventory, pod.Object)
	return ""
}

// holdDevices keeps what the pod gets on the node from other pods, and returns that for
// reserveDevices; nil if it claims nothing.
func (s *session) holdDevices(pod *decide.PodInfo, node string) *devices.Placement {
	request, ok := pod.Devices.(*devices.Request)
	if !ok {
		return nil
	}
	pod.Devices = nil // it has the whole inventory
	placement := request.Placement(node)
	if placement != nil {
		s.holds.Add(placement)
	}
	return placement
}

// reviewHolds wakes the pods that wait for devices which were held in doubt until now.
func (s *session) reviewHolds(now time.Time) {
	if s.holds.EndDoubts(now) {
		s.requeueFor(deviceChanged)
	}
}

// awaitsClaims reports whether claims are still to be made from the pod's templates. Like a gated
// pod it is not tried until then.
func awaitsClaims(p *corev1.Pod) bool {
	for i := range p.Spec.ResourceClaims {
		if _, _, err := resourceclaim.Name(p, &p.Spec.ResourceClaims[i]); err != nil {
			return true
		}
	}
	return false
}

// sameClaims reports whether two versions of a pod name the same generated claims.
func sameClaims(a, b *corev1.Pod) bool {
	return resourceclaim.PodStatusEqual(a.Status.ResourceClaimStatuses, b.Status.ResourceClaimStatuses) &&
		resourceclaim.PodExtendedStatusEqual(a.Status.ExtendedResourceClaimStatus, b.Status.ExtendedResourceClaimStatus)
}

// noteDeviceChange wakes the pods that a change of a claim, a class, a slice or a rule may help.
func (s *session) noteDeviceChange(before, after any) {
	switch is := after.(type) {
	case *resourcev1.DeviceClass: // it may provide an extended resource, which all nodes lacked
		s.requeueFor(nodeChanged)
	case *resourcev1.ResourceClaim:
		if was, ok := before.(*resourcev1.ResourceClaim); !ok || was.UID != is.UID || !equality.Semantic.DeepEqual(was.Status, is.Status) {
			s.requeueFor(deviceChanged)
		}
	default:
		s.requeueFor(deviceChanged)
	}
}
