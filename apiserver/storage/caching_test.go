package storage_test

import (
	goruntime "runtime"
	"sync/atomic"
	"testing"
	"weak"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/apis/example"

	"skein.dev/skein/apiserver/storage"
)

func TestTheHistoryHoldsNoObjectOfAnUncachedResource(t *testing.T) {
	for _, uncached := range []bool{false, true} {
		var last atomic.Value
		f := setup(t, func(c *storage.Config) {
			c.Uncached, c.New = uncached, func() runtime.Object {
				pod := &example.Pod{}
				last.Store(weak.Make(pod))
				return pod
			}
		})
		f.movePod(t.Context(), t, "a", "n1")
		w := f.watchSelected(t, "sameAsNode=n1", "1", &atomic.Int64{})
		f.movePod(t.Context(), t, "b", "n1")
		<-w.ResultChan()
		w.Stop()
		for range w.ResultChan() { // until its goroutine holds nothing
		}
		goruntime.GC()
		if held := last.Load().(weak.Pointer[example.Pod]).Value() != nil; held == uncached {
			t.Errorf("uncached: %t, and a watch's object is held: %t", uncached, held)
		}
		goruntime.KeepAlive(f)
	}
}
