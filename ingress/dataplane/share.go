package dataplane

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/ingress/route"
)

// maxCounted is how many Services of one namespace show their load, and for how many pairs of an Ingress or a route
// and a Service requests are counted. The series of all namespaces share one budget where they are recorded.
const maxCounted = 500

// listShownLoads returns the loads of the Services that exist, of each namespace the first ones by name.
func listShownLoads(all targets) loads {
	existing := loads{}
	for key, t := range all {
		if key.Host == "" && !t.endpoints.Load().Missing {
			existing[key.Service] = t.load
		}
	}
	counts := map[string]int{}
	for _, service := range slices.SortedFunc(maps.Keys(existing), func(a, b types.NamespacedName) int { return strings.Compare(a.Name, b.Name) }) {
		if counts[service.Namespace]++; counts[service.Namespace] > maxCounted {
			delete(existing, service)
		}
	}
	return existing
}

// countedPair names the series of requests that an Ingress or a route has led to a Service.
type countedPair struct {
	owner   route.Owner // without its UID
	service types.NamespacedName
}

// pairShares has the pairs that have series.
type pairShares struct {
	mu          sync.Mutex // guards the field below
	byNamespace map[string]map[countedPair]bool
}

// admitPair reports whether the pair has series, or there is room for them.
func (s *pairShares) admitPair(p countedPair) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.byNamespace[p.owner.Namespace]
	if all == nil {
		all = map[countedPair]bool{}
		s.byNamespace[p.owner.Namespace] = all
	}
	if len(all) < maxCounted {
		all[p] = true
	}
	return all[p]
}

// removePairs makes room, and returns the pairs that had it.
func (s *pairShares) removePairs(gone func(countedPair) bool) (removed []countedPair) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for namespace, all := range s.byNamespace {
		for p := range all {
			if gone(p) {
				delete(all, p)
				removed = append(removed, p)
			}
		}
		if len(all) == 0 {
			delete(s.byNamespace, namespace)
		}
	}
	return removed
}
