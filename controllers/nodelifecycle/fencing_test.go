package nodelifecycle_test

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/fencing/rule"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/controllers/fakeapi"
	"skein.dev/skein/controllers/nodelifecycle"
	"skein.dev/skein/controllers/run"
)

// record is a store with room for the loss of one machine.
type record struct {
	revision int64
	// meanwhile is called before the record is read for a pod that is about to be replaced.
	meanwhile func()
}

func (r *record) RecordLoss(context.Context, string) (int64, error) {
	if r.revision == 0 {
		r.revision = 7
	}
	return r.revision, nil
}

func (r *record) LossStands(_ context.Context, _ string, revision int64) (bool, error) {
	if r.meanwhile != nil {
		r.meanwhile()
	}
	return r.revision == revision, nil
}

func fatedPod(name string, kind string, status corev1.ConditionStatus) *corev1.Pod {
	now := metav1.Now()
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.PodSpec{NodeName: "n1"}}
	p.OwnerReferences = []metav1.OwnerReference{{Kind: kind, Name: "s", Controller: new(true)}}
	p.Status.Phase, p.Status.StartTime = corev1.PodRunning, &now
	if status != "" {
		p.Status.Conditions = []corev1.PodCondition{{Type: rule.Condition, Status: status}}
	}
	return p
}

func TestPodsThatMustNotRunTwiceAreReplacedOnceTheGuardHasEndedThem(t *testing.T) {
	for _, c := range []struct {
		rule      string
		leaseTime time.Duration
		// meanwhile happens when the first pod is about to be replaced.
		meanwhile func(t *testing.T, r *record, client *fakeapi.Client)
		want      []string // pods that are left
	}{
		{rule: "the guard has ended db, and leaves local alone", leaseTime: fencing.DefaultTime, want: []string{"local", "old"}},
		{rule: "nothing is fenced", want: []string{"db", "local", "old"}},
		{
			rule: "the machine is back", leaseTime: fencing.DefaultTime, want: []string{"db", "local", "old"},
			meanwhile: func(_ *testing.T, r *record, _ *fakeapi.Client) { r.revision = 0 },
		},
		{
			rule: "the machine was back, and runs the pod again", leaseTime: fencing.DefaultTime, want: []string{"db", "local", "old"},
			meanwhile: func(t *testing.T, _ *record, client *fakeapi.Client) {
				t.Helper()
				p, err := client.CoreV1().Pods("default").Get(t.Context(), "db", metav1.GetOptions{})
				if err == nil {
					p.Status.Message = "runs"
					_, err = client.CoreV1().Pods("default").UpdateStatus(t.Context(), p, metav1.UpdateOptions{})
				}
				if err != nil {
					t.Error(err)
				}
			},
		},
	} {
		t.Run(c.rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ready := func(name string) *corev1.Node {
					return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}}
				}
				client := fakeapi.New(t, ready("n1"), ready("n2"), ready("n3"),
					fatedPod("db", "StatefulSet", corev1.ConditionTrue), fatedPod("local", "StatefulSet", corev1.ConditionFalse),
					fatedPod("old", "StatefulSet", ""), fatedPod("web", "ReplicaSet", ""))
				members, losses := membertest.New("n1", "n2", "n3"), &record{}
				members.SetState("n1", member.Dead)
				factory := informers.NewSharedInformerFactory(client, 0)
				controller, err := nodelifecycle.New(component.Kit{
					Client: client, Informers: factory, Recorder: events.NewFakeRecorder(100), Log: slog.New(slog.DiscardHandler),
				}, members, nodelifecycle.Fencing{Losses: losses, LeaseTime: c.leaseTime}, nodelifecycle.DefaultOptions())
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				factory.Start(ctx.Done())
				defer factory.Shutdown()
				defer cancel()
				factory.WaitForCacheSync(ctx.Done())
				pass := func(d time.Duration) {
					for range int(d / (500 * time.Millisecond)) {
						_, _ = controller.Reconcile(ctx, run.Key{Name: "n1"}) // a conflict is an error, and tried again
						time.Sleep(500 * time.Millisecond)
					}
				}
				pass(fencing.LossWait(fencing.DefaultTime) - time.Second)
				if got := podNames(t, client); !slices.Equal(got, []string{"db", "local", "old"}) {
					t.Errorf("before the guard has surely ended anything: %v", got)
				}
				if c.meanwhile != nil {
					losses.meanwhile = func() { c.meanwhile(t, losses, client) }
				}
				pass(4 * time.Second)
				if got := podNames(t, client); !slices.Equal(got, c.want) {
					t.Errorf("got %v, want %v", got, c.want)
				}
			})
		})
	}
}

func podNames(t *testing.T, client *fakeapi.Client) []string {
	t.Helper()
	all, err := client.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for i := range all.Items {
		out = append(out, all.Items[i].Name)
	}
	slices.Sort(out)
	return out
}
