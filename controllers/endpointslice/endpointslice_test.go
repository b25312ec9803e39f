package endpointslice_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/endpointslice"
	"skein.dev/skein/controllers/run"
)

// TestAutoFollowsTheNodesCPUs takes a service from hints to none, which its
// user is told.
func TestAutoFollowsTheNodesCPUs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		svc := service()
		svc.Annotations = map[string]string{corev1.AnnotationTopologyMode: "Auto"}
		svc.Spec.Selector = map[string]string{"app": "s"}
		client := fake.NewClientset(svc)
		for i, zone := range []string{"a", "b"} {
			n, p := machine(zone+" 4"), pod(i+1, true)
			n.Name, p.Spec.NodeName, p.Labels = zone, zone, svc.Spec.Selector
			if err := client.Tracker().Add(n); err != nil {
				t.Fatal(err)
			}
			if err := client.Tracker().Add(p); err != nil {
				t.Fatal(err)
			}
		}
		told := events.NewFakeRecorder(10)
		factory := informers.NewSharedInformerFactory(client, 0)
		c, err := endpointslice.New(component.Kit{Client: client, Informers: factory, Recorder: told}, endpointslice.DefaultMaxEndpoints)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer factory.Shutdown()
		defer cancel()
		factory.Start(ctx.Done())
		factory.WaitForCacheSync(ctx.Done())
		key := run.Key{Namespace: svc.Namespace, Name: svc.Name}
		hints := func() (n int) {
			t.Helper()
			synctest.Wait()
			if _, err := c.Reconcile(ctx, key); err != nil {
				t.Fatal(err)
			}
			all, err := client.DiscoveryV1().EndpointSlices(svc.Namespace).List(ctx, metav1.ListOptions{})
			if err != nil || len(all.Items) != 1 {
				t.Fatalf("%d slices, %v", len(all.Items), err)
			}
			for _, e := range all.Items[0].Endpoints {
				if e.Hints != nil {
					n++
				}
			}
			return n
		}
		if got := hints(); got != 2 || len(told.Events) != 0 {
			t.Fatalf("%d endpoints have hints and %d events were told, want 2 and none", got, len(told.Events))
		}
		before, after := machine("b 4"), machine("b 4")
		after.Name, after.Status.Allocatable = "b", corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("16")}
		if !slices.ContainsFunc(c.Reads, func(s run.Source) bool {
			return s.Changed != nil && s.Changed(before, after) && slices.Contains(s.Keys(after), key)
		}) {
			t.Error("a node with more CPUs is no reason to look at the service")
		}
		if _, err := client.CoreV1().Nodes().UpdateStatus(ctx, after, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		if got := hints(); got != 0 || len(told.Events) != 1 {
			t.Errorf("%d endpoints have hints and %d events were told, want none and 1", got, len(told.Events))
		}
	})
}
