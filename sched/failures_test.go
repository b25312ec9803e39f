package sched_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"skein.dev/skein/api/dra"
	"skein.dev/skein/api/role"
	"skein.dev/skein/sched"
)

// listWrites runs a scheduler for a time and returns its writes in the words of transcripts, a line each.
func listWrites(t *testing.T, s *sched.Scheduler, client *fake.Clientset, d time.Duration) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	if err := s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 1}, nil); err != nil {
		t.Errorf("Run: %v", err)
	}
	var lines strings.Builder
	for _, a := range client.Actions() {
		if l := describeWrite(a); l != "" {
			lines.WriteString(l + "\n")
		}
	}
	return lines.String()
}

// failOnce has the next such request about a pod fail.
func failOnce(client *fake.Clientset, verb string) {
	failed := false // under the client's lock
	prependReactor(client, verb, "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
		first := !failed
		failed = true
		return first, nil, errors.New("no quorum")
	})
}

func TestDevicesStayWithAPodThatNoInformerShowsBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := podWith("one", map[string]string{"device": "one", "group": "mpi"})
		objects := oneDevice("one")
		objects[len(objects)-1].(*resourcev1.ResourceClaim).Status = resourcev1.ResourceClaimStatus{
			ReservedFor: []resourcev1.ResourceClaimConsumerReference{dra.ReferTo(p)},
			Allocation: &resourcev1.AllocationResult{Devices: resourcev1.DeviceAllocationResult{
				Results: []resourcev1.DeviceRequestAllocationResult{{Request: "r", Driver: "d", Pool: "n1", Device: "a"}},
			}},
		}
		s, client := newScheduler(t, sched.Config{}, append(objects, p, groupWith("mpi", map[string]string{"min": "2"}))...)
		synctest.Wait()
		bound := p.DeepCopy()
		bound.Spec.NodeName = "n1"
		prependReactor(client, "get", "pods", func(clienttesting.Action) (bool, runtime.Object, error) { return true, bound, nil })
		if got := listWrites(t, s, client, 5*time.Second); strings.Contains(got, "has no device") {
			t.Errorf("the device of a bound pod was freed:\n%s", got)
		}
	})
}

func TestSuccessorKeepsTheRoomOfAGangUntilItSeesAllDevices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := podWith("one", map[string]string{"device": "one", "group": "mpi", "cpu": "2"})
		other := podWith("two", map[string]string{"group": "mpi", "cpu": "2"})
		p.Status.NominatedNodeName, other.Spec.NodeName = "n1", "n1"
		s, client := newScheduler(t, sched.Config{MinRevision: func(role.Fence) uint64 { return 1 << 40 }},
			append(oneDevice("one"), p, other, pod("rival", "2"), groupWith("mpi", map[string]string{"min": "2"}))...)
		if got := listWrites(t, s, client, 20*time.Second); strings.Contains(got, "bind rival") {
			t.Errorf("half a gang has lost the room of its other half:\n%s", got)
		}
	})
}

func TestPodThatWaitsForADeviceInDoubtGetsItAfterwards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, client := newScheduler(t, sched.Config{}, append(oneDevice("one", "two"), claimingPod("one"))...)
		synctest.Wait()
		prependReactor(client, "update", "resourceclaims", func(a clienttesting.Action) (bool, runtime.Object, error) {
			c := a.(clienttesting.UpdateAction).GetObject().(*resourcev1.ResourceClaim)
			return c.Name == "one" && a.GetSubresource() == "status", c, context.DeadlineExceeded
		})
		time.AfterFunc(500*time.Millisecond, func() {
			_ = errors.Join(client.Tracker().Delete(podResource(), "default", "one"), client.Tracker().Add(claimingPod("two")))
		})
		if got := listWrites(t, s, client, 3*time.Minute); !strings.Contains(got, "bind two") {
			t.Errorf("it still waits:\n%s", got)
		}
	})
}

func TestPreemptionThatFailedIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		low, high := pod("low", "1"), pod("high", "1")
		low.Spec.NodeName, high.Spec.Priority = "n1", new(int32(10))
		s, client := newScheduler(t, sched.Config{}, node("n1", "1"), low, high)
		synctest.Wait()
		failOnce(client, "delete")
		if got := listWrites(t, s, client, time.Minute); !strings.Contains(got, "bind high") {
			t.Errorf("it still waits:\n%s", got)
		}
	})
}

func TestConditionThatWasNotWrittenIsWrittenAtTheNextAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, client := newScheduler(t, sched.Config{}, node("n1", "1"), pod("large", "2"))
		synctest.Wait()
		failOnce(client, "patch")
		if got := listWrites(t, s, client, 6*time.Minute); strings.Count(got, corev1.PodReasonUnschedulable) != 2 {
			t.Errorf("want two tries, got:\n%s", got)
		}
	})
}

// prependReactor adds a reactor to a client that informers use already.
func prependReactor(client *fake.Clientset, verb, resource string, react clienttesting.ReactionFunc) {
	client.Lock()
	defer client.Unlock()
	client.PrependReactor(verb, resource, react)
}
