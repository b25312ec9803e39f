package sched_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	clienttesting "k8s.io/client-go/testing"

	"skein.dev/skein/api/role"
	"skein.dev/skein/sched"
)

// oneDevice returns a node with a single device, and a claim for it under each name.
func oneDevice(claims ...string) []runtime.Object {
	all := []runtime.Object{node("n1", "4"), &resourcev1.DeviceClass{ObjectMeta: metav1.ObjectMeta{Name: "gpu"}}, &resourcev1.ResourceSlice{
		ObjectMeta: metav1.ObjectMeta{Name: "n1"},
		Spec: resourcev1.ResourceSliceSpec{
			Driver: "d", NodeName: new("n1"), Pool: resourcev1.ResourcePool{Name: "n1", ResourceSliceCount: 1}, Devices: []resourcev1.Device{{Name: "a"}},
		},
	}}
	for _, name := range claims {
		c := &resourcev1.ResourceClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
		c.Spec.Devices.Requests = []resourcev1.DeviceRequest{{
			Name: "r", Exactly: &resourcev1.ExactDeviceRequest{DeviceClassName: "gpu", AllocationMode: resourcev1.DeviceAllocationModeExactCount, Count: 1},
		}}
		all = append(all, c)
	}
	return all
}

func claimingPod(name string) *corev1.Pod { return podWith(name, map[string]string{"device": name}) }

// TestDeviceIsNotGivenTwiceWhileNoInformerShowsIt has an API whose writes to claims never reach a watch.
func TestDeviceIsNotGivenTwiceWhileNoInformerShowsIt(t *testing.T) {
	for name, row := range map[string]struct {
		answer     error
		assignedAt uint64
		want       int // claims that the scheduler tries to give the device to
	}{
		"the write succeeds":                       {want: 1},
		"the write gets no answer":                 {answer: context.DeadlineExceeded, want: 1},
		"the write is refused: the device is free": {answer: apierrors.NewBadRequest("no"), want: 2},
		"the last scheduler's writes are unseen":   {assignedAt: 1 << 40, want: 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := sched.Config{MinRevision: func(role.Fence) uint64 { return row.assignedAt }}
				s, client := newScheduler(t, cfg, append(oneDevice("one", "two"), claimingPod("one"))...)
				time.AfterFunc(2500*time.Millisecond, func() { _ = client.Tracker().Add(claimingPod("two")) })
				given := sets.New[string]() // under the client's lock
				prependReactor(client, "update", "resourceclaims", func(a clienttesting.Action) (bool, runtime.Object, error) {
					c := a.(clienttesting.UpdateAction).GetObject().(*resourcev1.ResourceClaim).DeepCopy()
					if c.ResourceVersion = "1000"; a.GetSubresource() == "" {
						return true, c, nil
					}
					given.Insert(c.Name)
					return true, c, row.answer
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 1}, nil); err != nil {
					t.Errorf("Run: %v", err)
				}
				if given.Len() != row.want {
					t.Errorf("the device was written into %v, want %d claims", sets.List(given), row.want)
				}
			})
		})
	}
}

func TestSimulationGivesADeviceToOnePodAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newScheduler(t, sched.Config{}, oneDevice("one", "two")...)
		time.Sleep(time.Second) // its informers sync
		sim, one, two := s.NewSimulation(), claimingPod("one"), claimingPod("two")
		sim.SetNode(node("n1", "4"))
		sim.SetNode(node("imagined", "4"))
		if judge := sim.Judge(one); judge("imagined") == "" || judge("n1") != "" {
			t.Fatalf("without the device: %q; with it: %q", judge("imagined"), judge("n1"))
		}
		sim.SetPod(one, "n1")
		if sim.Judge(two)("n1") == "" {
			t.Error("a second pod gets the device")
		}
		sim.SetPod(one, "")
		if why := sim.Judge(two)("n1"); why != "" {
			t.Errorf("after the first has gone: %s", why)
		}
	})
}
