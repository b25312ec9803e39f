package loadbalancer

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/addresspool"
	"skein.dev/skein/controllers/run"
	"skein.dev/skein/internal/portgrant"
)

// request is what a service's annotations ask of pools.
type request struct {
	pool, addresses string
	// unmet has a sentence for each of MetalLB's annotations that names what no pool has, and is passed over.
	unmet []string
}

// readRequest reads our annotations and MetalLB's. One of MetalLB's that names what no pool has leaves a new
// service pending, as there. It is passed over in a cluster without pools, and for a service that is being
// served: it may be left from another cluster, and earlier versions did not read it.
func readRequest(svc *corev1.Service, pools []addresspool.Pool) (r request) {
	read := func(annotation string, isInPools func(string) bool, remedy string) string {
		key, value := addresspool.FindAnnotation(svc, annotation)
		if key == "" || key == annotation || isInPools(value) {
			return value
		}
		if len(pools) > 0 && len(svc.Status.LoadBalancer.Ingress) == 0 && portgrant.Read(svc).IsZero() {
			return value
		}
		r.unmet = append(r.unmet, fmt.Sprintf("%s has no effect: create an AddressPool for this namespace %s %.100q", key, remedy, value))
		return ""
	}
	r.pool = read(addresspool.Annotation, func(name string) bool {
		return slices.ContainsFunc(pools, func(p addresspool.Pool) bool { return p.Name == name && p.Serves(svc.Namespace) })
	}, "with the name")
	r.addresses = read(addresspool.AddressesAnnotation, func(text string) bool {
		wishes, err := parseWishes(text)
		return err == nil && !slices.ContainsFunc(wishes, func(a netip.Addr) bool {
			return !slices.ContainsFunc(pools, func(p addresspool.Pool) bool { return p.Contains(a) && p.Serves(svc.Namespace) })
		})
	}, "that contains")
	return r
}

// copyWithoutMetalLBWishes returns the service without those of MetalLB's annotations that name a pool or addresses.
func copyWithoutMetalLBWishes(svc *corev1.Service) *corev1.Service {
	svc = svc.DeepCopy()
	for _, annotation := range []string{addresspool.Annotation, addresspool.AddressesAnnotation} {
		for _, key := range addresspool.Spellings(annotation)[1:] {
			delete(svc.Annotations, key)
		}
	}
	return svc
}

// parseWishes returns the addresses that a service asks for.
func parseWishes(text string) ([]netip.Addr, error) {
	if text == "" {
		return nil, nil
	}
	var out []netip.Addr
	for one := range strings.SplitSeq(text, ",") {
		a, err := netip.ParseAddr(strings.TrimSpace(one))
		if err != nil {
			return nil, fmt.Errorf("it requests %q, which is not an IP address", one)
		}
		if slices.ContainsFunc(out, func(b netip.Addr) bool { return a.Is4() == b.Is4() }) {
			return nil, fmt.Errorf("it requests two addresses of the same IP family: %s", text)
		}
		out = append(out, a)
	}
	return out, nil
}

// listIneffective returns a sentence for each of MetalLB's annotations that is not carried out.
func listIneffective(svc *corev1.Service, pools []addresspool.Pool) []string {
	r := readRequest(svc, pools)
	notes, meanings := r.unmet, map[string]string{}
	for _, annotation := range []string{addresspool.Annotation, addresspool.AddressesAnnotation, addresspool.SharingAnnotation} {
		for _, key := range addresspool.Spellings(annotation) {
			meanings[key] = annotation
		}
	}
	for _, key := range slices.Sorted(maps.Keys(svc.Annotations)) {
		prefix, name, _ := strings.Cut(key, "/")
		switch {
		case !slices.Contains(addresspool.MetalLBPrefixes(), prefix+"/") || svc.Annotations[key] == "":
		case name == "ip-allocated-from-pool": // MetalLB's own note, which asks for nothing
		case meanings[key] == "":
			notes = append(notes, key+" has no effect: the only supported MetalLB annotations are loadBalancerIPs, address-pool and allow-shared-ip")
		default:
			if first, value := addresspool.FindAnnotation(svc, meanings[key]); value != svc.Annotations[key] {
				notes = append(notes, fmt.Sprintf("%s has no effect: %s takes precedence", key, first))
			}
		}
	}
	key, _ := addresspool.FindAnnotation(svc, addresspool.AddressesAnnotation)
	if field := svc.Spec.LoadBalancerIP; key != addresspool.AddressesAnnotation && r.addresses != "" && field != "" && field != r.addresses {
		notes = append(notes, fmt.Sprintf("spec.loadBalancerIP has no effect: %s takes precedence", key))
	}
	return notes
}

// reportIneffective records an event when what is not carried out of a service has changed.
func (c *Controller) reportIneffective(key run.Key, svc *corev1.Service, pools []addresspool.Pool) {
	note := ""
	if svc.Spec.Type == corev1.ServiceTypeLoadBalancer && addresspool.IsOurs(svc) {
		note = strings.Join(listIneffective(svc, pools), "; ")
	}
	if note == "" {
		c.reported.Delete(key)
	} else if before, _ := c.reported.Swap(key, string(svc.UID)+note); before != string(svc.UID)+note {
		c.kit.Recorder.Eventf(svc, nil, corev1.EventTypeWarning, "AnnotationNotCarriedOut", "EnsureLoadBalancer", "%.1000s", note)
	}
}
