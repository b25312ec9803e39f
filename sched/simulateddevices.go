package sched

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/sched/decide"
	"skein.dev/skein/sched/devices"
)

// simulatedSearchTime is short because a simulation tries many pods within one reconcile.
const simulatedSearchTime = time.Second

// simulatedDevices has the devices that pods got in a [Simulation]. Claims that have devices keep
// them, and a node that is only imagined has none but those which it reaches by its labels.
type simulatedDevices struct {
	holds      devices.Holds
	placements map[types.UID]*devices.Placement
	judged     types.UID // the pod of request
	request    *devices.Request
}

// checkPod notes in pod what it claims, if anything.
func (s *simulatedDevices) checkPod(source *deviceSource, pod *decide.PodInfo) {
	if !source.needsDevices(pod) {
		return
	}
	ctx := context.Background() //nolint:forbidigo // a computation, which ends after simulatedSearchTime
	s.judged, s.request = pod.Object.UID, devices.NewRequest(ctx, source.takeInventory(&s.holds, simulatedSearchTime), pod.Object)
	pod.Devices = s.request
}

// movePod frees what the pod got, and if it was judged last gives it the devices found on the node.
func (s *simulatedDevices) movePod(pod types.UID, node string) {
	if had := s.placements[pod]; had != nil {
		s.holds.Release(had, devices.End{})
		delete(s.placements, pod)
	}
	if s.request == nil || pod != s.judged || s.request.Placement(node) == nil {
		return
	}
	if s.placements == nil {
		s.placements = map[types.UID]*devices.Placement{}
	}
	s.placements[pod] = s.request.Placement(node)
	s.holds.Add(s.placements[pod])
}
