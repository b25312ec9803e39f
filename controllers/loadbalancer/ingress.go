package loadbalancer

import (
	"bytes"
	"context"
	"fmt"
	"maps"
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
	discoverylisters "k8s.io/client-go/listers/discovery/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/ingressclass"
	"skein.dev/skein/api/member"
	"skein.dev/skein/controllers/run"
)

const ingressManager = ingressclass.StatusManager

// isFullPeer reports whether the node is a full peer, which serves Ingresses.
func isFullPeer(n *corev1.Node) bool {
	_, is := n.Labels[member.ControlPlaneLabel]
	return is
}

// ingresses writes into the status of Ingresses where they are served.
type ingresses struct {
	kit     component.Kit
	lister  networkinglisters.IngressLister
	classes networkinglisters.IngressClassLister
	nodes   corelisters.NodeLister

	takers ingressclass.Takers
	slices discoverylisters.EndpointSliceLister

	mu      sync.Mutex            // guards the field below
	waiting map[run.Key]time.Time // since when an Ingress waits for peers
}

// NewIngress returns the controller of the addresses of Ingresses that the peers serve on the machines' ports.
func NewIngress(kit component.Kit) (run.Controller, error) {
	nodes, all, classes := kit.Informers.Core().V1().Nodes(), kit.Informers.Networking().V1().Ingresses(), kit.Informers.Networking().V1().IngressClasses()
	services, pods := kit.Informers.Core().V1().Services(), kit.Informers.Core().V1().Pods()
	takers, err := ingressclass.NewTakers(services.Informer(), pods.Informer())
	if err != nil {
		return run.Controller{}, err
	}
	c := &ingresses{kit: kit, lister: all.Lister(), classes: classes.Lister(), nodes: nodes.Lister(), takers: takers}
	confirmations := kit.Informers.Discovery().V1().EndpointSlices()
	c.slices, c.waiting = confirmations.Lister(), map[run.Key]time.Time{}
	keysOfTaker := func(obj any) []run.Key {
		if len(ingressclass.ListPorts(obj)) == 0 {
			return nil
		}
		return c.keysOfAll()
	}
	return run.Controller{
		Name: ingressManager,
		Reads: []run.Source{
			{Informer: all.Informer()},
			{Informer: nodes.Informer(), Keys: func(any) []run.Key { return c.keysOfAll() }, Changed: changesAddresses},
			{Informer: classes.Informer(), Keys: func(any) []run.Key { return c.keysOfAll() }},
			{Informer: services.Informer(), Keys: keysOfTaker},
			{Informer: pods.Informer(), Keys: keysOfTaker},
			{Informer: confirmations.Informer(), Keys: c.keysOfWaiting},
		},
		Writes:    []string{"ingresses.networking.k8s.io/status"},
		Reconcile: c.reconcile,
	}, nil
}

func (c *ingresses) keysOfAll() []run.Key {
	all, err := c.lister.List(labels.Everything())
	if err != nil {
		return nil // an informer's lister does not fail
	}
	return run.KeysOf(all)
}

// keysOfWaiting returns the Ingresses for which a slice may have news.
func (c *ingresses) keysOfWaiting(obj any) []run.Key {
	if slice, ok := obj.(*discoveryv1.EndpointSlice); !ok || slice.Annotations[ingressclass.ConfirmedAnnotation] == "" {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.waiting))
}

// waitForPeers returns for how long an Ingress is still to wait until the machines with these addresses
// confirm that they have its rules.
func (c *ingresses) waitForPeers(key run.Key, i *networkingv1.Ingress, nodes []*corev1.Node, at []networkingv1.IngressLoadBalancerIngress) time.Duration {
	c.mu.Lock() // so that no confirmation is missed between the reading and the note
	defer c.mu.Unlock()
	if !slices.ContainsFunc(nodes, func(n *corev1.Node) bool {
		name := ingressclass.NameConfirmation(n.Name)
		slice, _ := c.slices.EndpointSlices(name.Namespace).Get(name.Name) // it fails only if there is none
		return !ingressclass.Confirms(slice, ingressclass.NameGeneration(i)) && slices.ContainsFunc(at, func(in networkingv1.IngressLoadBalancerIngress) bool {
			return in.IP == findAddress(n, corev1.IPv4Protocol) || in.IP == findAddress(n, corev1.IPv6Protocol)
		})
	}) {
		return 0
	}
	if c.waiting[key].IsZero() {
		c.waiting[key] = time.Now()
	}
	return max(0, ingressclass.ConfirmWithin-time.Since(c.waiting[key]))
}

func (c *ingresses) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	after, err := c.writeStatus(ctx, key)
	if after == 0 && err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.waiting, key)
	}
	return after, err
}

func (c *ingresses) writeStatus(ctx context.Context, key run.Key) (time.Duration, error) {
	i, err := c.lister.Ingresses(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read ingress: %w", err)
	}
	var want []networkingv1.IngressLoadBalancerIngress
	switch ours := ingressclass.IsOurs(i, c.classes); {
	case i.DeletionTimestamp != nil, !ours && !hasWrittenStatus(i):
		return 0, nil
	case ingressclass.FindOwnAddress(i, c.classes) != "": // the peers write these addresses, once they all serve it
		return 0, nil
	case ours:
		nodes, err := c.nodes.List(labels.Everything())
		if err != nil {
			return 0, fmt.Errorf("list nodes: %w", err)
		}
		want = listServingAddresses(nodes, c.takers.ListServices(), c.takers.ListPods())
		if ingressclass.NeedsConfirmation(i) {
			if rest := c.waitForPeers(key, i, nodes, want); rest > 0 {
				return rest, nil
			}
		}
	}
	if slices.EqualFunc(want, i.Status.LoadBalancer.Ingress, func(a, b networkingv1.IngressLoadBalancerIngress) bool { return a.IP == b.IP }) {
		return 0, nil
	}
	return 0, writeStatus(metav1.Preconditions{UID: &i.UID}, map[string]any{"loadBalancer": map[string]any{"ingress": want}}, func(patch []byte) error {
		_, err := c.kit.Client.NetworkingV1().Ingresses(key.Namespace).Patch(ctx, key.Name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: ingressManager}, "status")
		return err
	})
}

// hasWrittenStatus reports whether an Ingress still has the addresses that this controller wrote. Those
// of another controller may be the same: it, too, may run on the machines' own network.
func hasWrittenStatus(i *networkingv1.Ingress) bool {
	return slices.ContainsFunc(i.ManagedFields, func(f metav1.ManagedFieldsEntry) bool {
		return f.Manager == ingressManager && f.Subresource == "status" && f.FieldsV1 != nil && bytes.Contains(f.FieldsV1.GetRawBytes(), []byte(`"f:ingress"`))
	})
}

// listServingAddresses returns the addresses of all machines that serve Ingresses now: not of those
// where a pod has the ports, nor those at which Services have both.
func listServingAddresses(nodes []*corev1.Node, services []*corev1.Service, pods []*corev1.Pod) (out []networkingv1.IngressLoadBalancerIngress) {
	taken := map[string]map[int32]bool{} // by address
	for _, svc := range services {
		if !ingressclass.TakesPorts(svc) {
			continue
		}
		for _, at := range svc.Status.LoadBalancer.Ingress {
			if taken[at.IP] == nil {
				taken[at.IP] = map[int32]bool{}
			}
			for _, port := range ingressclass.ListPorts(svc) {
				taken[at.IP][port] = true
			}
		}
	}
	busy := map[string]bool{} // nodes where a pod has the ports
	for _, p := range pods {
		if ingressclass.TakesPorts(p) {
			busy[p.Spec.NodeName] = true
		}
	}
	for _, n := range nodes {
		if !isFullPeer(n) || !component.TakesClients(n) || busy[n.Name] {
			continue
		}
		for _, family := range []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol} {
			if ip := findAddress(n, family); ip != "" && len(taken[ip]) < 2 {
				out = append(out, networkingv1.IngressLoadBalancerIngress{IP: ip})
			}
		}
	}
	slices.SortFunc(out, func(a, b networkingv1.IngressLoadBalancerIngress) int { return strings.Compare(a.IP, b.IP) })
	return out
}
