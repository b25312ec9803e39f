package deviceplugin

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
)

// capacityGrace is the time for which the devices of a plugin that has gone still count as the
// node's capacity; it is upstream's.
const capacityGrace = 5 * time.Minute

// ListHealthy returns the devices that pods can get, free or not, by resource.
func (p *Plugins) ListHealthy() map[corev1.ResourceName][]Device {
	out := map[corev1.ResourceName][]Device{}
	for _, name := range p.state.Get().Resources {
		_, list := p.findInstance(name)
		out[name] = slices.DeleteFunc(slices.Clone(list.devices), func(d Device) bool { return !list.healthy[d.ID] })
	}
	return out
}

// SetCapacity sets the plugins' resources in a node's status, which comes with the capacity that
// the API shows: all devices are its capacity, the healthy ones are allocatable. A resource is
// forgotten when its plugin has stayed away, the API shows none of it and no pod has any.
func (p *Plugins) SetCapacity(st *corev1.NodeStatus) {
	for name, healthy := range p.ListHealthy() {
		shown := st.Capacity[name]
		count := shown.Value()
		if in, list := p.findInstance(name); in != nil {
			count = int64(len(list.devices))
		} else if p.hasStayedAway(name) {
			if count = 0; shown.IsZero() {
				p.forgetResource(name)
			}
		}
		st.Capacity[name] = *resource.NewQuantity(count, resource.DecimalSI)
		st.Allocatable[name] = *resource.NewQuantity(int64(len(healthy)), resource.DecimalSI)
	}
}

// hasStayedAway reports whether the resource has had no plugin for capacityGrace.
func (p *Plugins) hasStayedAway(name corev1.ResourceName) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.lastSeen[name]) >= capacityGrace && !slices.ContainsFunc(p.instances, func(in *instance) bool { return in.resource == name })
}

// forgetResource takes a resource off the record, unless a pod has some or its plugin has just
// come back.
func (p *Plugins) forgetResource(name corev1.ResourceName) {
	p.state.Drop(func(s *checkpoint) {
		if p.hasStayedAway(name) && !slices.ContainsFunc(s.Grants, func(g Grant) bool { return g.Resource == name }) {
			s.Resources = slices.DeleteFunc(s.Resources, func(o corev1.ResourceName) bool { return o == name })
		}
	})
}

// DescribeHealth returns the health of a container's devices, for its status.
func (p *Plugins) DescribeHealth(pod types.UID, container string) []corev1.ResourceStatus {
	var out []corev1.ResourceStatus
	for _, g := range p.ListGrants(pod, container) {
		if g.Answer == nil {
			continue // they may yet be others
		}
		_, list := p.findInstance(g.Resource)
		st := corev1.ResourceStatus{Name: g.Resource}
		for _, d := range g.Devices {
			health := corev1.ResourceHealthStatusUnknown
			if healthy, listed := list.healthy[d.ID]; healthy {
				health = corev1.ResourceHealthStatusHealthy
			} else if listed {
				health = corev1.ResourceHealthStatusUnhealthy
			}
			st.Resources = append(st.Resources, corev1.ResourceHealth{ResourceID: corev1.ResourceID(d.ID), Health: health})
		}
		out = append(out, st)
	}
	slices.SortFunc(out, func(a, b corev1.ResourceStatus) int { return cmp.Compare(a.Name, b.Name) })
	return out
}
