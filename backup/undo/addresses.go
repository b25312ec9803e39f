package undo

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/api/mesh/v1alpha1"
)

// planAddresses has the Services that are made anew take the addresses and node ports that they
// had, and notes those that they cannot have.
func (u *Undoer) planAddresses(ctx context.Context, steps []*Step) error {
	steps = slices.DeleteFunc(slices.Clone(steps), func(s *Step) bool { return s.Action != Create || !isCore(s.old, "Service") })
	if len(steps) == 0 {
		return nil
	}
	others, err := listIfAllowed[corev1.Service](ctx, u.Client.Resource(corev1.SchemeGroupVersion.WithResource("services")))
	if err != nil {
		return fmt.Errorf("list Services: %w", err)
	}
	pools, err := listIfAllowed[v1alpha1.AddressPool](ctx, u.Client.Resource(v1alpha1.SchemeGroupVersion.WithResource("addresspools")))
	if err != nil {
		return fmt.Errorf("list address pools: %w", err)
	}
	taken := map[string]bool{}
	for _, svc := range others {
		for _, assigned := range listAssigned(svc) {
			taken[assigned] = true
		}
	}
	for _, s := range steps {
		var was corev1.Service
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(s.old.Object, &was); err != nil {
			return fmt.Errorf("decode %s: %w", s, err)
		}
		for _, assigned := range listAssigned(&was) {
			if taken[assigned] {
				s.Notes = append(s.Notes, "its "+assigned+" belongs to another Service now: it gets a new one")
			}
		}
		dropAssigned(s.write, func(assigned string) bool { return taken[assigned] })
		s.askForAddresses(&was, others, pools)
	}
	return nil
}

// listIfAllowed returns the objects of a resource; nil if the user may not know them, or the
// cluster does not serve them.
func listIfAllowed[T any](ctx context.Context, resource dynamic.ResourceInterface) ([]*T, error) {
	list, err := resource.List(ctx, metav1.ListOptions{})
	if apierrors.IsForbidden(err) || apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	out := make([]*T, len(list.Items))
	for i, item := range list.Items {
		out[i] = new(T)
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(item.Object, out[i]); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func nameAddress(ip string) string { return "address " + ip }

func nameNodePort(port any) string { return fmt.Sprint("node port ", port) }

// listAssigned names the cluster addresses and node ports of a Service.
func listAssigned(svc *corev1.Service) (out []string) {
	for _, ip := range svc.Spec.ClusterIPs {
		if ip != corev1.ClusterIPNone {
			out = append(out, nameAddress(ip))
		}
	}
	ports := []int32{svc.Spec.HealthCheckNodePort}
	for _, p := range svc.Spec.Ports {
		ports = append(ports, p.NodePort)
	}
	slices.Sort(ports)
	for _, p := range slices.Compact(ports) {
		if p != 0 {
			out = append(out, nameNodePort(p))
		}
	}
	return out
}

// dropAssigned removes those addresses and node ports from a Service that are taken.
func dropAssigned(o *unstructured.Unstructured, isTaken func(assigned string) bool) {
	spec, _ := o.Object["spec"].(map[string]any)
	ips, _, _ := unstructured.NestedStringSlice(spec, "clusterIPs")
	switch i := slices.IndexFunc(ips, func(ip string) bool { return ip != corev1.ClusterIPNone && isTaken(nameAddress(ip)) }); {
	case i == 0:
		delete(spec, "clusterIP")
		delete(spec, "clusterIPs")
	case i > 0:
		spec["clusterIPs"] = []any{ips[0]}
	}
	if isTaken(nameNodePort(spec["healthCheckNodePort"])) {
		delete(spec, "healthCheckNodePort")
	}
	ports, _ := spec["ports"].([]any)
	for _, p := range ports {
		if port, _ := p.(map[string]any); isTaken(nameNodePort(port["nodePort"])) {
			delete(port, "nodePort")
		}
	}
}

// askForAddresses has a Service ask for the addresses of a pool that it had. They were only in its
// status, and it would get the first that are free. pools is nil if they are not known.
func (s *Step) askForAddresses(was *corev1.Service, others []*corev1.Service, pools []*v1alpha1.AddressPool) {
	if len(was.Status.LoadBalancer.Ingress) == 0 || was.Spec.LoadBalancerIP != "" || was.Annotations[addresspool.AddressesAnnotation] != "" {
		return
	}
	if !addresspool.IsOurs(was) || pools == nil {
		s.Notes = append(s.Notes, "its load balancer may give it another external address")
		return
	}
	var wishes []string
	for _, a := range addresspool.Addresses(was) {
		if pool, ok := addresspool.Find(addresspool.Read(pools), a); !ok || !pool.Serves(s.Namespace) {
			return // a machine's, which every Service has
		}
		if slices.ContainsFunc(others, func(other *corev1.Service) bool { return holdsAlone(other, was, a) }) {
			s.Notes = append(s.Notes, fmt.Sprintf("its external address %s belongs to another Service now: it gets a new one", a))
			return
		}
		wishes = append(wishes, a.String())
	}
	if s.addresses = strings.Join(wishes, ","); s.addresses != "" {
		_ = unstructured.SetNestedField(s.write.Object, s.addresses, "metadata", "annotations", addresspool.AddressesAnnotation) // both are maps or missing
	}
}

// holdsAlone reports whether holder has the address, and does not share it with svc.
func holdsAlone(holder, svc *corev1.Service, a netip.Addr) bool {
	key := addresspool.SharingKey(svc)
	return slices.Contains(addresspool.Addresses(holder), a) && (key == "" || key != addresspool.SharingKey(holder))
}

// addressTimeout is how long a Service waits for the addresses that it asks for.
const addressTimeout = 10 * time.Second

// waitForAddresses ends the Service's asking once it has its addresses: it keeps what it has.
func waitForAddresses(ctx context.Context, resource dynamic.ResourceInterface, s *Step) error {
	if s.addresses == "" {
		return nil
	}
	err := wait.PollUntilContextTimeout(ctx, 20*time.Millisecond, addressTimeout, true, func(ctx context.Context) (bool, error) {
		live, err := resource.Get(ctx, s.Name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		given, _, _ := unstructured.NestedSlice(live.Object, "status", "loadBalancer", "ingress")
		return len(given) > 0, nil
	})
	if err != nil {
		s.Notes = append(s.Notes, fmt.Sprintf("it has not received %s yet, and keeps requesting it with the annotation %s", s.addresses, addresspool.AddressesAnnotation))
		return ctx.Err()
	}
	if err := patchMetadata(ctx, resource, s.Name, map[string]any{"annotations": map[string]any{addresspool.AddressesAnnotation: nil}}); err != nil {
		return fmt.Errorf("remove the annotation %s: %w", addresspool.AddressesAnnotation, err)
	}
	return nil
}
