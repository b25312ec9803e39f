package deviceplugin

import (
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/topology"
)

// checkpoint is what survives the kubelet.
type checkpoint struct {
	// Resources are those of plugins. A pod that asks for one waits for its plugin; other
	// extended resources are mere numbers.
	Resources []corev1.ResourceName `json:"resources,omitempty"`
	// Grants of one pod and resource are in the order in which the containers start.
	Grants []Grant `json:"grants,omitempty"`
}

// Device is one unit of a plugin's resource.
type Device struct {
	ID    string        `json:"id"`
	Nodes topology.Mask `json:"nodes,omitempty"`
}

// Grant is what one container asks for of one resource, and what it has got.
type Grant struct {
	Pod       types.UID           `json:"pod"`
	Container string              `json:"container"`
	Resource  corev1.ResourceName `json:"resource"`
	Count     int                 `json:"count"`
	// Transient is set for an init container that ends before the next one starts. Those after
	// it get its devices again.
	Transient bool `json:"transient,omitempty"`
	// Nodes are the NUMA nodes on which the devices should be; none if any will do.
	Nodes topology.Mask `json:"nodes,omitempty"`
	// Devices are empty while the container waits for them.
	Devices []Device `json:"devices,omitempty"`
	// Answer is the plugin's to Allocate, nil until it has given one.
	Answer *pluginapi.ContainerAllocateResponse `json:"answer,omitempty"`
	// PreStart is set if the plugin wants to be called before each start of the container.
	PreStart bool `json:"preStart,omitempty"`
}

// listRequests returns empty grants for what the pod asks of plugins, one list for each resource.
func (s *checkpoint) listRequests(pod *corev1.Pod) [][]Grant {
	byResource := map[corev1.ResourceName][]Grant{}
	for i, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for name, amount := range c.Resources.Limits {
			if amount.IsZero() || !slices.Contains(s.Resources, name) || isBackedByClaim(pod, c.Name, name) {
				continue
			}
			byResource[name] = append(byResource[name], Grant{
				Pod: pod.UID, Container: c.Name, Resource: name, Count: int(amount.Value()),
				Transient: i < len(pod.Spec.InitContainers) && !lifecycle.Sidecar(&c),
			})
		}
	}
	var out [][]Grant
	for _, name := range slices.Sorted(maps.Keys(byResource)) {
		out = append(out, byResource[name])
	}
	return out
}

// isBackedByClaim reports whether the scheduler has chosen a DRA driver for a container's
// extended resource (KEP-5004).
func isBackedByClaim(pod *corev1.Pod, container string, name corev1.ResourceName) bool {
	s := pod.Status.ExtendedResourceClaimStatus
	return s != nil && slices.ContainsFunc(s.RequestMappings, func(m corev1.ContainerExtendedResourceRequest) bool {
		return m.ContainerName == container && m.ResourceName == string(name)
	})
}

// selectGrants returns the grants that match.
func (s *checkpoint) selectGrants(match func(Grant) bool) []Grant {
	var out []Grant
	for _, g := range s.Grants {
		if match(g) {
			out = append(out, g)
		}
	}
	return out
}

// isBeside reports whether two grants are of the same pod and resource.
func (g Grant) isBeside(o Grant) bool { return g.Pod == o.Pod && g.Resource == o.Resource }

// mapHolders returns the other pods that have devices of g's resource, by the devices' ids.
func (s *checkpoint) mapHolders(g Grant) map[string]types.UID {
	out := map[string]types.UID{}
	for _, o := range s.Grants {
		if o.Resource == g.Resource && o.Pod != g.Pod {
			for _, d := range o.Devices {
				out[d.ID] = o.Pod
			}
		}
	}
	return out
}

// errTaken says that another pod has got a device since it was chosen.
var errTaken = errors.New("the device was just allocated to another pod")

// replaceGrants puts grants, all of one pod and resource, in the place of those on record. It is
// the only way by which a device gets on record.
func (s *checkpoint) replaceGrants(grants []Grant) error {
	holders := s.mapHolders(grants[0])
	for _, g := range grants {
		if slices.ContainsFunc(g.Devices, func(d Device) bool { return holders[d.ID] != "" }) {
			return errTaken
		}
	}
	s.Grants = append(slices.DeleteFunc(s.Grants, grants[0].isBeside), grants...)
	return nil
}

// ListGrants returns what a container has of plugins. The caller must not change it.
func (p *Plugins) ListGrants(pod types.UID, container string) []Grant {
	return p.state.Get().selectGrants(func(g Grant) bool { return g.Pod == pod && g.Container == container })
}

// Holds reports whether anything is on record for the pod.
func (p *Plugins) Holds(pod types.UID) bool {
	return slices.ContainsFunc(p.state.Get().Grants, func(g Grant) bool { return g.Pod == pod })
}

// ListPods returns the pods for which anything is on record; a pod may be named several times.
func (p *Plugins) ListPods() []types.UID {
	var out []types.UID
	for _, g := range p.state.Get().Grants {
		out = append(out, g.Pod)
	}
	return out
}

// Release takes back the pod's devices. None of its containers may run.
func (p *Plugins) Release(pod types.UID) {
	if !p.Holds(pod) {
		return
	}
	p.state.Drop(func(s *checkpoint) {
		s.Grants = slices.DeleteFunc(s.Grants, func(g Grant) bool { return g.Pod == pod })
	})
	p.cfg.Changed()
}
