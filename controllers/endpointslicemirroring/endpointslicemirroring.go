// Package endpointslicemirroring copies Endpoints that users write into
// EndpointSlices, because proxies and DNS read only those.
//
// Its invariant: it changes only slices that it created itself, and only for
// services without a selector.
package endpointslicemirroring

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
)

// Controller reconciles Endpoints.
type Controller struct {
	kit          component.Kit
	endpoints    corelisters.EndpointsLister
	services     corelisters.ServiceLister
	slices       cache.Indexer
	expectations *run.Expectations
}

// New takes its informers from kit.
func New(kit component.Kit) (run.Controller, error) {
	core, discovery := kit.Informers.Core().V1(), kit.Informers.Discovery().V1()
	if err := component.IndexSlices(discovery.EndpointSlices().Informer()); err != nil {
		return run.Controller{}, err
	}
	c := &Controller{
		kit: kit, endpoints: core.Endpoints().Lister(), services: core.Services().Lister(), slices: discovery.EndpointSlices().Informer().GetIndexer(),
		expectations: run.NewExpectations(discovery.EndpointSlices().Informer()),
	}
	return run.Controller{
		Name: "endpointslice-mirroring-controller",
		Reads: []run.Source{
			{Informer: core.Endpoints().Informer()},
			{Informer: core.Services().Informer(), Changed: func(before, after any) bool {
				a, ok := before.(*corev1.Service)
				b, ok2 := after.(*corev1.Service)
				return !ok || !ok2 || (a.Spec.Selector == nil) != (b.Spec.Selector == nil)
			}},
			{Informer: discovery.EndpointSlices().Informer(), Keys: keysOfSlice},
		},
		Writes: []string{"endpointslices.discovery.k8s.io"}, Reconcile: c.reconcile, Reset: c.expectations.Reset,
	}, nil
}

func keysOfSlice(obj any) []run.Key {
	s, ok := obj.(*discoveryv1.EndpointSlice)
	if !ok || s.Labels[discoveryv1.LabelManagedBy] != managedBy {
		return nil
	}
	return []run.Key{{Namespace: s.Namespace, Name: s.Labels[discoveryv1.LabelServiceName]}}
}

// endpointsToMirror returns the Endpoints of a key, or nil if they are not to
// be mirrored.
func (c *Controller) endpointsToMirror(key run.Key) (*Endpoints, error) {
	ep, err := c.endpoints.Endpoints(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return nil, nil //nolint:nilnil // documented
	}
	if err != nil {
		return nil, fmt.Errorf("read endpoints: %w", err)
	}
	svc, err := c.services.Services(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return nil, nil //nolint:nilnil // documented
	}
	if err != nil {
		return nil, fmt.Errorf("read service: %w", err)
	}
	if svc.Spec.Selector != nil || !shouldMirror(ep) {
		return nil, nil //nolint:nilnil // documented
	}
	return ep, nil
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	if !c.expectations.Satisfied(key) {
		return run.ExpectationsRetry, nil
	}
	have, err := component.Slices(c.slices, key.String())
	if err != nil {
		return 0, err
	}
	have = slices.DeleteFunc(have, func(s *discoveryv1.EndpointSlice) bool { return s.Labels[discoveryv1.LabelManagedBy] != managedBy })
	ep, err := c.endpointsToMirror(key)
	if err != nil {
		return 0, err
	}
	ch := Diff(have, Slices(ep))
	client := c.kit.Client.DiscoveryV1().EndpointSlices(key.Namespace)
	var errs []error
	for _, s := range ch.Create {
		got, err := client.Create(ctx, s, metav1.CreateOptions{})
		if err == nil {
			c.expectations.Created(key, got)
		} else if !apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
			errs = append(errs, fmt.Errorf("create slice: %w", err))
		}
	}
	for _, s := range ch.Update {
		got, err := client.Update(ctx, s, metav1.UpdateOptions{})
		if err == nil {
			c.expectations.Updated(key, got)
		} else if !apierrors.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("update slice %s: %w", s.Name, err))
		}
	}
	for _, s := range ch.Delete {
		err := client.Delete(ctx, s.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &s.UID}})
		if err == nil {
			c.expectations.Deleted(key, s)
		} else if !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			errs = append(errs, fmt.Errorf("delete slice %s: %w", s.Name, err))
		}
	}
	return 0, errors.Join(errs...)
}
