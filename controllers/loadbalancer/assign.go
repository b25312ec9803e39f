package loadbalancer

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/internal/portgrant"
)

func (c *Controller) readPools() []addresspool.Pool {
	if c.pools == nil {
		return nil
	}
	return addresspool.List(c.pools)
}

// assignFromPool gives the service addresses of pools.
//
// The informers may lag behind this controller's own writes, and behind those of the peer that had
// its role before. So a new address is chosen by what the API has now, and written before the next
// one is chosen. A controller that has lost its role meanwhile writes nothing: its fence is old.
func (c *Controller) assignFromPool(ctx context.Context, svc *corev1.Service, pools []addresspool.Pool) error {
	nodes, err := c.nodes.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}
	nodes = withProvenAddresses(nodes, c.members.Peers())
	known, err := c.services.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	want, why := allocateAddresses(svc, newPoolCluster(pools, known, nodes))
	if slices.Equal(want, addresspool.Addresses(svc)) && choosePoolGrant(svc, want, time.Now()).Equal(portgrant.Read(svc)) {
		c.reportUnmet(svc, want, why)
		return nil
	}
	c.assigning.Lock()
	defer c.assigning.Unlock()
	now, err := c.kit.Client.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	var all []*corev1.Service
	var current *corev1.Service
	for i := range now.Items {
		all = append(all, &now.Items[i])
		if now.Items[i].UID == svc.UID {
			current = &now.Items[i]
		}
	}
	if current == nil || current.Spec.Type != corev1.ServiceTypeLoadBalancer || !addresspool.IsOurs(current) {
		return nil // its change causes the next reconcile
	}
	want, why = allocateAddresses(current, newPoolCluster(pools, all, nodes))
	c.reportUnmet(current, want, why)
	var status []corev1.LoadBalancerIngress
	for _, a := range want {
		status = append(status, corev1.LoadBalancerIngress{IP: a.String(), IPMode: new(corev1.LoadBalancerIPModeVIP)})
	}
	return c.updateStatus(ctx, current, status, choosePoolGrant(current, want, time.Now()))
}

// reportUnmet tells users why a service does not get from pools what it asks for; why is empty if it does.
func (c *Controller) reportUnmet(svc *corev1.Service, got []netip.Addr, why string) {
	if len(got) == 0 {
		c.reportMissing(svc, why)
	} else if why != "" {
		c.kit.Recorder.Eventf(svc, nil, corev1.EventTypeWarning, "AnnotationNotCarriedOut", "EnsureLoadBalancer",
			"The service keeps its address, because its MetalLB annotations cannot be satisfied: %s", why)
	}
}
