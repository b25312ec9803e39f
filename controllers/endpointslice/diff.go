package endpointslice

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// DefaultMaxEndpoints is upstream's default for the greatest number of endpoints in a slice.
const DefaultMaxEndpoints = 100

// Changes holds the slices to create, update and delete.
type Changes struct {
	Create, Update, Delete []*discoveryv1.EndpointSlice
}

// Diff changes as few slices as it can: an endpoint stays in its slice, and new
// ones go first into slices that change anyway, then into slices with space,
// then into new slices. None grows beyond most endpoints. Its arguments stay unchanged.
func Diff(svc *corev1.Service, have []*discoveryv1.EndpointSlice, want []Group, most int) Changes {
	var ch Changes
	meta := Meta(svc)
	byGroup := map[string][]*discoveryv1.EndpointSlice{}
	for _, s := range have {
		if s.DeletionTimestamp == nil {
			k := groupKey(s.AddressType, s.Ports)
			byGroup[k] = append(byGroup[k], s)
		}
	}
	for _, g := range want {
		k := g.mapKey()
		ch.addGroup(meta, byGroup[k], g, most)
		delete(byGroup, k)
	}
	for _, left := range byGroup { // in any order: all of them are deleted
		ch.Delete = append(ch.Delete, left...)
	}
	ch.reuseDeletedSlices()
	return ch
}

// sliceDraft is the planned content of a slice.
type sliceDraft struct {
	existing  *discoveryv1.EndpointSlice // nil: new
	endpoints []discoveryv1.Endpoint
	changed   bool
}

func (ch *Changes) addGroup(meta metav1.ObjectMeta, have []*discoveryv1.EndpointSlice, g Group, most int) {
	missing := map[string]discoveryv1.Endpoint{}
	for _, e := range g.Endpoints {
		missing[endpointKey(e)] = e
	}
	drafts := make([]*sliceDraft, 0, len(have))
	for _, s := range have {
		d := &sliceDraft{existing: s, changed: !sameMeta(meta, s)}
		for _, e := range s.Endpoints {
			w, ok := missing[endpointKey(e)]
			if !ok {
				d.changed = true
				continue
			}
			delete(missing, endpointKey(e))
			if !equality.Semantic.DeepEqual(e, w) {
				d.changed = true
			}
			d.endpoints = append(d.endpoints, w)
		}
		drafts = append(drafts, d)
	}
	add := make([]discoveryv1.Endpoint, 0, len(missing))
	for _, e := range g.Endpoints { // in the group's order, so that the result is deterministic
		if _, ok := missing[endpointKey(e)]; ok {
			add = append(add, e)
		}
	}
	drafts = placeEndpoints(drafts, add, most)
	ch.addDrafts(meta, g, drafts)
}

// placeEndpoints distributes endpoints to drafts: changed ones first, then the
// fullest.
func placeEndpoints(drafts []*sliceDraft, add []discoveryv1.Endpoint, most int) []*sliceDraft {
	for len(add) > 0 {
		var best *sliceDraft
		for _, d := range drafts {
			if len(d.endpoints) >= most {
				continue
			}
			if best == nil || (d.changed && !best.changed) || (d.changed == best.changed && len(d.endpoints) > len(best.endpoints)) {
				best = d
			}
		}
		if best == nil {
			best = &sliceDraft{}
			drafts = append(drafts, best)
		}
		n := min(len(add), most-len(best.endpoints))
		best.endpoints = append(best.endpoints, add[:n]...)
		best.changed = true
		add = add[n:]
	}
	return drafts
}

// addDrafts turns drafts into changes. A group without endpoints keeps one
// empty slice, by which readers see that the controller has handled the
// service.
func (ch *Changes) addDrafts(meta metav1.ObjectMeta, g Group, drafts []*sliceDraft) {
	if len(drafts) == 0 {
		drafts = []*sliceDraft{{changed: true}}
	}
	kept := false
	for _, d := range drafts {
		kept = kept || len(d.endpoints) > 0
	}
	for _, d := range drafts {
		if len(d.endpoints) == 0 && kept {
			ch.Delete = append(ch.Delete, d.existing)
			continue
		}
		kept = true
		switch {
		case d.existing == nil:
			ch.Create = append(ch.Create, buildSlice(meta, nil, g, d.endpoints))
		case d.changed:
			ch.Update = append(ch.Update, buildSlice(meta, d.existing, g, d.endpoints))
		}
	}
}

func buildSlice(meta metav1.ObjectMeta, was *discoveryv1.EndpointSlice, g Group, ends []discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
	s := &discoveryv1.EndpointSlice{ObjectMeta: meta}
	if was != nil {
		s = was.DeepCopy()
		s.Labels, s.OwnerReferences = meta.Labels, meta.OwnerReferences
	}
	s.AddressType, s.Ports, s.Endpoints = g.Type, g.Ports, ends
	if s.Endpoints == nil {
		s.Endpoints = []discoveryv1.Endpoint{}
	}
	return s
}

// reuseDeletedSlices turns a creation and a deletion in one address family into an
// update, so that changed ports do not lead to new slices.
func (ch *Changes) reuseDeletedSlices() {
	ch.Create = slices.DeleteFunc(ch.Create, func(made *discoveryv1.EndpointSlice) bool {
		for i, gone := range ch.Delete {
			if gone.AddressType != made.AddressType {
				continue
			}
			u := gone.DeepCopy()
			u.Labels, u.OwnerReferences, u.Ports, u.Endpoints = made.Labels, made.OwnerReferences, made.Ports, made.Endpoints
			ch.Update = append(ch.Update, u)
			ch.Delete = slices.Delete(ch.Delete, i, i+1)
			return true
		}
		return false
	})
}

func sameMeta(meta metav1.ObjectMeta, s *discoveryv1.EndpointSlice) bool {
	return equality.Semantic.DeepEqual(meta.Labels, s.Labels) && equality.Semantic.DeepEqual(meta.OwnerReferences, s.OwnerReferences)
}

// endpointKey identifies an endpoint by its pod and address: a new pod with the
// address of an old one is a new endpoint.
func endpointKey(e discoveryv1.Endpoint) string {
	id := ""
	if e.TargetRef != nil {
		id = string(e.TargetRef.UID)
	}
	if len(e.Addresses) > 0 {
		id += " " + e.Addresses[0]
	}
	return id
}
