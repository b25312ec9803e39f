package leave

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"

	"skein.dev/skein/internal/mesh/roster"
)

func podOf(name string, owner *metav1.OwnerReference, finalizers ...string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Finalizers: finalizers}, Spec: corev1.PodSpec{NodeName: "p3"}}
	if owner != nil {
		p.OwnerReferences = []metav1.OwnerReference{*owner}
	}
	return p
}

func ownerOf(kind string) *metav1.OwnerReference {
	return metav1.NewControllerRef(&appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: "owner"}}, appsv1.SchemeGroupVersion.WithKind(kind))
}

// evictions is an API server's side of them: those that protected names are refused.
type evictions struct {
	protected []string
	done      []string // in their order
}

// serveEvictions has client evict pods, unless e protects them.
func serveEvictions(client *fake.Clientset, e *evictions) {
	client.PrependReactor("create", "pods", func(a clienttesting.Action) (bool, runtime.Object, error) {
		asked, ok := a.(clienttesting.CreateAction).GetObject().(*policyv1.Eviction)
		if !ok || a.GetSubresource() != "eviction" {
			return false, nil, nil
		}
		if slices.Contains(e.protected, asked.Name) {
			err := apierrors.NewTooManyRequests("Cannot evict pod as it would violate the pod's disruption budget.", 0)
			err.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: policyv1.DisruptionBudgetCause, Message: "The disruption budget db needs 2 healthy pods and has 2 currently"}}
			return true, nil, err
		}
		e.done = append(e.done, asked.Name)
		return true, nil, client.Tracker().Delete(corev1.SchemeGroupVersion.WithResource("pods"), asked.Namespace, asked.Name)
	})
}

func podNames(t *testing.T, client *fake.Clientset) []string {
	t.Helper()
	left, err := client.CoreV1().Pods("").List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, p := range left.Items {
		out = append(out, p.Name)
	}
	return out
}

func TestPodsOfDaemonSetsEndWithTheirNodeAndThoseWithoutAControllerLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset(podOf("agent-x", ownerOf("DaemonSet")), podOf("alone", nil), podOf("web-x", ownerOf("ReplicaSet")))
		e := &evictions{}
		serveEvictions(client, e)
		l := &leaving{client: client, name: "p3", say: func(string) {}}
		if err := l.drainNode(t.Context()); err != nil {
			t.Fatal(err)
		}
		if left := podNames(t, client); !slices.Equal(left, []string{"agent-x"}) {
			t.Errorf("left are %v, want the DaemonSet's", left)
		}
		if !slices.Equal(e.done, []string{"web-x", "alone"}) {
			t.Errorf("evicted in the order %v", e.done)
		}
	})
}

func TestADisruptionBudgetHoldsUpALeaveUnlessItIsForced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset(podOf("db-0", ownerOf("StatefulSet")), podOf("alone", nil))
		serveEvictions(client, &evictions{protected: []string{"db-0"}})
		var said []string
		l := &leaving{client: client, name: "p3", say: func(line string) { said = append(said, line) }}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		const budget = "The disruption budget db needs 2 healthy pods and has 2 currently"
		err := l.drainNode(ctx)
		if err == nil || !strings.Contains(err.Error(), "default/db-0 ("+budget+")") {
			t.Errorf("got %v, want the pod and its budget", err)
		}
		if !slices.Equal(said, []string{"default/db-0 cannot be evicted yet: " + budget}) {
			t.Errorf("said %q, want once what is waited for", said)
		}
		if left := podNames(t, client); len(left) != 2 {
			t.Errorf("left are %v: a pod was lost though the peer stays", left)
		}
		l.ignoreBudgets = true
		if err := l.drainNode(t.Context()); err != nil {
			t.Errorf("forced: %v", err)
		}
	})
}

func TestAPeerThatCannotLeaveStaysAsItWasAndNamesThePods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := podOf("db-0", nil)
		stuck.DeletionTimestamp = &metav1.Time{Time: time.Now()}
		stuck.Finalizers = []string{"example.com/backup"}
		client := fake.NewClientset(stuck, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "p3"}})
		dataDir := t.TempDir()
		l := &leaving{client: client, helpers: []*rest.Config{{}}, name: "p3", kubeletRuns: true, say: func(string) {}, keep: keepIn(dataDir)}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := l.runLeave(ctx)
		if err == nil || !strings.Contains(err.Error(), "default/db-0") {
			t.Errorf("got %v, want the pod's name", err)
		}
		n, err := client.CoreV1().Nodes().Get(t.Context(), "p3", metav1.GetOptions{})
		if err != nil || n.Spec.Unschedulable {
			t.Errorf("node: unschedulable %t, error %v", n.Spec.Unschedulable, err)
		}
		if r, err := readLeaveRecord(dataDir); r != nil || err != nil {
			t.Errorf("there is still something to undo: %+v, error %v", r, err)
		}
	})
}

// A peer without quorum answers 503, one that is off not at all.
func TestALeaveGoesOnThroughAnotherPeerWhenItsHelperFails(t *testing.T) {
	var asked atomic.Int32
	failing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer failing.Close()
	off := httptest.NewServer(http.NotFoundHandler())
	off.Close()
	patched := ""
	well := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		patched = r.Method + " " + r.URL.Path
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte(`{"kind":"Peer","apiVersion":"mesh.skein.dev/v1alpha1","metadata":{"name":"p3"}}`))
	}))
	defer well.Close()
	l, err := newLeaving([]*rest.Config{{Host: failing.URL}, {Host: off.URL}, {Host: well.URL}}, "p3", true)
	if err != nil {
		t.Fatal(err)
	}
	l.progress.Resigned, l.keep = true, keepIn(t.TempDir())
	if err := l.undoLeave(t.Context()); err != nil {
		t.Fatal(err)
	}
	if want := "PATCH /apis/mesh.skein.dev/v1alpha1/peers/p3"; asked.Load() == 0 || patched != want {
		t.Errorf("the failing peer was asked %d times, the other for %q, want %q", asked.Load(), patched, want)
	}
}

func TestANodeThatIsRegisteredAgainDuringTheLeaveDoesNotStay(t *testing.T) {
	t.Parallel()
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}}
	client := fake.NewClientset(node)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := client.Tracker().Add(node); err != nil { // just before the Peer is deleted
			t.Error(err)
		}
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	peers, err := roster.NewClient(&rest.Config{Host: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	l := &leaving{client: client, peers: peers, name: node.Name, kubeletRuns: true}
	if err := l.deleteObjects(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := client.CoreV1().Nodes().Get(t.Context(), node.Name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("got %v, want the node gone", err)
	}
}
