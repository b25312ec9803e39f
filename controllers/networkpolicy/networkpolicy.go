// Package networkpolicy tells users which selectors of their NetworkPolicies select nothing: a
// wrong label leaves pods open, or shuts clients out, without any error. It does so by an event,
// and by an annotation, for `kubectl describe` shows no events of this kind and it has no status.
//
// Its invariant: it reports only what two looks in a row have found, so a policy may come a moment
// before its pods.
package networkpolicy

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
)

// Annotation of a NetworkPolicy says which of its selectors select nothing.
const Annotation = "mesh.skein.dev/selects-nothing"

const (
	name = "networkpolicy-selector-controller"
	// lookPause is the least time between two looks. Each is at all policies, which costs less than
	// to find those that a pod concerns each time one comes or goes.
	lookPause = 10 * time.Second
	// maxWrites bounds the policies that one look changes.
	maxWrites = 200
)

// Controller reconciles all NetworkPolicies at once.
type Controller struct {
	kit        component.Kit
	policies   networkinglisters.NetworkPolicyLister
	pods       corelisters.PodLister
	namespaces corelisters.NamespaceLister

	hasPolicies atomic.Bool
	looked      time.Time
	unconfirmed map[types.UID]string // what the last look found, and has not written
	told        map[types.UID]report // what was written and is not to be seen: admission may keep it out
}

// report is a finding, and the version of the policy that was patched with it.
type report struct{ found, resourceVersion string }

// New takes its informers from kit.
func New(kit component.Kit) (run.Controller, error) {
	core, policies := kit.Informers.Core().V1(), kit.Informers.Networking().V1().NetworkPolicies()
	c := &Controller{kit: kit, policies: policies.Lister(), pods: core.Pods().Lister(), namespaces: core.Namespaces().Lister(), told: map[types.UID]report{}}
	all := run.SingleKey("all")
	ifPolicies := func(obj any) []run.Key {
		if !c.hasPolicies.Load() {
			return nil
		}
		return all(obj)
	}
	return run.Controller{
		Name: name,
		Reads: []run.Source{
			{Informer: policies.Informer(), Keys: all},
			{Informer: core.Pods().Informer(), Keys: ifPolicies, Changed: changesLabels},
			{Informer: core.Namespaces().Informer(), Keys: ifPolicies, Changed: changesLabels},
		},
		Writes:  []string{"networkpolicies.networking.k8s.io"},
		Workers: 1, Reconcile: c.reconcile, Reset: func() { c.looked, c.unconfirmed, c.told = time.Time{}, nil, map[types.UID]report{} },
	}, nil
}

func changesLabels(before, after any) bool {
	a, ok := before.(metav1.Object)
	b, same := after.(metav1.Object)
	return !ok || !same || !maps.Equal(a.GetLabels(), b.GetLabels())
}

func (c *Controller) reconcile(ctx context.Context, _ run.Key) (time.Duration, error) {
	if wait := lookPause - time.Since(c.looked); wait > 0 {
		return wait, nil
	}
	policies, _ := c.policies.List(labels.Everything()) // an informer's lister does not fail
	c.forgetDeleted(policies)
	// Before the pods are read: a change after that causes the next look.
	if c.hasPolicies.Store(len(policies) > 0); len(policies) == 0 {
		return 0, nil
	}
	pods, _ := c.pods.List(labels.Everything())             // likewise
	namespaces, _ := c.namespaces.List(labels.Everything()) // likewise
	now, before, writes := newCluster(namespaces, pods), c.unconfirmed, 0
	c.looked, c.unconfirmed = time.Now(), map[types.UID]string{}
	for _, p := range policies {
		if err := ctx.Err(); err != nil {
			return 0, fmt.Errorf("examine network policies: %w", err)
		}
		told, wasTold := c.told[p.UID]
		switch found := now.explainPolicy(p); {
		case found == p.Annotations[Annotation]:
			delete(c.told, p.UID)
		case wasTold && told == report{found, p.ResourceVersion}:
		case found != "" && found != before[p.UID] || writes == maxWrites:
			c.unconfirmed[p.UID] = found
		default:
			if err := c.reportFindings(ctx, p, found); err != nil {
				return 0, err
			}
			writes++
		}
	}
	if len(c.unconfirmed) > 0 {
		return lookPause, nil
	}
	return 0, nil
}

// forgetDeleted forgets what was told of other policies than these.
func (c *Controller) forgetDeleted(policies []*networkingv1.NetworkPolicy) {
	kept := map[types.UID]report{}
	for _, p := range policies {
		if r, ok := c.told[p.UID]; ok {
			kept[p.UID] = r
		}
	}
	c.told = kept
}

// reportFindings sets the annotation, or removes it if there are none.
func (c *Controller) reportFindings(ctx context.Context, p *networkingv1.NetworkPolicy, found string) error {
	var value *string
	if found != "" {
		value = &found
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": p.UID, "annotations": map[string]any{Annotation: value}}})
	if err != nil {
		return fmt.Errorf("encode annotation: %w", err)
	}
	_, err = c.kit.Client.NetworkingV1().NetworkPolicies(p.Namespace).Patch(ctx, p.Name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: name})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	// An admission policy may keep everybody from changing it. That must not hold up the others.
	if err != nil && !apierrors.IsForbidden(err) && !apierrors.IsInvalid(err) && !apierrors.IsBadRequest(err) {
		return fmt.Errorf("annotate network policy %s/%s: %w", p.Namespace, p.Name, err)
	}
	if found != "" && found != c.told[p.UID].found {
		c.kit.Recorder.Eventf(p, nil, corev1.EventTypeWarning, "SelectsNothing", "Select", "%s", found)
	}
	c.told[p.UID] = report{found, p.ResourceVersion}
	return nil
}
