package render

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"skein.dev/skein/network/lb"
)

// Excess is the product by which a Service is over the budget of its namespace. A higher one costs it more.
type Excess int

// The excesses.
const (
	NoExcess         Excess = iota
	ExternalFronts          // ports times external addresses: it loses these addresses
	ExternalBackends        // those fronts times their endpoints: likewise
	InternalBackends        // the same at cluster addresses and node ports: it loses its endpoints, too
)

// What one namespace may have. Each front is on every machine, with each of its backends, so a few small
// objects could make millions.
const (
	maxExternalFronts = 50_000
	maxBackends       = 500_000
)

func (e Excess) findLimit() int {
	if e == ExternalFronts {
		return maxExternalFronts
	}
	return maxBackends
}

// products has what a Service would expand to at most, by the excess that it can cause.
type products [InternalBackends + 1]int

func countProducts(svc *corev1.Service, eps []*discoveryv1.EndpointSlice) (n products) {
	if svc == nil || !isProxied(svc) {
		return n
	}
	external := slices.Concat(balancerIPs(svc), parseAddrs(svc.Spec.ExternalIPs))
	n[ExternalFronts] = len(svc.Spec.Ports) * len(external)
	external4, perInternal := 0, 1
	for _, a := range external {
		if a.Is4() {
			external4++
		}
	}
	if slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.NodePort != 0 }) {
		perInternal = 2
	}
	for _, s := range eps {
		backends := len(s.Ports) * len(s.Endpoints)
		n[InternalBackends] += backends * perInternal // a Service has one cluster address of a family
		if s.AddressType == discoveryv1.AddressTypeIPv4 {
			n[ExternalBackends] += backends * external4
		} else {
			n[ExternalBackends] += backends * (len(external) - external4)
		}
	}
	return n
}

// refuseExcess returns one refusal for all that a service loses.
func refuseExcess(svc *corev1.Service, eps []*discoveryv1.EndpointSlice, over Excess) []Refusal {
	all := slices.Concat(balancerIPs(svc), parseAddrs(svc.Spec.ExternalIPs))
	why := "and all other external addresses of the Service are ignored: they make %d address-port pairs, and the limit for its namespace is %d. Use fewer ports or addresses"
	switch over {
	case ExternalBackends:
		why = "and all other external addresses of the Service are ignored: with its ports and endpoints they make %d backends, and the limit for its namespace is %d. " +
			"Use fewer ports, addresses or endpoints"
	case InternalBackends:
		all = clusterIPs(svc)
		why = "and all other addresses of the Service get no backends: its ports and endpoints make %d backends, and the limit for its namespace is %d. Use fewer ports or endpoints"
	default:
	}
	if len(all) == 0 || len(svc.Spec.Ports) == 0 {
		return nil
	}
	first := svc.Spec.Ports[0]
	protocol, _ := lb.ParseProtocol(first.Protocol) // the API lets in no others
	return []Refusal{{lb.Front{Addr: all[0], Protocol: protocol, Port: uint16(first.Port)}, fmt.Sprintf(why, countProducts(svc, eps)[over], over.findLimit())}}
}

// Budget decides which Services are over the budget, before any is rendered: the largest of a namespace
// that has too much. Keys are "namespace/name". Its zero value knows no Service.
type Budget struct {
	accounts map[string]*account // by namespace
	changed  map[string]bool     // namespaces, since Settle
}

// account has the Services of one namespace.
type account struct {
	services map[string]products // by key; only those that have any
	sum      products
	over     map[string]Excess // by key; only those that are
}

// Put notes a Service and its slices as they are now; nil: it is gone.
func (b *Budget) Put(key string, svc *corev1.Service, eps []*discoveryv1.EndpointSlice) {
	namespace, _, _ := strings.Cut(key, "/")
	a, now := b.accounts[namespace], countProducts(svc, eps)
	if a == nil {
		a = &account{services: map[string]products{}}
	}
	before := a.services[key]
	if before == now {
		return
	}
	if b.accounts == nil {
		b.accounts, b.changed = map[string]*account{}, map[string]bool{}
	}
	b.accounts[namespace], b.changed[namespace], a.services[key] = a, true, now
	for i := range now {
		a.sum[i] += now[i] - before[i]
	}
	if now == (products{}) {
		delete(a.services, key)
	}
}

// Settle decides anew after calls of Put, and returns the keys for which the decision has changed.
func (b *Budget) Settle() (changed []string) {
	for namespace := range b.changed {
		a := b.accounts[namespace]
		before := a.over
		a.over = a.chooseExcesses()
		for key, excess := range a.over {
			if before[key] != excess {
				changed = append(changed, key)
			}
			delete(before, key)
		}
		changed = slices.AppendSeq(changed, maps.Keys(before))
		if len(a.services) == 0 {
			delete(b.accounts, namespace)
		}
	}
	clear(b.changed)
	return changed
}

func (a *account) chooseExcesses() map[string]Excess {
	over := map[string]Excess{}
	for _, e := range []Excess{ExternalFronts, ExternalBackends, InternalBackends} {
		if a.sum[e] <= e.findLimit() {
			continue
		}
		sum, bySize := 0, func(x, y string) int {
			return cmp.Or(cmp.Compare(a.services[x][e], a.services[y][e]), cmp.Compare(x, y))
		}
		for _, key := range slices.SortedFunc(maps.Keys(a.services), bySize) {
			if sum += a.services[key][e]; sum > e.findLimit() {
				over[key] = e
			}
		}
	}
	return over
}

// FindExcess returns by what a Service is over the budget.
func (b *Budget) FindExcess(key string) Excess {
	namespace, _, _ := strings.Cut(key, "/")
	if a := b.accounts[namespace]; a != nil {
		return a.over[key]
	}
	return NoExcess
}
