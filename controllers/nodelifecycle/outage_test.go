package nodelifecycle_test

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/controllers/fakeapi"
	"skein.dev/skein/controllers/nodelifecycle"
	"skein.dev/skein/controllers/run"
)

// A machine that shuts down reports that it is not ready. If the cluster loses its quorum with
// that machine, the taint stays as it is until the machine is back.
func TestANodeThatWasShutDownOvernightKeepsItsPods(t *testing.T) {
	for rule, controllerStaysOn := range map[string]bool{"all machines were off": false, "the controller's machine stayed on": true} {
		t.Run(rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := func(name string, ready corev1.ConditionStatus) *corev1.Node {
					return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}}
				}
				pod := fatedPod("web", "ReplicaSet", "")
				pod.Spec.Tolerations = []corev1.Toleration{{Key: corev1.TaintNodeNotReady, Operator: corev1.TolerationOpExists, TolerationSeconds: new(int64(300))}}
				client := fakeapi.New(t, node("n1", corev1.ConditionFalse), node("n2", corev1.ConditionTrue), pod)
				members, factory, hasQuorum := membertest.New("n1", "n2"), informers.NewSharedInformerFactory(client, 0), true
				controller, err := nodelifecycle.New(component.Kit{
					Client: client, Informers: factory, Recorder: events.NewFakeRecorder(100), Log: slog.New(slog.DiscardHandler),
					ReplicaVerified: func() bool { return hasQuorum },
				}, members, nodelifecycle.Fencing{}, nodelifecycle.DefaultOptions())
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				factory.Start(ctx.Done())
				defer factory.Shutdown()
				defer cancel()
				factory.WaitForCacheSync(ctx.Done())
				isEvictedAfter := func(d time.Duration) bool {
					time.Sleep(d)
					if _, err := controller.Reconcile(ctx, run.Key{Name: "n1"}); err != nil {
						t.Fatal(err)
					}
					synctest.Wait()
					p, err := client.CoreV1().Pods("default").Get(ctx, "web", metav1.GetOptions{})
					return err != nil || p.DeletionTimestamp != nil
				}

				if isEvictedAfter(0) {
					t.Fatal("the pod was evicted when the shutdown began")
				}
				if controllerStaysOn {
					members.SetState("n1", member.Dead)
					hasQuorum = false
					isEvictedAfter(time.Minute)
					members.SetState("n1", member.Alive)
					hasQuorum = true
				} else {
					controller.Reset()
				}
				if isEvictedAfter(8*time.Hour) || isEvictedAfter(299*time.Second) {
					t.Fatal("the pod was evicted before its kubelet had the time to report")
				}
				if !isEvictedAfter(time.Second) {
					t.Error("the pod stays on a node that does not become ready")
				}
			})
		})
	}
}
