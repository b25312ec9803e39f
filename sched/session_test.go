package sched_test

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/metrics/metricstest"
	"skein.dev/skein/api/role"
	"skein.dev/skein/sched"
)

// newScheduler returns a scheduler on a fake API, whose informers run. It writes
// to the client of cfg if that has one.
func newScheduler(t *testing.T, cfg sched.Config, objects ...runtime.Object) (*sched.Scheduler, *fake.Clientset) {
	t.Helper()
	client := fake.NewClientset(objects...)
	factory := informers.NewSharedInformerFactory(kubernetes.Interface(client), 0)
	if cfg.Kit.Client == nil {
		cfg.Kit.Client = client
	}
	cfg.Kit.Informers, cfg.Kit.Recorder, cfg.Kit.Log = factory, events.NewFakeRecorder(100), slog.New(slog.DiscardHandler)
	s, err := sched.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	factory.Start(done)
	t.Cleanup(func() { close(done); factory.Shutdown() })
	return s, client
}

// node has 4 GiB of memory and room for 110 pods.
func node(name, cpu string) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}},
		Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse("4Gi"), corev1.ResourcePods: resource.MustParse("110"),
		}},
	}
}

// pod is one of an app with this name, for the default scheduler.
func pod(name, cpu string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("uid-" + name), Labels: map[string]string{"app": "a"}},
		Spec: corev1.PodSpec{SchedulerName: corev1.DefaultSchedulerName, Containers: []corev1.Container{{
			Name: "c", Image: "i",
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}},
		}}},
	}
}

// bindings counts the requests that bind pods.
func bindings(c *fake.Clientset) int {
	n := 0
	for _, a := range c.Actions() {
		if a.Matches("create", "pods/binding") {
			n++
		}
	}
	return n
}

func TestFirstDecisionWaitsForTheRevisionOfTheFenceButNotForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, client := newScheduler(t, sched.Config{MinRevision: func(role.Fence) uint64 { return 1 << 40 }}, node("n1", "4"), pod("web", "1"))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 1}, nil) }()
		time.Sleep(time.Second)
		if n := bindings(client); n != 0 {
			t.Errorf("%d pods were bound before the informers showed the revision", n)
		}
		time.Sleep(2 * time.Second)
		if n := bindings(client); n != 1 {
			t.Errorf("%d pods were bound after the wait, want 1", n)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
}

func TestSchedulerThatHasNothingToDoReportsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newScheduler(t, sched.Config{})
		var last atomic.Int64
		var longest atomic.Int64
		progress := func() {
			now := time.Now().UnixNano()
			if before := last.Swap(now); before != 0 {
				longest.Store(max(longest.Load(), now-before))
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 1}, progress); err != nil {
			t.Errorf("Run: %v", err)
		}
		if got := time.Duration(longest.Load()); got == 0 || got > sched.Heartbeat {
			t.Errorf("%v without progress, want at most %v", got, sched.Heartbeat)
		}
		if silent := time.Since(time.Unix(0, last.Load())); silent > sched.Heartbeat {
			t.Errorf("no progress in the last %v", silent)
		}
	})
}

// fenceRecorder is an API that accepts everything and notes the fence that each
// write comes with.
type fenceRecorder struct {
	mu     sync.Mutex // guards the field below
	fences map[string]string
}

// RoundTrip implements http.RoundTripper.
func (r *fenceRecorder) RoundTrip(req *http.Request) (*http.Response, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fence, _ := role.FenceFrom(req.Context())
	r.fences[req.Method+" "+req.URL.Path] = fence.String()
	return &http.Response{
		StatusCode: http.StatusOK, Header: http.Header{"Content-Type": []string{"application/json"}},
		Body: io.NopCloser(strings.NewReader(`{"kind": "Status", "apiVersion": "v1", "status": "Success"}`)), Request: req,
	}, nil
}

// TestEveryWriteCarriesTheFence sees to it that the store can refuse the writes
// of a scheduler that has lost its role without knowing.
func TestEveryWriteCarriesTheFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := &fenceRecorder{fences: map[string]string{}}
		client, err := kubernetes.NewForConfigAndClient(&rest.Config{Host: "http://api"}, &http.Client{Transport: api})
		if err != nil {
			t.Fatal(err)
		}
		low, high := pod("low", "1"), pod("high", "1")
		low.Spec.NodeName, high.Spec.Priority = "n1", new(int32(10))
		s, _ := newScheduler(t, sched.Config{Kit: component.Kit{Client: client}}, node("n1", "1"), node("n2", "500m"), low, high, pod("small", "500m"))
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 9}, nil); err != nil {
			t.Errorf("Run: %v", err)
		}
		api.mu.Lock()
		defer api.mu.Unlock()
		for _, want := range []string{
			"POST /api/v1/namespaces/default/pods/small/binding", "PATCH /api/v1/namespaces/default/pods/high/status",
			"PATCH /api/v1/namespaces/default/pods/low/status", "DELETE /api/v1/namespaces/default/pods/low",
		} {
			if got := api.fences[want]; got != "scheduler=9" {
				t.Errorf("%s came with the fence %q", want, got)
			}
		}
	})
}

func TestIncompleteKitIsRefused(t *testing.T) {
	if _, err := sched.New(sched.Config{}); err == nil || !strings.Contains(err.Error(), "kit") {
		t.Errorf("got %v", err)
	}
}

// TestPodsBehindOneServiceAreSpread gives them labels of their own, as the
// members of a StatefulSet have.
func TestPodsBehindOneServiceAreSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default"}}
		service.Spec.Selector = map[string]string{"serves": "db"}
		objects := []runtime.Object{node("n1", "4"), node("n2", "4"), node("n3", "4"), service}
		for _, name := range []string{"a", "b", "c"} {
			p := pod(name, "100m")
			p.Labels = map[string]string{"serves": "db", "member": name}
			objects = append(objects, p)
		}
		s, client := newScheduler(t, sched.Config{}, objects...)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 1}, nil); err != nil {
			t.Errorf("Run: %v", err)
		}
		nodes := map[string]bool{}
		for _, a := range client.Actions() {
			if c, ok := a.(clienttesting.CreateAction); ok {
				if b, ok := c.GetObject().(*corev1.Binding); ok {
					nodes[b.Target.Name] = true
				}
			}
		}
		if len(nodes) != 3 {
			t.Errorf("three members are bound to %v", nodes)
		}
	})
}

func TestReplicasThatWaitForTheirVolumesAreSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wait := storagev1.VolumeBindingWaitForFirstConsumer
		objects := []runtime.Object{node("n1", "4"), node("n2", "4"), node("n3", "4"), &storagev1.StorageClass{
			ObjectMeta: metav1.ObjectMeta{Name: "made"}, Provisioner: "example.com/disks", VolumeBindingMode: &wait,
		}}
		for _, name := range []string{"db-0", "db-1", "db-2"} {
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
			claim.Spec.StorageClassName = new("made")
			p := pod(name, "100m")
			p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name},
			}}}
			objects = append(objects, claim, p)
		}
		s, client := newScheduler(t, sched.Config{Volumes: true}, objects...)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 1}, nil); err != nil {
			t.Errorf("Run: %v", err)
		}
		claims, err := client.CoreV1().PersistentVolumeClaims("default").List(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		nodes := map[string]bool{}
		for i := range claims.Items {
			nodes[claims.Items[i].Annotations["volume.kubernetes.io/selected-node"]] = true
		}
		if delete(nodes, ""); len(nodes) != 3 {
			t.Errorf("three replicas have their volumes made on %v", nodes)
		}
	})
}

func TestANewClaimWaitsForTheLocalCopyBesideIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := pod("backup", "100m")
		objects := []runtime.Object{node("n1", "4"), p, &storagev1.StorageClass{
			ObjectMeta: metav1.ObjectMeta{Name: "local"}, Provisioner: "local.skein.dev", VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
		}}
		for name, source := range map[string]*corev1.TypedObjectReference{"cache": nil, "copy": {Kind: "PersistentVolumeClaim", Name: "data"}} {
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
			claim.Spec.StorageClassName, claim.Spec.DataSourceRef = new("local"), source
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name},
			}})
			objects = append(objects, claim)
		}
		s, client := newScheduler(t, sched.Config{Volumes: true}, objects...)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 1}, nil); err != nil {
			t.Errorf("Run: %v", err)
		}
		for name, want := range map[string]string{"cache": "", "copy": "n1"} {
			claim, err := client.CoreV1().PersistentVolumeClaims("default").Get(t.Context(), name, metav1.GetOptions{})
			if got := claim.Annotations["volume.kubernetes.io/selected-node"]; err != nil || got != want {
				t.Errorf("the node of %s is %q, %v; want %q", name, got, err, want)
			}
		}
	})
}

func TestAttemptsAreMeasuredByTheirResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newScheduler(t, sched.Config{}, node("n1", "4"), pod("fits", "1"), pod("large", "40"))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- s.Run(ctx, role.Fence{Role: role.Scheduler, Epoch: 1}, nil) }()
		time.Sleep(time.Second)
		got := metricstest.Collect(t, s.Metrics())
		for metric, want := range map[string]float64{
			"scheduler_schedule_attempts_total result=scheduled":                 1,
			"scheduler_scheduling_attempt_duration_seconds result=scheduled":     1,
			"scheduler_scheduling_attempt_duration_seconds result=unschedulable": 1,
			"scheduler_scheduling_algorithm_duration_seconds":                    2,
			"scheduler_pod_scheduling_sli_duration_seconds attempts=1":           1,
			"scheduler_pending_pods queue=unschedulable":                         1,
			"scheduler_pending_pods queue=active":                                0,
		} {
			f := strings.Fields(metric)
			if sum := got.Sum(f[0], f[1:]...); sum != want {
				t.Errorf("%s: %g, want %g", metric, sum, want)
			}
		}
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
		if n := metricstest.Collect(t, s.Metrics()).Sum("scheduler_pending_pods"); n != 0 {
			t.Errorf("%g pods wait for a scheduler that does not run", n)
		}
	})
}
