package deviceplugin

import (
	"errors"
	"fmt"
	"slices"

	"skein.dev/skein/kubelet/topology"
)

// supply is what one pod can have of one resource. Its methods are pure.
type supply struct {
	all     []Device // as the plugin lists them
	free    []Device // healthy, and no other pod's
	leaving []Device // healthy, and of a pod that is about to give them back
}

// preference returns the ids that a plugin would choose: size of the available ones, with all of
// those that must be included.
type preference func(available, included []Device, size int) ([]string, error)

// errLeaving says that a container will get its devices when a pod has ended.
var errLeaving = errors.New("a deleted pod still holds the devices")

// listReusable returns the devices of init containers that no container after them has got.
func listReusable(earlier []Grant) []Device {
	var out []Device
	for _, g := range earlier {
		out = subtractDevices(out, g.Devices)
		if g.Transient {
			out = append(out, g.Devices...)
		}
	}
	return out
}

// subtractDevices returns those of all that are not among others.
func subtractDevices(all, others []Device) []Device {
	return slices.DeleteFunc(slices.Clone(all), func(d Device) bool { return containsDevice(others, d) })
}

func containsDevice(all []Device, d Device) bool {
	return slices.ContainsFunc(all, func(o Device) bool { return o.ID == d.ID })
}

// selectOnNodes returns the devices that are on any of the nodes.
func selectOnNodes(all []Device, nodes topology.Mask) []Device {
	return slices.DeleteFunc(slices.Clone(all), func(d Device) bool { return d.Nodes&nodes == 0 })
}

// subtractGrants returns the supply without what the containers have.
func (s supply) subtractGrants(grants []Grant) supply {
	for _, g := range grants {
		s.free = subtractDevices(s.free, g.Devices)
	}
	return s
}

// chooseDevices returns the devices for g, whose pod has the earlier grants: first those of its
// init containers, then those on its NUMA nodes, then any. Where that leaves a choice the plugin
// has a say, unless prefer is nil.
func (s supply) chooseDevices(g Grant, earlier []Grant, prefer preference) ([]Device, error) {
	s = s.subtractGrants(earlier)
	chosen := listReusable(earlier)
	chosen = chosen[:min(len(chosen), g.Count)]
	if have := len(chosen) + len(s.free) + len(s.leaving); have < g.Count {
		return nil, fmt.Errorf("requested number of devices unavailable for %s. Requested: %d, Available: %d", g.Resource, g.Count, have)
	}
	for _, tier := range []supply{{free: selectOnNodes(s.free, g.Nodes), leaving: selectOnNodes(s.leaving, g.Nodes)}, s} {
		free, missing := subtractDevices(tier.free, chosen), g.Count-len(chosen)
		if len(free) < missing && len(tier.leaving) > 0 {
			return nil, fmt.Errorf("%s: %w", g.Resource, errLeaving)
		}
		if prefer != nil && missing > 0 && len(free) > missing {
			ids, err := prefer(slices.Concat(chosen, free), chosen, g.Count)
			if err != nil {
				return nil, err
			}
			others := slices.DeleteFunc(slices.Clone(free), func(d Device) bool { return slices.Contains(ids, d.ID) })
			free = append(subtractDevices(free, others), others...) // an id that it has made up changes nothing
		}
		chosen = append(chosen, free[:min(len(free), missing)]...)
	}
	return chosen, nil
}

// maxHintNodes bounds the NUMA nodes that a plugin may name: each doubles the number of hints.
const maxHintNodes = 16

// listHints returns the sets of NUMA nodes that have count devices for a container whose pod has
// the earlier grants. ok is false if the plugin does not say where its devices are.
func (s supply) listHints(count int, earlier []Grant) (hints []topology.Hint, ok bool) {
	var nodes topology.Mask
	for _, d := range s.all {
		nodes |= d.Nodes
	}
	if nodes == 0 || nodes.Count() > maxHintNodes {
		return nil, false
	}
	reusable := listReusable(earlier)
	available := slices.Concat(reusable, s.subtractGrants(earlier).free, s.leaving)
	return topology.ListHints(nodes, func(m topology.Mask) (ever, now bool) {
		strays := slices.ContainsFunc(reusable, func(d Device) bool { return d.Nodes != 0 && d.Nodes&m == 0 })
		return len(selectOnNodes(s.all, m)) >= count, !strays && len(selectOnNodes(available, m)) >= count
	}), true
}
