package storage_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	goruntime "runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/apis/example"
	kstorage "k8s.io/apiserver/pkg/storage"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver/storage"
)

// selectPods selects among all pods by a field selector. looked counts how often the fields of one are read.
func selectPods(selector, from string, looked *atomic.Int64) kstorage.ListOptions {
	return kstorage.ListOptions{Recursive: true, ResourceVersion: from, Predicate: kstorage.SelectionPredicate{
		Label: labels.Everything(), Field: fields.ParseSelectorOrDie(selector), AllowWatchBookmarks: true,
		GetAttrs: func(obj runtime.Object) (labels.Set, fields.Set, error) {
			looked.Add(1)
			node := obj.(*example.Pod).Spec.NodeName
			return nil, fields.Set{"spec.nodeName": node, "sameAsNode": node}, nil
		},
	}}
}

func (f *fixture) watchSelected(t *testing.T, selector, from string, looked *atomic.Int64) watch.Interface {
	t.Helper()
	w, err := f.Watch(t.Context(), "/pods/", selectPods(selector, from, looked))
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func (f *fixture) movePod(ctx context.Context, t *testing.T, name, node string) {
	t.Helper()
	err := f.GuaranteedUpdate(ctx, "/pods/default/"+name, &example.Pod{}, true, nil, func(runtime.Object, kstorage.ResponseMeta) (runtime.Object, *uint64, error) {
		return &example.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: example.PodSpec{NodeName: node, Hostname: fmt.Sprint(rand.Int())}}, nil, nil
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
}

func drainEvents(w watch.Interface) (all []string) {
	for {
		synctest.Wait()
		select {
		case e := <-w.ResultChan():
			all = append(all, fmt.Sprint(e.Type, " ", e.Object.(metav1.Object).GetResourceVersion()))
		default:
			return all
		}
	}
}

func TestAWatchOfOneNodeGetsWhatAnyOtherGetsHoweverSlowItIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, looked := setup(t), &atomic.Int64{}
		from := fmt.Sprint(f.increaseRV(t.Context(), t))
		var pairs [][2]watch.Interface
		for round, changes := range []int{10, 3000, 0, 50} { // 3000 are more than its buffers hold
			node := fmt.Sprintf("n%d", round%2)
			pairs = append(pairs, [2]watch.Interface{f.watchSelected(t, "spec.nodeName="+node, from, looked), f.watchSelected(t, "sameAsNode="+node, from, looked)})
			for range changes {
				name := fmt.Sprint(rand.IntN(5))
				if f.movePod(t.Context(), t, name, fmt.Sprintf("n%d", rand.IntN(3))); rand.IntN(9) == 0 {
					if err := f.Delete(t.Context(), "/pods/default/"+name, &example.Pod{}, nil, kstorage.ValidateAllObjectFunc, nil, kstorage.DeleteOptions{}); err != nil {
						t.Fatal(err)
					}
				}
			}
			for i, pair := range pairs {
				if got, want := drainEvents(pair[0]), drainEvents(pair[1]); !slices.Equal(got, want) {
					t.Fatalf("round %d, watch %d: %d events, want %d: %.20v, want %.20v", round, i, len(got), len(want), got, want)
				}
			}
		}
		now := f.increaseRV(t.Context(), t)
		time.Sleep(time.Minute + time.Second)
		if got, want := drainEvents(pairs[0][0]), fmt.Sprint("BOOKMARK ", now); !slices.Contains(got, want) {
			t.Errorf("after a write of another kind: %v, want %s", got, want)
		}
	})
}

func TestAPodCostsAsMuchAmongTenThousandWatchesOfOtherNodes(t *testing.T) {
	var costs []int64
	for _, nodes := range []int{10, 10000} {
		synctest.Test(t, func(t *testing.T) {
			f, looked := setup(t), &atomic.Int64{}
			for i := range nodes {
				f.watchSelected(t, fmt.Sprintf("spec.nodeName=n%d", i), "", looked)
			}
			synctest.Wait()
			f.movePod(t.Context(), t, "web", "n7")
			synctest.Wait()
			costs = append(costs, looked.Load())
		})
	}
	if costs[0] != costs[1] || costs[0] == 0 {
		t.Errorf("its fields were read %d times among 10 watches, and %d times among 10,000", costs[0], costs[1])
	}
}

// closedStore says that it is closed as the product's does: only to a watch that waits.
type closedStore struct{ store.Store }

type closedWatch struct{ store.Watch }

func (s closedStore) Watch(prefix string, exact bool, rev store.Revision) (store.Watch, error) {
	w, err := s.Store.Watch(prefix, exact, rev)
	return closedWatch{w}, err
}

func (w closedWatch) Next(ctx context.Context, wait bool) ([]*store.Event, store.Revision, error) {
	if wait {
		return nil, 0, store.ErrClosed
	}
	return w.Watch.Next(ctx, false)
}

func TestAWatchOfOneNodeEndsWithTheStore(t *testing.T) {
	f := setup(t, func(c *storage.Config) { c.Store = closedStore{c.Store} })
	select {
	case e, open := <-f.watchSelected(t, "spec.nodeName=n1", "", &atomic.Int64{}).ResultChan():
		if open {
			t.Errorf("it has sent %v", e)
		}
	case <-time.After(suiteWait):
		t.Error("it goes on")
	}
}

// listSelected lists in pages of two, at exactly a revision unless that is "".
func (f *fixture) listSelected(t *testing.T, selector, at string, looked *atomic.Int64) (all []string) {
	t.Helper()
	for o := selectPods(selector, at, looked); ; {
		var page example.PodList
		o.Predicate.Limit = 2
		if err := f.GetList(t.Context(), "/pods/", o, &page); err != nil {
			t.Fatal(err)
		}
		for _, p := range page.Items {
			all = append(all, p.Name+"@"+p.ResourceVersion)
		}
		if o.ResourceVersion, o.Predicate.Continue = "", page.Continue; page.Continue == "" {
			return all
		}
	}
}

func TestAListOfOneNodeHasWhatAnyOtherHasAtEachRevision(t *testing.T) {
	f, looked := setup(t), &atomic.Int64{}
	var revisions []string
	for range 300 {
		name := fmt.Sprint(rand.IntN(12))
		if f.movePod(t.Context(), t, name, fmt.Sprint(rand.IntN(2))); rand.IntN(4) == 0 {
			if err := f.Delete(t.Context(), "/pods/default/"+name, &example.Pod{}, nil, kstorage.ValidateAllObjectFunc, nil, kstorage.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		revisions = append(revisions, fmt.Sprint(f.increaseRV(t.Context(), t)))
		at := revisions[max(0, len(revisions)-1-rand.IntN(9))]
		if got, want := f.listSelected(t, "spec.nodeName=1", at, looked), f.listSelected(t, "sameAsNode=1", at, looked); !slices.Equal(got, want) {
			t.Fatalf("at %s: %v, want %v", at, got, want)
		}
	}
}

func TestAListOfOneNodeCostsAsMuchAmongTenThousandPods(t *testing.T) {
	for _, pods := range []int{10, 10000} {
		f, looked := setup(t), &atomic.Int64{}
		for i := range pods {
			f.movePod(t.Context(), t, fmt.Sprint(i), fmt.Sprint(i))
		}
		f.listSelected(t, "spec.nodeName=1", "", &atomic.Int64{})
		f.movePod(t.Context(), t, "new", "7")
		if got := f.listSelected(t, "spec.nodeName=7", "", looked); len(got) != 2 || looked.Load() != 3 {
			t.Errorf("of %d pods %d were looked at, and %v listed", pods, looked.Load(), got)
		}
	}
}

func TestAnUnreadablePodIsNamedWithoutReadingAllOthersAgain(t *testing.T) {
	f := setup(t)
	for i := range 100 {
		f.movePod(t.Context(), t, fmt.Sprint(i), fmt.Sprint(i))
	}
	var spoil store.Op
	for e := range f.mem.Local().Ascend("/", "/") {
		spoil = store.Op{Key: e.Key, Value: e.Value[:len(e.Value)/2]}
	}
	if _, err := f.mem.Propose(t.Context(), store.Txn{Ops: []store.Op{spoil}}); err != nil {
		t.Fatal(err)
	}
	looked := &atomic.Int64{}
	for range 2 {
		looked.Store(0)
		if err := f.GetList(t.Context(), "/pods/", selectPods("spec.nodeName=7", "", looked), &example.PodList{}); err == nil {
			t.Error("the list does not tell of the pod")
		}
	}
	if looked.Load() != 1 {
		t.Errorf("the second list looked at %d pods", looked.Load())
	}
}

func TestTheHistoryKeepsNoFormerVersionDecoded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, looked := setup(t), &atomic.Int64{}
		o := selectPods("sameAsNode=n1", fmt.Sprint(f.increaseRV(t.Context(), t)), looked)
		var decoded []weak.Pointer[example.Pod]
		attrs := o.Predicate.GetAttrs
		o.Predicate.GetAttrs = func(obj runtime.Object) (labels.Set, fields.Set, error) {
			decoded = append(decoded, weak.Make(obj.(*example.Pod)))
			return attrs(obj)
		}
		w, err := f.Watch(t.Context(), "/pods/", o)
		if err != nil {
			t.Fatal(err)
		}
		for range 10 {
			f.movePod(t.Context(), t, "web", "n1")
		}
		want := drainEvents(w)
		time.Sleep(10 * time.Second)
		goruntime.GC()
		if alive := slices.DeleteFunc(decoded, func(p weak.Pointer[example.Pod]) bool { return p.Value() == nil }); len(alive) != 1 {
			t.Errorf("%d versions are in memory, want the newest", len(alive))
		}
		if got := drainEvents(f.watchSelected(t, "sameAsNode=n1", o.ResourceVersion, looked)); !slices.Equal(got, want) {
			t.Errorf("a late watch gets %v, want %v", got, want)
		}
	})
}
