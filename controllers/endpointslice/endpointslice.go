// Package endpointslice lists the pods behind each Service in EndpointSlices.
//
// Its invariant: slices that other controllers or users manage are never
// touched, and a slice is written only if one of its endpoints has changed.
package endpointslice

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
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"

	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

// ManagedBy is the value of the managed-by label on slices of this controller.
const ManagedBy = "endpointslice-controller.k8s.io"

// Controller reconciles Services into EndpointSlices.
type Controller struct {
	kit          component.Kit
	services     corelisters.ServiceLister
	pods         *pods.Index
	nodes        corelisters.NodeLister
	slices       cache.Indexer
	expectations *run.Expectations
	maxEndpoints int // of a slice
}

// New takes its informers from kit.
func New(kit component.Kit, maxEndpoints int) (run.Controller, error) {
	core, slices := kit.Informers.Core().V1(), kit.Informers.Discovery().V1().EndpointSlices()
	services := core.Services().Informer()
	index, err := pods.NewIndex(core.Pods().Informer())
	err = errors.Join(err, component.IndexSelectors(services), component.IndexSlices(slices.Informer()), run.IndexBy(services, hintsIndex, indexHinted))
	if err != nil {
		return run.Controller{}, err
	}
	keysOfPod := pods.ServiceKeys(services.GetIndexer())
	c := &Controller{
		kit: kit, services: core.Services().Lister(), pods: index, nodes: core.Nodes().Lister(),
		slices: slices.Informer().GetIndexer(), expectations: run.NewExpectations(slices.Informer()), maxEndpoints: maxEndpoints,
	}
	return run.Controller{
		Name: "endpointslice-controller",
		Reads: []run.Source{
			{Informer: core.Services().Informer()},
			{Informer: core.Pods().Informer(), Keys: keysOfPod, Changed: pods.Changed},
			{Informer: slices.Informer(), Keys: keysOfSlice},
			{Informer: core.Nodes().Informer(), Keys: c.keysOfNode(keysOfPod), Changed: zoneChanged},
			{Informer: core.Nodes().Informer(), Keys: keysOfHinted(services), Changed: zoneCPUChanged},
		},
		Writes:    []string{"endpointslices.discovery.k8s.io"},
		Workers:   4,
		Paced:     true,
		IsUrgent:  c.isSmall,
		Reconcile: c.reconcile,
		Reset:     c.expectations.Reset,
	}, nil
}

// isSmall reports whether a Service has so few endpoints that its reconcile mostly waits for the disk. To rest after
// that would only keep a pod in it that has stopped listening.
func (c *Controller) isSmall(key run.Key) bool {
	const many = 250
	all, _ := component.Slices(c.slices, key.String()) // New has made the index
	endpoints := 0
	for _, s := range all {
		endpoints += len(s.Endpoints)
	}
	return endpoints < many
}

func keysOfSlice(obj any) []run.Key {
	s, ok := obj.(*discoveryv1.EndpointSlice)
	if !ok || s.Labels[discoveryv1.LabelManagedBy] != ManagedBy || s.Labels[discoveryv1.LabelServiceName] == "" {
		return nil
	}
	return []run.Key{{Namespace: s.Namespace, Name: s.Labels[discoveryv1.LabelServiceName]}}
}

// keysOfNode maps a node to the services of its pods.
func (c *Controller) keysOfNode(keysOfPod func(any) []run.Key) func(any) []run.Key {
	return func(obj any) (keys []run.Key) {
		node, _ := run.KeyOf(obj) // else it has no name, and no pods
		for _, p := range c.pods.ListOnNode(node.Name) {
			keys = append(keys, keysOfPod(p)...)
		}
		return keys
	}
}

// hintsIndex has under "" the services whose hints go by the CPUs of all nodes.
const hintsIndex = "topology-hints"

func indexHinted(obj any) []string {
	if svc, ok := obj.(*corev1.Service); ok && wantsTopologyHints(svc) {
		return []string{""}
	}
	return nil
}

func keysOfHinted(services cache.SharedIndexInformer) func(any) []run.Key {
	return func(any) []run.Key { return run.KeysByIndex(services, hintsIndex, "") }
}

func zoneCPUChanged(before, after any) bool {
	a, ok := before.(*corev1.Node)
	b, ok2 := after.(*corev1.Node)
	if !ok || !ok2 {
		return true
	}
	zone, milli, ready := zoneCPU(a)
	zone2, milli2, ready2 := zoneCPU(b)
	return zone != zone2 || milli != milli2 || ready != ready2
}

// zoneChanged keeps only updates that change a node's zone, which is part of
// its endpoints.
func zoneChanged(before, after any) bool {
	a, ok := before.(*corev1.Node)
	b, ok2 := after.(*corev1.Node)
	return !ok || !ok2 || a.Labels[corev1.LabelTopologyZone] != b.Labels[corev1.LabelTopologyZone]
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	if !c.expectations.Satisfied(key) {
		return run.ExpectationsRetry, nil
	}
	svc, err := c.services.Services(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) { // the garbage collector deletes its slices
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read service: %w", err)
	}
	if len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName || svc.DeletionTimestamp != nil {
		return 0, nil
	}
	have, err := component.Slices(c.slices, key.String())
	if err != nil {
		return 0, err
	}
	have = slices.DeleteFunc(have, func(s *discoveryv1.EndpointSlice) bool { return s.Labels[discoveryv1.LabelManagedBy] != ManagedBy })
	groups := Groups(svc, c.pods.ListSelected(key.Namespace, labels.SelectorFromValidatedSet(svc.Spec.Selector)), c.zoneOf)
	if wantsTopologyHints(svc) {
		if err := c.addHintsByCPU(svc, groups); err != nil {
			return 0, err
		}
	}
	return 0, c.applyChanges(ctx, key, svc, Diff(svc, have, groups, c.maxEndpoints))
}

// addHintsByCPU adds topology hints by the zones' CPUs, and records an Event where
// they are not possible.
func (c *Controller) addHintsByCPU(svc *corev1.Service, groups []Group) error {
	nodes, err := c.nodes.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}
	if without := HintByCPU(groups, CPUByZone(nodes)); without > 0 {
		c.kit.Recorder.Eventf(svc, nil, corev1.EventTypeWarning, "TopologyAwareHintsDisabled", "Hint",
			"Traffic goes to all zones: the ready endpoints are not spread over at least two zones in proportion to the nodes' CPUs")
	}
	return nil
}

func (c *Controller) zoneOf(node string) string {
	n, err := c.nodes.Get(node)
	if err != nil {
		return ""
	}
	return n.Labels[corev1.LabelTopologyZone]
}

// applyChanges creates before it deletes, so that an endpoint which moves to
// another slice is never missing from both.
func (c *Controller) applyChanges(ctx context.Context, key run.Key, svc *corev1.Service, ch Changes) error {
	client := c.kit.Client.DiscoveryV1().EndpointSlices(svc.Namespace)
	for _, s := range ch.Create {
		s.Name = pods.Name(svc.Name + "-")
		made, err := client.Create(ctx, s, metav1.CreateOptions{})
		if apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
			return nil
		}
		if err != nil {
			return c.reportFailure(svc, "Create", fmt.Errorf("create endpointslice: %w", err))
		}
		c.expectations.Created(key, made)
	}
	for _, s := range ch.Update {
		if _, err := client.Update(ctx, s, metav1.UpdateOptions{}); err != nil {
			if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
				return err //nolint:wrapcheck // the loop tells conflicts apart
			}
			return c.reportFailure(svc, "Update", fmt.Errorf("update endpointslice %s: %w", s.Name, err))
		}
	}
	for _, s := range ch.Delete {
		err := client.Delete(ctx, s.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &s.UID}})
		if err != nil && !apierrors.IsNotFound(err) {
			return c.reportFailure(svc, "Delete", fmt.Errorf("delete endpointslice %s: %w", s.Name, err))
		}
		c.expectations.Deleted(key, s)
	}
	return nil
}

func (c *Controller) reportFailure(svc *corev1.Service, action string, err error) error {
	c.kit.Recorder.Eventf(svc, nil, corev1.EventTypeWarning, "FailedToUpdateEndpointSlices", action,
		"Error updating Endpoint Slices for Service %s/%s: %v", svc.Namespace, svc.Name, err)
	return err
}
