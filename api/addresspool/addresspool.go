// Package addresspool reads AddressPools, and says which Services the mesh itself gives
// addresses to. The API server checks pools by it, a controller gives out their addresses, and
// peers answer for them.
//
// Its invariant: an address is of a pool for all three, or for none.
package addresspool

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"go4.org/netipx"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
)

// Annotations of Services of type LoadBalancer. MetalLB's stand for them, too: see [Spellings].
const (
	// Annotation names the pool that a Service wants its addresses from.
	Annotation = "mesh.skein.dev/address-pool"
	// AddressesAnnotation names the addresses that a Service wants, separated by commas: at most
	// one of each family. It comes before spec.loadBalancerIP, which can name only one.
	AddressesAnnotation = "mesh.skein.dev/addresses"
	// SharingAnnotation lets Services that have the same value share an address, on different
	// ports.
	SharingAnnotation = "mesh.skein.dev/allow-shared-ip"
)

// Manager is the name under which the API records what the mesh itself writes into the status
// of a Service.
const Manager = "service-lb-controller"

// IsOurs reports whether the mesh gives the Service its addresses: it asks for no load balancer
// in particular, and no other one has answered.
func IsOurs(svc *corev1.Service) bool {
	return svc.Spec.LoadBalancerClass == nil && !slices.ContainsFunc(svc.ManagedFields, func(f metav1.ManagedFieldsEntry) bool {
		return f.Manager != Manager && f.Subresource == "status" && f.FieldsV1 != nil && bytes.Contains(f.FieldsV1.GetRawBytes(), []byte(`"f:loadBalancer"`))
	})
}

// ParseRange reads a prefix, a range or a single address.
func ParseRange(text string) (netipx.IPRange, error) {
	if strings.Contains(text, "-") {
		r, err := netipx.ParseIPRange(text)
		if err != nil {
			return r, errors.New("must be two addresses of one family, the lower one first, like 192.0.2.10-192.0.2.20")
		}
		return r, nil
	}
	if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" {
		return netipx.IPRangeFrom(a, a), nil
	}
	p, err := netip.ParsePrefix(text)
	if err != nil {
		return netipx.IPRange{}, errors.New("must be a prefix like 192.0.2.64/28, a range like 192.0.2.10-192.0.2.20, or an address")
	}
	if p != p.Masked() {
		return netipx.IPRange{}, fmt.Errorf("must be %s, without bits after the prefix", p.Masked())
	}
	return netipx.RangeOfPrefix(p), nil
}

// Pool is an AddressPool that has been read.
type Pool struct {
	*v1alpha1.AddressPool

	// Ranges are its addresses.
	Ranges []netipx.IPRange
}

// Read returns the pools, sorted by name. What no API server lets in is left out.
func Read(all []*v1alpha1.AddressPool) []Pool {
	out := make([]Pool, 0, len(all))
	for _, p := range all {
		if p.DeletionTimestamp != nil {
			continue
		}
		one := Pool{AddressPool: p}
		for _, text := range p.Spec.Addresses {
			if r, err := ParseRange(text); err == nil {
				one.Ranges = append(one.Ranges, r)
			}
		}
		out = append(out, one)
	}
	slices.SortFunc(out, func(a, b Pool) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// Contains reports whether the address is one of the pool's.
func (p Pool) Contains(a netip.Addr) bool {
	return slices.ContainsFunc(p.Ranges, func(r netipx.IPRange) bool { return r.Contains(a) })
}

// Serves reports whether Services of the namespace may have addresses of the pool.
func (p Pool) Serves(namespace string) bool {
	return len(p.Spec.Namespaces) == 0 || slices.Contains(p.Spec.Namespaces, namespace)
}

// AssignsItself reports whether Services need not name the pool to get its addresses.
func (p Pool) AssignsItself() bool { return p.Spec.AutoAssign == nil || *p.Spec.AutoAssign }

// Find returns the pool that has the address; of several the first.
func Find(pools []Pool, a netip.Addr) (Pool, bool) {
	i := slices.IndexFunc(pools, func(p Pool) bool { return p.Contains(a) })
	if i < 0 {
		return Pool{}, false
	}
	return pools[i], true
}

// Addresses returns the addresses in the status of a Service.
func Addresses(svc *corev1.Service) []netip.Addr {
	var out []netip.Addr
	for _, i := range svc.Status.LoadBalancer.Ingress {
		if a, err := netip.ParseAddr(i.IP); err == nil {
			out = append(out, a)
		}
	}
	return out
}

// ExternalAddresses returns the addresses outside of the cluster that a Service has or asks for.
func ExternalAddresses(svc *corev1.Service) []netip.Addr {
	out := Addresses(svc)
	_, wishes := FindAnnotation(svc, AddressesAnnotation)
	for _, text := range slices.Concat(svc.Spec.ExternalIPs, []string{svc.Spec.LoadBalancerIP}, strings.Split(wishes, ",")) {
		if a, err := netip.ParseAddr(strings.TrimSpace(text)); err == nil {
			out = append(out, a.Unmap())
		}
	}
	return out
}
