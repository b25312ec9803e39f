// Package gc is the garbage collector: it deletes objects whose owners are
// gone, and carries out foreground and orphaning deletions.
//
// Its invariant: an object is deleted only after the API itself, not a cache,
// has reported every owner as absent or as waiting for its dependents'
// deletion.
package gc

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
)

type keyUID = types.UID

// Controller reconciles objects of every kind; the keys are their UIDs.
type Controller struct {
	kit      component.Kit
	metadata metadata.Interface
	monitor  func(schema.GroupVersionResource) cache.SharedIndexInformer // may be nil

	mu           sync.Mutex // guards the fields below
	graph        *graph
	kinds        map[schema.GroupKind]kind
	absentOwners map[reference]bool // owners that do not exist in the API; a UID is never used again
	ready        bool               // the graph is complete
}

// reference identifies an owner as a dependent names it. Name and kind matter,
// too: that no object with a UID exists under a wrong name does not mean that
// the owner is gone.
type reference struct {
	kind            schema.GroupKind
	namespace, name string
	uid             types.UID
}

// maxAbsentOwners bounds the cache of absent owners.
const maxAbsentOwners = 5000

// New makes the garbage collector; md reaches the objects of every kind.
// monitor may return informers of a kind's metadata that cost less than a watch
// through md; it may be nil or return nil.
func New(kit component.Kit, md metadata.Interface, monitor func(schema.GroupVersionResource) cache.SharedIndexInformer) (run.Controller, error) {
	if md == nil {
		return run.Controller{}, errors.New("garbage collector: a metadata client is required")
	}
	c := &Controller{kit: kit, metadata: md, monitor: monitor}
	c.resetState()
	return run.Controller{
		Name:      "garbage-collector-controller",
		Writes:    []string{"*.*"},
		Workers:   8,
		Reconcile: c.reconcile,
		Feed:      c.runMonitors,
		Reset:     c.resetState,
	}, nil
}

func (c *Controller) resetState() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.graph, c.kinds, c.absentOwners, c.ready = newGraph(), nil, map[reference]bool{}, false
}

func (c *Controller) markReady() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ready = true
}

func (c *Controller) isReady() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ready
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	if !c.isReady() || (c.kit.ReplicaVerified != nil && !c.kit.ReplicaVerified()) {
		return time.Second / 4, nil
	}
	o := c.graph.getObject(types.UID(key.Name))
	if o == nil || !c.graph.mayNeedWork(o) {
		return 0, nil
	}
	live, err := c.metadata.Resource(o.gvr).Namespace(o.namespace).Get(ctx, o.name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || (err == nil && live.UID != o.uid) {
		return 0, nil // its deletion event is still to come
	}
	if err != nil {
		return 0, fmt.Errorf("read %s: %w", o, err)
	}
	now := newObject(o.gvr, live)
	switch {
	case now.orphaningDependents:
		return 0, c.orphanDependents(ctx, now, live)
	case now.deletingDependents:
		return c.deleteDependents(ctx, now, live)
	case now.beingDeleted || len(now.owners) == 0:
		return 0, nil
	}
	err = c.attemptToDelete(ctx, now, live)
	if errors.Is(err, errKindNotServed) {
		c.kit.Log.DebugContext(ctx, "cannot look up the owner of an object, keeping the object", "err", err)
		return 5 * time.Minute, nil
	}
	return 0, err
}

// errKindNotServed means that discovery does not know the kind of an owner. The
// object is reconciled again when new kinds are found.
var errKindNotServed = errors.New("kind is not served")

// attemptToDelete reads all owners of o from the API and deletes o if none of
// them keeps it (upstream's name).
func (c *Controller) attemptToDelete(ctx context.Context, o *object, live *metav1.PartialObjectMetadata) error {
	var solid, waiting, dangling []metav1.OwnerReference
	for _, ref := range o.owners {
		state, err := c.classifyOwner(ctx, o, ref)
		if err != nil {
			return err
		}
		switch state {
		case ownerSolid:
			solid = append(solid, ref)
		case ownerWaiting:
			waiting = append(waiting, ref)
		case ownerAbsent:
			dangling = append(dangling, ref)
		}
	}
	switch {
	case len(solid) > 0 && len(waiting)+len(dangling) == 0:
		return nil
	case len(solid) > 0:
		return c.removeOwners(ctx, o, append(waiting, dangling...))
	case len(waiting) > 0 && len(c.graph.dependentsOf(o.uid)) > 0:
		// The owner is deleted in the foreground, so o is, too, unless one of o's
		// dependents waits for o in turn: that would be a cycle.
		for _, d := range c.graph.dependentsOf(o.uid) {
			if d.deletingDependents {
				if err := c.unblockOwners(ctx, o, live); err != nil {
					return err
				}
				break
			}
		}
		return c.deleteObject(ctx, live, o, metav1.DeletePropagationForeground)
	}
	policy := metav1.DeletePropagationBackground
	for _, f := range live.Finalizers {
		switch f {
		case metav1.FinalizerOrphanDependents:
			policy = metav1.DeletePropagationOrphan
		case metav1.FinalizerDeleteDependents:
			policy = metav1.DeletePropagationForeground
		}
	}
	return c.deleteObject(ctx, live, o, policy)
}

type ownerState int

const (
	// How an owner affects its dependent, in upstream's words: solid owners
	// keep it, waiting ones are being deleted in the foreground, absent ones do
	// not exist.
	ownerSolid ownerState = iota
	ownerWaiting
	ownerAbsent
)

// classifyOwner reads one owner of o from the API.
func (c *Controller) classifyOwner(ctx context.Context, o *object, ref metav1.OwnerReference) (ownerState, error) {
	gv, perr := schema.ParseGroupVersion(ref.APIVersion)
	gk := gv.WithKind(ref.Kind).GroupKind()
	c.mu.Lock()
	k, known := c.kinds[gk]
	c.mu.Unlock()
	if perr != nil || !known {
		// It cannot be looked up, so it counts as existing.
		return ownerSolid, fmt.Errorf("%w: %s %s, owner of %s", errKindNotServed, ref.APIVersion, ref.Kind, o)
	}
	if k.namespaced && o.namespace == "" {
		c.kit.Log.WarnContext(ctx, "cluster-scoped object names a namespaced owner", "object", o.String(), "owner", ref.Kind+" "+ref.Name)
		return ownerSolid, nil
	}
	ns := ""
	if k.namespaced {
		ns = o.namespace
	}
	named := reference{gk, ns, ref.Name, ref.UID}
	c.mu.Lock()
	gone := c.absentOwners[named]
	c.mu.Unlock()
	if gone {
		return ownerAbsent, nil
	}
	live, err := c.metadata.Resource(k.gvr).Namespace(ns).Get(ctx, ref.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err) || (err == nil && live.UID != ref.UID):
		c.mu.Lock()
		if len(c.absentOwners) >= maxAbsentOwners {
			clear(c.absentOwners)
		}
		c.absentOwners[named] = true
		c.mu.Unlock()
		return ownerAbsent, nil
	case err != nil:
		return ownerSolid, fmt.Errorf("read owner %s %s of %s: %w", ref.Kind, ref.Name, o, err)
	case newObject(k.gvr, live).deletingDependents:
		return ownerWaiting, nil
	}
	return ownerSolid, nil
}

// String identifies the object in logs and errors.
func (o *object) String() string {
	return fmt.Sprintf("%s %s/%s", o.gvr.GroupResource(), o.namespace, o.name)
}
