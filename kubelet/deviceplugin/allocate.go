package deviceplugin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"skein.dev/skein/kubelet/plugin"
	"skein.dev/skein/kubelet/topology"
)

// The limits of the calls for one pod and resource, and of PreStartContainer.
const (
	allocateTimeout = 2 * time.Minute
	preStartTimeout = pluginapi.KubeletPreStartContainerRPCTimeoutInSecs * time.Second
)

// findSupply returns what g's pod can have of its resource, and the plugin that lists it. It
// fails while there is none.
func (p *Plugins) findSupply(g Grant) (supply, *instance, error) {
	in, list := p.findInstance(g.Resource)
	if in == nil {
		return supply{}, nil, fmt.Errorf("the device plugin for %s is not registered", g.Resource)
	}
	s, holders := supply{all: list.devices}, p.state.Get().mapHolders(g)
	for _, d := range list.devices {
		switch holder, held := holders[d.ID]; {
		case !list.healthy[d.ID]:
		case !held:
			s.free = append(s.free, d)
		case p.cfg.IsLeaving(holder):
			s.leaving = append(s.leaving, d)
		}
	}
	return s, in, nil
}

// splitRequests returns the container's among a pod's requests of one resource, and the grants on
// record of the containers before it. ok is false if it has none.
func (s *checkpoint) splitRequests(requests []Grant, container string) (own Grant, earlier []Grant, ok bool) {
	i := slices.IndexFunc(requests, func(g Grant) bool { return g.Container == container })
	if i < 0 {
		return own, nil, false
	}
	earlier = s.selectGrants(requests[i].isBeside)
	return requests[i], earlier[:min(i, len(earlier))], true
}

// ListHints implements topology.Provider.
func (p *Plugins) ListHints(pod *corev1.Pod, c *corev1.Container) map[corev1.ResourceName][]topology.Hint {
	out, state := map[corev1.ResourceName][]topology.Hint{}, p.state.Get()
	for _, requests := range state.listRequests(pod) {
		g, ok := requests[0], true
		var earlier []Grant
		if c != nil {
			g, earlier, ok = state.splitRequests(requests, c.Name)
		} else {
			amount := resource.PodLimits(pod, resource.PodResourcesOptions{})[g.Resource]
			g.Count = int(amount.Value())
		}
		if s, _, err := p.findSupply(g); ok && err == nil {
			if hints, ok := s.listHints(g.Count, earlier); ok {
				out[g.Resource] = hints
			}
		}
	}
	return out
}

// Allocate implements topology.Provider. It sets devices aside for a container, and calls no
// plugin: the admission of all other pods waits meanwhile. It fails only if a plugin is there and
// has too few; for everything else the pod waits in [Plugins.Prepare].
func (p *Plugins) Allocate(_ context.Context, pod *corev1.Pod, c *corev1.Container, nodes topology.Mask) error {
	for _, requests := range p.state.Get().listRequests(pod) {
		g, earlier, ok := p.state.Get().splitRequests(requests, c.Name)
		if !ok {
			continue
		}
		g.Nodes = nodes
		if s, _, err := p.findSupply(g); err == nil {
			if g.Devices, err = s.chooseDevices(g, earlier, nil); err != nil && !errors.Is(err, errLeaving) {
				return err
			}
		}
		err := p.recordGrants(append(earlier, g))
		if errors.Is(err, errTaken) {
			g.Devices = nil
			err = p.recordGrants(append(earlier, g))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *Plugins) recordGrants(grants []Grant) error {
	return p.state.Update(func(s *checkpoint) error { return s.replaceGrants(grants) })
}

// Prepare has the plugins allocate the devices of all containers of the pod. None of them may
// run: it comes before each new sandbox, as a plugin's answer may not survive the machine's restart.
func (p *Plugins) Prepare(ctx context.Context, pod *corev1.Pod) error {
	all, err := p.listRequests(pod)
	for _, requests := range all {
		if err := p.prepareResource(ctx, requests); err != nil {
			return err
		}
	}
	return err
}

// listRequests is that of the checkpoint. It fails if that was not read and might have had some.
func (p *Plugins) listRequests(pod *corev1.Pod) ([][]Grant, error) {
	if all := p.state.Get().listRequests(pod); len(all) > 0 || !HasExtendedResources(pod) {
		return all, nil
	}
	return nil, p.state.Err()
}

// HasExtendedResources reports whether the pod asks for resources that may be a plugin's.
func HasExtendedResources(pod *corev1.Pod) bool {
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			for name := range list[i].Resources.Limits {
				if strings.Contains(string(name), "/") {
					return true
				}
			}
		}
	}
	return false
}

// prepareResource is Prepare for the requests of one resource.
func (p *Plugins) prepareResource(ctx context.Context, requests []Grant) error {
	ctx, cancel := context.WithTimeout(ctx, allocateTimeout)
	defer cancel()
	for {
		s, in, err := p.findSupply(requests[0])
		if err != nil {
			return err
		}
		grants, err := s.planGrants(requests, p.state.Get().selectGrants(requests[0].isBeside), in.makePreference(ctx))
		if err == nil {
			err = p.recordGrants(grants)
		}
		if errors.Is(err, errTaken) {
			continue // each time another pod has got on
		}
		if err != nil {
			return err
		}
		for i := range grants {
			if err := in.callAllocate(ctx, &grants[i]); err != nil {
				return err
			}
		}
		return p.recordGrants(grants)
	}
}

// planGrants returns the devices for a pod's requests of one resource. A pod that has run keeps
// those on record while all are healthy.
func (s supply) planGrants(requests, recorded []Grant, prefer preference) ([]Grant, error) {
	if len(recorded) == len(requests) && !slices.ContainsFunc(recorded, func(g Grant) bool {
		return g.Answer == nil || len(subtractDevices(g.Devices, s.free)) > 0
	}) {
		return recorded, nil
	}
	var out []Grant
	for i, g := range requests {
		if i < len(recorded) {
			g.Nodes = recorded[i].Nodes
		}
		var err error
		if g.Devices, err = s.chooseDevices(g, out, prefer); err != nil {
			return nil, err
		}
		out = append(out, g)
	}
	return out, nil
}

// makePreference returns the plugin's preference, nil if it has none.
func (in *instance) makePreference(ctx context.Context) preference {
	if !in.options.GetPreferredAllocationAvailable {
		return nil
	}
	return func(available, included []Device, size int) ([]string, error) {
		resp, err := in.client.GetPreferredAllocation(ctx, &pluginapi.PreferredAllocationRequest{
			ContainerRequests: []*pluginapi.ContainerPreferredAllocationRequest{{
				AvailableDeviceIDs: listIDs(available), MustIncludeDeviceIDs: listIDs(included), AllocationSize: int32(size),
			}},
		})
		if err != nil {
			return nil, plugin.DescribeFailure("GetPreferredAllocation of "+string(in.resource), err)
		}
		if len(resp.ContainerResponses) == 0 {
			return nil, nil
		}
		return resp.ContainerResponses[0].GetDeviceIDs(), nil
	}
}

// callAllocate puts the plugin's answer for g's devices into g.
func (in *instance) callAllocate(ctx context.Context, g *Grant) error {
	resp, err := in.client.Allocate(ctx, &pluginapi.AllocateRequest{
		ContainerRequests: []*pluginapi.ContainerAllocateRequest{{DevicesIds: listIDs(g.Devices)}},
	})
	if err == nil && len(resp.ContainerResponses) == 0 {
		err = errors.New("the response lists no container")
	}
	if err != nil {
		return plugin.DescribeFailure("Allocate of "+string(in.resource), err)
	}
	g.Answer, g.PreStart = resp.ContainerResponses[0], in.options.PreStartRequired
	return nil
}

func listIDs(devices []Device) []string {
	out := make([]string, len(devices))
	for i, d := range devices {
		out[i] = d.ID
	}
	return out
}

// PrepareContainer returns what the plugins want a container to have that is about to start. It
// is taken from the record, so a container restarts while its plugin is away, unless that has
// asked for PreStartContainer.
func (p *Plugins) PrepareContainer(ctx context.Context, pod *corev1.Pod, container string) (*pluginapi.ContainerAllocateResponse, error) {
	all, err := p.listRequests(pod)
	if err != nil {
		return nil, err
	}
	for _, requests := range all {
		recorded := p.state.Get().selectGrants(requests[0].isBeside)
		if len(recorded) == 0 || recorded[0].Answer == nil { // the plugin is newer than the sandbox
			if err := p.prepareResource(ctx, requests); err != nil {
				return nil, err
			}
		}
	}
	out := &pluginapi.ContainerAllocateResponse{}
	for _, g := range p.ListGrants(pod.UID, container) {
		if err := p.callPreStart(ctx, g); err != nil {
			return nil, err
		}
		proto.Merge(out, g.Answer)
	}
	return out, nil
}

// callPreStart tells the plugin that g's container starts, if it wants to know.
func (p *Plugins) callPreStart(ctx context.Context, g Grant) error {
	if !g.PreStart {
		return nil
	}
	_, in, err := p.findSupply(g)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, preStartTimeout)
	defer cancel()
	if _, err := in.client.PreStartContainer(ctx, &pluginapi.PreStartContainerRequest{DevicesIds: listIDs(g.Devices)}); err != nil {
		return plugin.DescribeFailure("PreStartContainer of "+string(g.Resource), err)
	}
	return nil
}
