package tunnel

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"
	"time"
)

// Summary is what a mesh tells those that are linked to it of itself.
type Summary struct {
	Quorum bool `json:"quorum"`
	// Machines counts its peers, Alive those that answer.
	Machines int `json:"machines"`
	Alive    int `json:"alive"`
	// Peers are where its full peers are dialed, by name.
	Peers map[string]netip.AddrPort `json:"peers,omitempty"`
}

// advert is what one end of a session says of itself, anew whenever that changes.
type advert struct {
	// To a linked mesh: the sender's own pods, and its mesh.
	PodCIDRs []netip.Prefix `json:"podCIDRs,omitempty"`
	Mesh     *Summary       `json:"mesh,omitempty"`
	// To a machine of the own mesh: all links, by name.
	Links map[string]advertisedLink `json:"links,omitempty"`
}

type advertisedLink struct {
	Ranges []netip.Prefix `json:"ranges"`
	// Mesh is nil unless the sender itself is connected to that mesh.
	Mesh *Summary `json:"mesh,omitempty"`
}

// Route says how a linked mesh is reached.
type Route struct {
	Ranges []netip.Prefix
	// Mesh is nil if it is not.
	Mesh *Summary
	// Since is when Mesh became nil, or ceased to be.
	Since time.Time
	// Gateways are the peers of the own mesh that are connected to it, sorted.
	Gateways []string

	// The sessions that lead there, those to peers with a quorum first.
	direct, relays []*session
}

// table is all that packets are routed by. It is immutable.
type table struct {
	known    bool // routes are all that the mesh has
	routes   map[string]*Route
	machines map[netip.Prefix]*session // of the own mesh, by their pod ranges
	lengths  []int                     // of these ranges

	toLinked, toOwn []byte // this machine's adverts, in JSON
}

// buildTableLocked derives the table from the sessions and their adverts.
func (r *Router) buildTableLocked(before *table) *table {
	t := &table{known: r.links != nil, routes: map[string]*Route{}, machines: map[netip.Prefix]*session{}}
	heard := slices.DeleteFunc(slices.Clone(r.sessions), func(s *session) bool { return s.advert == nil })
	links := r.links
	if r.cfg.Worker {
		links, t.known = collectLinks(heard, before)
	}
	own := map[string]advertisedLink{}
	for name, ranges := range links {
		route := buildRoute(name, ranges, heard)
		own[name] = advertisedLink{Ranges: ranges}
		if len(route.direct) > 0 {
			own[name] = advertisedLink{ranges, route.direct[0].advert.Mesh}
			route.Gateways = append(route.Gateways, r.cfg.Name)
		}
		slices.Sort(route.Gateways)
		route.Gateways, route.Since = slices.Compact(route.Gateways), time.Now()
		if was := before.routes[name]; was != nil && (was.Mesh == nil) == (route.Mesh == nil) {
			route.Since = was.Since
		}
		t.routes[name] = route
	}
	for _, s := range r.sessions { // of two to one machine the newer one counts
		if s.far.Link != "" {
			continue
		}
		for _, p := range s.far.Ranges {
			t.machines[p] = s
			if !slices.Contains(t.lengths, p.Bits()) {
				t.lengths = append(t.lengths, p.Bits())
			}
		}
	}
	// Neither has a value that JSON cannot have.
	t.toLinked, _ = json.Marshal(advert{PodCIDRs: r.cfg.PodCIDRs, Mesh: &r.summary})
	t.toOwn, _ = json.Marshal(advert{Links: own})
	return t
}

// collectLinks returns the links of which a worker's full peers tell; while none does, those that it knew.
func collectLinks(heard []*session, before *table) (links map[string][]netip.Prefix, known bool) {
	links = map[string][]netip.Prefix{}
	if len(heard) == 0 {
		for name, route := range before.routes {
			links[name] = route.Ranges
		}
		return links, before.known
	}
	for _, s := range heard {
		for name, l := range s.advert.Links {
			links[name] = l.Ranges
		}
	}
	return links, true
}

func buildRoute(link string, ranges []netip.Prefix, heard []*session) *Route {
	route := &Route{Ranges: ranges}
	meshes := map[*session]*Summary{}
	for _, s := range heard {
		switch told := s.advert.Links[link].Mesh; {
		case s.far.Link == link && s.advert.Mesh != nil:
			route.direct, meshes[s] = append(route.direct, s), s.advert.Mesh
		case s.far.Link == "" && !s.far.Worker && told != nil:
			route.relays, meshes[s] = append(route.relays, s), told
			route.Gateways = append(route.Gateways, s.far.Name)
		}
	}
	rank := func(s *session) int {
		if meshes[s].Quorum {
			return 0
		}
		return 1
	}
	// Stable, and the oldest session first: packets keep their way, and so their order.
	byQuorum := func(a, b *session) int { return cmp.Compare(rank(a), rank(b)) }
	slices.SortStableFunc(route.direct, byQuorum)
	slices.SortStableFunc(route.relays, byQuorum)
	if all := slices.Concat(route.direct, route.relays); len(all) > 0 {
		route.Mesh = meshes[slices.MinFunc(all, byQuorum)]
	}
	return route
}

// findRoute returns the route to the mesh that has the address, nil if none has.
func (t *table) findRoute(a netip.Addr) *Route {
	for _, route := range t.routes {
		if containsAddr(route.Ranges, a) {
			return route
		}
	}
	return nil
}

// findMachine returns the session to the machine of the own mesh that has the address, nil if there is none.
func (t *table) findMachine(a netip.Addr) *session {
	for _, bits := range t.lengths {
		if p, err := a.Prefix(bits); err == nil && t.machines[p] != nil {
			return t.machines[p]
		}
	}
	return nil
}

// chooseSession returns the way to an address of the route, or without one to any peer there: the machine
// that has it, else a peer that most of that mesh are with. It is nil if there is none. What has been relayed
// once is not again, so that nothing goes in a circle.
func (route *Route) chooseSession(to netip.Addr, mayRelay bool) *session {
	if route == nil {
		return nil
	}
	for _, s := range route.direct {
		if containsAddr(*s.podCIDRs.Load(), to) {
			return s
		}
	}
	if len(route.direct) > 0 && (!mayRelay || route.direct[0].hasQuorum.Load() || !route.Mesh.Quorum) {
		return route.direct[0]
	}
	if mayRelay && len(route.relays) > 0 {
		return route.relays[0]
	}
	return nil
}
