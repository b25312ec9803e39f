// Package expander tells the owner of a claim that asks for more that its volume's driver is
// waited for (upstream's persistentvolume-expander, which expands no volume itself any more).
//
// Its invariant: it changes no object. A claim whose driver has no resizer would else wait
// without a word.
package expander

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
)

// Controller reconciles PersistentVolumeClaims.
type Controller struct {
	kit    component.Kit
	claims corelisters.PersistentVolumeClaimLister
}

// New takes its informer from kit.
func New(kit component.Kit) (run.Controller, error) {
	claims := kit.Informers.Core().V1().PersistentVolumeClaims()
	c := &Controller{kit: kit, claims: claims.Lister()}
	return run.Controller{
		Name:    "persistentvolume-expander-controller",
		Reads:   []run.Source{{Informer: claims.Informer(), Keys: keysOfClaim, Changed: requestChanged}},
		Workers: 1, Reconcile: c.reconcile,
	}, nil
}

// asksForMore reports whether a claim is bound to less than it requests.
func asksForMore(c *corev1.PersistentVolumeClaim) bool {
	return c.Status.Phase == corev1.ClaimBound && c.Spec.Resources.Requests.Storage().Cmp(*c.Status.Capacity.Storage()) > 0
}

func keysOfClaim(obj any) []run.Key {
	if c, ok := obj.(*corev1.PersistentVolumeClaim); ok && asksForMore(c) {
		return []run.Key{{Namespace: c.Namespace, Name: c.Name}}
	}
	return nil
}

func requestChanged(before, after any) bool {
	a, ok := before.(*corev1.PersistentVolumeClaim)
	b, ok2 := after.(*corev1.PersistentVolumeClaim)
	return !ok || !ok2 || !a.Spec.Resources.Requests.Storage().Equal(*b.Spec.Resources.Requests.Storage())
}

func (c *Controller) reconcile(_ context.Context, key run.Key) (time.Duration, error) {
	claim, err := c.claims.PersistentVolumeClaims(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read claim: %w", err)
	}
	if asksForMore(claim) {
		run.RecordEvent(c.kit.Recorder, claim, nil, "ExternalExpanding", "waiting for an external controller to expand this PVC")
	}
	return 0, nil
}
