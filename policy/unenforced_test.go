package policy_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/policy"
)

func TestWherePoliciesCannotHoldNoPodIsOpenUnnoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		free := newPod("free", "10.0.0.9")
		free.Namespace = "open"
		client, recorder := fake.NewClientset(newPod("runs", "10.0.0.7"), newPod("starts", ""), free), events.NewFakeRecorder(8)
		kit := component.Kit{Peer: "n1", Informers: informers.NewSharedInformerFactory(client, 0), Recorder: recorder}
		kernel := policy.NewUnenforced(kit, nil)
		e, err := policy.New(policy.Config{Kit: kit, Kernel: kernel})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer kit.Informers.Shutdown()
		defer cancel()
		go func() { _ = e.Run(ctx) }()
		kit.Informers.Start(ctx.Done())
		time.Sleep(time.Second)
		if _, err := client.NetworkingV1().NetworkPolicies("ns").Create(ctx, newPolicy(), metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		starts := newPod("starts", "10.0.0.8")
		if err := errors.Join(e.Isolate(ctx, starts), kernel.Admit(starts)); !errors.Is(err, policy.ErrUnenforced) {
			t.Errorf("a pod that is to be isolated: got %v", err)
		}
		if err := errors.Join(e.Isolate(ctx, free), kernel.Admit(free)); err != nil {
			t.Errorf("a pod that no policy selects: got %v", err)
		}
		time.Sleep(time.Minute)
		if n := len(recorder.Events); n != 1 || !strings.Contains(<-recorder.Events, "Warning NetworkPolicyNotEnforced") {
			t.Errorf("%d events, want one about the pod that runs", n)
		}
	})
}
