package clusterset

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"

	corev1 "k8s.io/api/core/v1"

	api "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/clusterset/merge"
	"skein.dev/skein/clusterset/tunnel"
)

// item names one thing in a catalog.
type item struct {
	Kind kind                 `json:"kind"`
	Key  types.NamespacedName `json:"key"`
}

type kind string

const (
	serviceKind    kind = "Service"
	deploymentKind kind = "Deployment"
)

// entry is one message of a catalog: an item as it is now. Without Export, Workload and Withheld it is gone. Kinds
// that the reader does not know are ignored.
type entry struct {
	item
	Export   *merge.Export `json:"export,omitempty"`
	Workload *workload     `json:"workload,omitempty"`
	// Withheld says that the item is there and too large: the reader keeps its copy, or the address of its import.
	Withheld bool `json:"withheld,omitempty"`
	// Complete says that the entries so far are the whole catalog, Current that the sender has a quorum. It
	// ends the stream when that changes.
	Complete bool `json:"complete,omitempty"`
	Current  bool `json:"current,omitempty"`
}

func (e *entry) isGone() bool { return e.Export == nil && e.Workload == nil && !e.Withheld }

// catalogPause gathers the changes of a burst: an entry has all endpoints of its Service.
const catalogPause = 50 * time.Millisecond

var errQuorumChanged = errors.New("the peer lost or regained quorum")

// serveCatalog sends what this mesh offers the linked one, and each change, until the stream ends.
func (k *Links) serveCatalog(ctx context.Context, to string, stream net.Conn) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stream.Close()
	defer cancel()
	running.Go(func() {
		_, _ = io.Copy(io.Discard, stream) // the reader says nothing more, but that it has gone
		cancel()
	})
	current := k.hasQuorum() // before the objects are read
	if current {
		if err := k.catchUp(ctx); err != nil {
			return err
		}
	}
	exports := newInformer(k.source.exportsIn(metav1.NamespaceAll), &mcs.ServiceExport{}, func() {})
	running.Go(func() { exports.RunWithContext(ctx) })
	dirty, watching := component.NewDirty[item](), &handlers{}
	defer watching.removeAll()
	k.source.watchOffers(watching, exports, dirty.Add)
	if err := watching.waitForSync(ctx); err != nil {
		return err
	}
	out, tick := &catalogWriter{Writer: bufio.NewWriter(stream), sent: map[item][32]byte{}, used: newBudget()}, time.NewTicker(time.Second)
	defer tick.Stop()
	var dead map[string]bool
	refused := map[item]time.Time{}
	for first := true; k.hasQuorum() == current; first = false {
		members := k.cfg.View.Changed()
		if now := listDead(k.cfg.View); !maps.Equal(now, dead) {
			dead = now
			for i := range out.sent {
				dirty.Add(i)
			}
		}
		for i, since := range refused {
			if time.Since(since) > time.Minute { // there may be room by now
				dirty.Add(i)
			}
		}
		for _, i := range k.source.sortByAge(maps.Keys(dirty.Take()), exports) {
			_, wasTold := out.sent[i]
			e := k.buildEntry(i, exports, to, dead, wasTold)
			if delete(refused, i); !out.writeChanged(e) {
				refused[i] = time.Now()
				k.warnOfSize(i, to)
			}
			if e.Workload != nil && e.Workload.isLeaving { // one that is not spread any more is not watched
				time.AfterFunc(time.Second, func() { dirty.Add(i) })
			}
		}
		if first {
			out.writeEntry(entry{Complete: true, Current: current})
		}
		if err := errors.Join(out.Flush(), sleep.For(ctx, catalogPause)); err != nil {
			return fmt.Errorf("send catalog: %w", err)
		}
		select {
		case <-ctx.Done():
		case <-dirty.Wake():
		case <-members:
		case <-tick.C:
		}
	}
	return errQuorumChanged
}

// sortByAge returns the oldest items first, after those that are gone: where not all fit, each stream has the same.
func (s *source) sortByAge(items iter.Seq[item], exports cache.SharedIndexInformer) []item {
	created := map[item]int64{}
	for i := range items {
		created[i] = 0
		if d := getObject[appsv1.Deployment](s.deployments, i.Key); d != nil && i.Kind == deploymentKind {
			created[i] = d.CreationTimestamp.Unix()
		} else if e := getObject[mcs.ServiceExport](exports, i.Key); e != nil {
			created[i] = e.CreationTimestamp.Unix()
		}
	}
	return slices.SortedFunc(maps.Keys(created), func(a, b item) int {
		return cmp.Or(cmp.Compare(created[a], created[b]), cmp.Compare(a.Key.Namespace, b.Key.Namespace), cmp.Compare(a.Key.Name, b.Key.Name), cmp.Compare(a.Kind, b.Kind))
	})
}

// catchUp returns once the informers show all that is committed. A follower that is behind would have the other
// mesh delete copies, or roll them back.
func (k *Links) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, catalogGrace)
	defer cancel()
	view, err := k.cfg.Store.Current(ctx)
	if err == nil {
		err = k.source.waitForRevision(ctx, view.Revision())
	}
	if err != nil {
		return fmt.Errorf("catch up with the store: %w", err)
	}
	return nil
}

func (k *Links) warnOfSize(i item, to string) {
	about := &corev1.ObjectReference{APIVersion: "v1", Kind: string(i.Kind), Namespace: i.Key.Namespace, Name: i.Key.Name}
	if i.Kind == deploymentKind {
		about.APIVersion = "apps/v1"
	}
	k.cfg.Kit.Recorder.Eventf(about, nil, corev1.EventTypeWarning, "NotOffered", "Offer", "Not sent to cluster %s: %v", to, errCatalogTooLarge)
}

// watchOffers has note called with each exported Service and spread Deployment that may have changed.
func (s *source) watchOffers(h *handlers, exports cache.SharedIndexInformer, note func(item)) {
	noteService := func(key types.NamespacedName) {
		if getObject[mcs.ServiceExport](exports, key) != nil {
			note(item{serviceKind, key})
		}
	}
	noteDeployment := func(d *appsv1.Deployment) {
		if d != nil && api.IsSpread(d) {
			note(item{deploymentKind, keyOf(d)})
		}
	}
	h.add(exports, func(o metav1.Object) { note(item{serviceKind, keyOf(o)}) })
	h.add(s.services, func(o metav1.Object) { noteService(keyOf(o)) })
	h.add(s.slices, func(o metav1.Object) {
		noteService(types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetLabels()[discoveryv1.LabelServiceName]})
	})
	h.add(s.deployments, func(o metav1.Object) { noteDeployment(o.(*appsv1.Deployment)) })
	h.add(s.replicaSets, func(o metav1.Object) {
		if owner := metav1.GetControllerOfNoCopy(o); owner != nil {
			noteDeployment(getObject[appsv1.Deployment](s.deployments, types.NamespacedName{Namespace: o.GetNamespace(), Name: owner.Name}))
		}
	})
}

func listDead(v member.View) map[string]bool {
	dead := map[string]bool{}
	for _, p := range v.Peers() {
		if p.State == member.Dead {
			dead[string(p.Name)] = true
		}
	}
	return dead
}

// buildEntry returns the entry for the mesh to. Endpoints on dead machines are left out, as this mesh's own
// proxies do long before the API says so.
func (k *Links) buildEntry(i item, exports cache.SharedIndexInformer, to string, dead map[string]bool, wasTold bool) entry {
	e := entry{item: i}
	if i.Kind == deploymentKind {
		e.Workload = k.source.findWorkload(i.Key, k.record.Load().Name, to, wasTold)
	} else if export := k.source.findExport(exports, i.Key); export != nil {
		e.Export = new(export.KeepEndpoints(func(endpoint *discoveryv1.Endpoint) bool {
			endpoint.TargetRef = nil
			return !dead[ptr.Deref(endpoint.NodeName, "")]
		}))
	}
	return e
}

// catalogWriter writes entries. An error stays, and Flush returns it.
type catalogWriter struct {
	*bufio.Writer
	sent map[item][32]byte // hashes
	used *budget
}

func (w *catalogWriter) writeEntry(e any) { _ = tunnel.WriteMessage(w, e) }

// writeChanged writes e unless the reader has it so. Of a thing that it never had it hears not even the name.
// One that does not fit is written as withheld, or if not even that fits as gone: the reader would refuse the whole catalog.
func (w *catalogWriter) writeChanged(e entry) (fits bool) {
	raw, _ := json.Marshal(e) // it has no value that JSON cannot have
	if !w.used.chargeEntry(e, estimateCost(raw)) {
		w.writeChanged(entry{item: e.item, Withheld: !e.Withheld})
		return false
	}
	sum := sha256.Sum256(raw)
	if was, had := w.sent[e.item]; was == sum || e.isGone() && !had {
		return true
	}
	w.writeEntry(json.RawMessage(raw))
	if w.sent[e.item] = sum; e.isGone() {
		delete(w.sent, e.item)
	}
	return true
}
