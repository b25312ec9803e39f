package podstatus

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	goruntime "runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/fake"
	listers "k8s.io/client-go/listers/core/v1"
	ktesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
)

// lines is a log that many write to.
type lines struct {
	mu  sync.Mutex // guards the fields below
	buf bytes.Buffer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func TestAStatusIsToldSoonAfterALongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "p", UID: "u"}}
		store := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
		if err := store.Add(pod); err != nil {
			t.Fatal(err)
		}
		ends, told := time.Now().Add(10*time.Minute), make(chan time.Time, 1)
		client := fake.NewClientset(pod)
		client.PrependReactor("patch", "pods", func(ktesting.Action) (bool, runtime.Object, error) {
			if time.Now().Before(ends) {
				return true, nil, apierrors.NewTimeoutError("no leader", 1)
			}
			told <- time.Now()
			return true, pod, nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		s := New(client, listers.NewPodLister(store), slog.New(slog.DiscardHandler))
		done := make(chan struct{})
		go func() { s.Run(ctx); close(done) }()
		s.Set(pod, &corev1.PodStatus{Phase: corev1.PodRunning}, false)
		if late := (<-told).Sub(ends); late > 5*time.Second {
			t.Errorf("told %s after the outage", late)
		}
		cancel()
		<-done
	})
}

func TestARefusalIsToldWhenItStaysAndNotForAPodThatHasGone(t *testing.T) {
	for _, gone := range []bool{true, false} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "p", UID: "u"}}
		store := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
		if err := store.Add(pod); err != nil {
			t.Fatal(err)
		}
		client := fake.NewClientset(pod)
		refused := make(chan struct{}, 100)
		// What a node is told of a pod that somebody else has just deleted.
		client.PrependReactor("delete", "pods", func(ktesting.Action) (bool, runtime.Object, error) {
			if gone {
				if err := store.Delete(pod); err != nil {
					t.Error(err)
				}
			}
			refused <- struct{}{}
			return true, nil, apierrors.NewForbidden(schema.GroupResource{Resource: "pods"}, "p", errors.New("no relationship"))
		})
		var out lines
		s := New(client, listers.NewPodLister(store), slog.New(slog.NewTextHandler(&out, nil)))
		go s.Run(t.Context())
		s.Set(pod, &corev1.PodStatus{Phase: corev1.PodSucceeded}, true)
		tries := 1
		if !gone {
			tries = warnAfterRefusals + 2
		}
		for range tries {
			<-refused
		}
		for gone && s.Latest(pod.UID) != nil {
			goruntime.Gosched() // until it is forgotten
		}
		out.mu.Lock()
		told := strings.Count(out.buf.String(), "cannot write pod status")
		out.mu.Unlock()
		if want := map[bool]int{true: 0, false: 1}[gone]; told != want {
			t.Errorf("gone %v: told %d times, want %d", gone, told, want)
		}
	}
}

func TestAFinishedPodIsDeletedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "p", UID: "u"}}
		store := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
		if err := store.Add(pod); err != nil {
			t.Fatal(err)
		}
		client := fake.NewClientset(pod)
		ctx, cancel := context.WithCancel(t.Context())
		s := New(client, listers.NewPodLister(store), slog.New(slog.DiscardHandler))
		done := make(chan struct{})
		go func() { s.Run(ctx); close(done) }()
		for range 3 { // the lister has the pod still
			s.Set(pod, &corev1.PodStatus{Phase: corev1.PodSucceeded}, true)
			synctest.Wait()
		}
		var writes []string
		for _, a := range client.Actions() {
			writes = append(writes, a.GetVerb())
		}
		if got := strings.Join(writes, " "); got != "patch delete" {
			t.Errorf("writes of a finished pod: %s, want patch delete", got)
		}
		cancel()
		<-done
	})
}
