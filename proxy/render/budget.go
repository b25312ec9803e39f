package render

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/network/lb"
)

// maxExternalFronts bounds the fronts of one namespace at load balancers' addresses and externalIPs.
// Each pair of an address and a port is one, on every machine, so one small object could make millions.
const maxExternalFronts = 50_000

func countExternalFronts(svc *corev1.Service) int {
	if svc == nil || !isProxied(svc) {
		return 0
	}
	return len(svc.Spec.Ports) * (len(svc.Status.LoadBalancer.Ingress) + len(svc.Spec.ExternalIPs))
}

// refuseExternalFronts returns one refusal for all external fronts of a service.
func refuseExternalFronts(svc *corev1.Service) []Refusal {
	all := slices.Concat(balancerIPs(svc), parseAddrs(svc.Spec.ExternalIPs))
	if len(all) == 0 || len(svc.Spec.Ports) == 0 {
		return nil
	}
	first := svc.Spec.Ports[0]
	protocol, _ := lb.ParseProtocol(first.Protocol) // the API lets in no others
	why := fmt.Sprintf("and all other external addresses of the Service are left out: with its ports they make %d pairs, and its namespace may have %d in all. "+
		"Use fewer ports or addresses", countExternalFronts(svc), maxExternalFronts)
	return []Refusal{{lb.Front{Addr: all[0], Protocol: protocol, Port: uint16(first.Port)}, why}}
}

// Budget decides which Services get no external fronts, before any is rendered: the largest of a namespace
// that has too many. Keys are "namespace/name". Its zero value knows no Service.
type Budget struct {
	fronts  map[string]map[string]int // by namespace and key; only of those that have any
	changed map[string]bool           // namespaces, since Settle
	over    map[string]bool           // keys
}

// Put notes a Service as it is now; nil: it is gone.
func (b *Budget) Put(key string, svc *corev1.Service) {
	namespace, _, _ := strings.Cut(key, "/")
	n := countExternalFronts(svc)
	if b.fronts[namespace][key] == n {
		return
	}
	if b.fronts == nil {
		b.fronts, b.changed, b.over = map[string]map[string]int{}, map[string]bool{}, map[string]bool{}
	}
	if b.fronts[namespace] == nil {
		b.fronts[namespace] = map[string]int{}
	}
	b.fronts[namespace][key], b.changed[namespace] = n, true
	if n == 0 {
		delete(b.fronts[namespace], key)
		delete(b.over, key)
	}
}

// Settle decides anew after calls of Put, and returns the keys for which the decision has changed.
func (b *Budget) Settle() (changed []string) {
	for namespace := range b.changed {
		fronts, sum := b.fronts[namespace], 0
		for _, key := range slices.SortedFunc(maps.Keys(fronts), func(x, y string) int { return cmp.Or(cmp.Compare(fronts[x], fronts[y]), cmp.Compare(x, y)) }) {
			if sum += fronts[key]; (sum > maxExternalFronts) != b.over[key] {
				b.over[key], changed = !b.over[key], append(changed, key)
			}
		}
		if len(fronts) == 0 {
			delete(b.fronts, namespace)
		}
	}
	clear(b.changed)
	return changed
}

// IsOver reports whether a Service gets no external fronts.
func (b *Budget) IsOver(key string) bool { return b.over[key] }
