// Package loadbalancer gives Services of type LoadBalancer addresses of pools, or the machines'
// own where no pool is for them.
//
// Its invariant: it changes no status that another program has written, so whoever installs a
// load balancer of their own has nothing to switch off here; no two Services have one address
// of a pool that do not share it; and whoever serves a port at an address keeps it.
package loadbalancer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/controllers/run"
	"skein.dev/skein/internal/portgrant"
)

const manager = addresspool.Manager

// Controller reconciles Services.
type Controller struct {
	kit      component.Kit
	services corelisters.ServiceLister
	nodes    corelisters.NodeLister
	slices   cache.Indexer
	members  member.View
	pools    cache.Indexer // of AddressPools; nil: the API has none

	ingresses networkinglisters.IngressLister
	classes   networkinglisters.IngressClassLister

	assigning sync.Mutex // held from looking for a free address or port until it is written
	reported  sync.Map   // by run.Key: the service's UID, and what its last event named as not carried out
}

// New takes its informers from kit. members knows which addresses workers have, and withPools says
// whether the API serves AddressPools.
func New(kit component.Kit, members member.View, withPools bool) (run.Controller, error) {
	core, endpoints := kit.Informers.Core().V1(), kit.Informers.Discovery().V1().EndpointSlices().Informer()
	if err := errors.Join(component.IndexSlices(endpoints), run.IndexBy(core.Services().Informer(), balancerIndex, indexBalancer)); err != nil {
		return run.Controller{}, err
	}
	ingresses, classes := kit.Informers.Networking().V1().Ingresses(), kit.Informers.Networking().V1().IngressClasses()
	c := &Controller{
		kit: kit, services: core.Services().Lister(), nodes: core.Nodes().Lister(), slices: endpoints.GetIndexer(), members: members,
		ingresses: ingresses.Lister(), classes: classes.Lister(),
	}
	keysOfAll := func(any) []run.Key { return c.keysOfAll() }
	reads := []run.Source{
		{Informer: core.Services().Informer(), Keys: c.keysOfService},
		{Informer: core.Nodes().Informer(), Keys: keysOfAll, Changed: changesAddresses},
		{Informer: endpoints, Keys: c.keysOfSlice},
		{Informer: ingresses.Informer(), Keys: keysOfAll, Changed: changesClass},
		{Informer: classes.Informer(), Keys: keysOfAll},
	}
	if withPools {
		pools := addresspool.Informer(kit.Informers)
		c.pools = pools.GetIndexer()
		reads = append(reads, run.Source{Informer: pools, Keys: keysOfAll})
	}
	return run.Controller{
		Name:      manager,
		Reads:     reads,
		Feed:      run.EnqueueOnChange(members.Changed, c.keysOfAll),
		Writes:    []string{"services/status"},
		Recorder:  kit.Recorder,
		Reset:     c.reported.Clear,
		Reconcile: c.reconcile,
	}, nil
}

// keysOfService returns the service, and all that may wait for one of its ports.
func (c *Controller) keysOfService(obj any) []run.Key {
	svc, ok := obj.(*corev1.Service)
	if !ok || svc.Spec.Type != corev1.ServiceTypeLoadBalancer && len(svc.Status.LoadBalancer.Ingress) == 0 && !slices.Contains(svc.Finalizers, finalizer) && portgrant.Read(svc).IsZero() {
		return nil
	}
	return append(c.keysOfAll(), run.Key{Namespace: svc.Namespace, Name: svc.Name})
}

func (c *Controller) keysOfAll() []run.Key { return run.KeysOf(c.listServices()) }

// keysOfSlice returns the service of an endpoint slice if its addresses depend on where its pods
// run.
func (c *Controller) keysOfSlice(obj any) []run.Key {
	namespace, name, _ := strings.Cut(component.ServiceKey(obj), "/")
	svc, err := c.services.Services(namespace).Get(name)
	if err != nil || svc.Spec.Type != corev1.ServiceTypeLoadBalancer || svc.Spec.ExternalTrafficPolicy != corev1.ServiceExternalTrafficPolicyLocal {
		return nil
	}
	return []run.Key{{Namespace: namespace, Name: name}}
}

// balancerIndex has under "" the Services of type LoadBalancer.
const balancerIndex = "load-balancers"

func indexBalancer(obj any) []string {
	if svc, ok := obj.(*corev1.Service); ok && svc.Spec.Type == corev1.ServiceTypeLoadBalancer {
		return []string{""}
	}
	return nil
}

// listServices returns those of type LoadBalancer.
func (c *Controller) listServices() (all []*corev1.Service) {
	for _, obj := range run.ByIndex(c.kit.Informers.Core().V1().Services().Informer(), balancerIndex, "") {
		all = append(all, obj.(*corev1.Service)) // no other is in the index
	}
	return all
}

func changesAddresses(before, after any) bool {
	a, ok := before.(*corev1.Node)
	b, same := after.(*corev1.Node)
	return !ok || !same || component.TakesClients(a) != component.TakesClients(b) || isFullPeer(a) != isFullPeer(b) || !slices.Equal(a.Status.Addresses, b.Status.Addresses)
}

// changesClass reports whether another controller may serve an Ingress now.
func changesClass(before, after any) bool {
	a, ok := before.(*networkingv1.Ingress)
	b, same := after.(*networkingv1.Ingress)
	return !ok || !same || (a.DeletionTimestamp == nil) != (b.DeletionTimestamp == nil) || ingressclass.Of(a) != ingressclass.Of(b)
}

// listIngresses returns those that the peers serve on the machines' ports.
func (c *Controller) listIngresses() []*networkingv1.Ingress {
	all, err := c.ingresses.List(labels.Everything())
	if err != nil {
		return nil // an informer's lister does not fail
	}
	return slices.DeleteFunc(all, func(i *networkingv1.Ingress) bool {
		return i.DeletionTimestamp != nil || !ingressclass.IsOurs(i, c.classes) || ingressclass.FindOwnAddress(i, c.classes) != ""
	})
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	svc, err := c.services.Services(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		c.reported.Delete(key)
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read service: %w", err)
	}
	pools := c.readPools()
	c.reportIneffective(key, svc, pools)
	if wantsFinalizer(svc, pools) != slices.Contains(svc.Finalizers, finalizer) {
		return 0, c.toggleFinalizer(ctx, svc) // which causes the next reconcile
	}
	switch deleted := svc.DeletionTimestamp != nil; {
	case deleted && portgrant.Read(svc).IsZero(): // one with a grant can still be edited, and is served while a finalizer holds it
		return 0, nil
	case !addresspool.IsOurs(svc): // the addresses are another program's
		return 0, c.updateStatus(ctx, svc, svc.Status.LoadBalancer.Ingress, portgrant.Grant{})
	case svc.Spec.Type != corev1.ServiceTypeLoadBalancer || deleted && usesPool(svc, pools):
		return 0, c.updateStatus(ctx, svc, nil, portgrant.Grant{})
	case usesPool(svc, pools):
		return 0, c.assignFromPool(ctx, svc, pools)
	}
	return 0, c.assignFromMachines(ctx, svc, pools)
}

// updateStatus has the status of the service show these addresses and this grant, both at once.
func (c *Controller) updateStatus(ctx context.Context, svc *corev1.Service, want []corev1.LoadBalancerIngress, grant portgrant.Grant) error {
	status := map[string]any{}
	if !slices.EqualFunc(want, svc.Status.LoadBalancer.Ingress, func(a, b corev1.LoadBalancerIngress) bool { return a.IP == b.IP }) {
		status["loadBalancer"] = map[string]any{"ingress": want}
	}
	if !grant.Equal(portgrant.Read(svc)) {
		status["conditions"] = []any{grant.Patch()}
	}
	if len(status) == 0 {
		return nil
	}
	return c.patchStatus(ctx, svc, status)
}

// patchStatus changes the status of this very version of the service: what was decided for it may be wrong
// for a later one, which causes the next reconcile.
func (c *Controller) patchStatus(ctx context.Context, svc *corev1.Service, status map[string]any) error {
	return writeStatus(metav1.Preconditions{UID: &svc.UID, ResourceVersion: &svc.ResourceVersion}, status, func(patch []byte) error {
		_, err := c.kit.Client.CoreV1().Services(svc.Namespace).Patch(ctx, svc.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{FieldManager: manager}, "status")
		return err
	})
}

// writeStatus has send write a patch into the status of the object that meets the preconditions. One that was
// deleted needs none.
func writeStatus(of metav1.Preconditions, status map[string]any, send func(patch []byte) error) error {
	patch, err := json.Marshal(map[string]any{"metadata": of, "status": status})
	if err != nil {
		return fmt.Errorf("encode addresses: %w", err)
	}
	if err := send(patch); err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("write addresses: %w", err)
	}
	return nil
}

// assignFromMachines gives the service the machines' addresses. Without one it records why. The informer may
// lack the last grants, so a new port is given by what the API has now, as an address of a pool is.
func (c *Controller) assignFromMachines(ctx context.Context, svc *corev1.Service, pools []addresspool.Pool) error {
	all, err := c.readCluster(svc, c.listServices(), pools)
	if err != nil {
		return err
	}
	settled := settleClaim(svc, all)
	if settled.winsNewPorts() {
		c.assigning.Lock()
		defer c.assigning.Unlock()
		now, err := c.kit.Client.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
		if err != nil {
			return fmt.Errorf("list services: %w", err)
		}
		var balancers []*corev1.Service
		for i := range now.Items {
			if now.Items[i].Spec.Type == corev1.ServiceTypeLoadBalancer {
				balancers = append(balancers, &now.Items[i])
			}
		}
		if all, err = c.readCluster(svc, balancers, pools); err != nil {
			return err
		}
		settled = settleClaim(svc, all)
	}
	want, why := chooseAddresses(settled, all)
	c.reportMissing(svc, why)
	return c.updateStatus(ctx, svc, want, settled.chooseGrant(time.Now()))
}

// readCluster returns what the claim of svc against these load balancers depends on.
func (c *Controller) readCluster(svc *corev1.Service, balancers []*corev1.Service, pools []addresspool.Pool) (cluster, error) {
	nodes, err := c.nodes.List(labels.Everything())
	if err != nil {
		return cluster{}, fmt.Errorf("list nodes: %w", err)
	}
	all := cluster{
		services: slices.DeleteFunc(balancers, func(s *corev1.Service) bool { return usesPool(s, pools) }),
		nodes:    withProvenAddresses(nodes, c.members.Peers()), slices: map[*corev1.Service][]*discoveryv1.EndpointSlice{}, ingresses: c.listIngresses(),
	}
	for _, s := range append(slices.Clip(all.services), svc) { // they may have a newer one than svc
		if s.Spec.ExternalTrafficPolicy != corev1.ServiceExternalTrafficPolicyLocal {
			continue
		}
		if all.slices[s], err = component.Slices(c.slices, s.Namespace+"/"+s.Name); err != nil {
			return cluster{}, err
		}
	}
	return all, nil
}

// reportMissing tells users why a service has no address; why is empty if it has one.
func (c *Controller) reportMissing(svc *corev1.Service, why string) {
	if why != "" {
		c.kit.Recorder.Eventf(svc, nil, corev1.EventTypeWarning, "SyncLoadBalancerFailed", "EnsureLoadBalancer", "The service has no external address: %s", why)
	}
}
