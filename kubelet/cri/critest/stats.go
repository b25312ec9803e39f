package critest

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Use makes every container of the name use so many bytes of memory, and so
// its pod; until the first call the runtime tells no figures at all.
func (r *Runtime) Use(container string, bytes uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.memory == nil {
		r.memory = map[string]uint64{}
	}
	r.memory[container] = bytes
}

// Unreadable is a use of memory that makes each list of statistics fail that would have the container.
const Unreadable = ^uint64(0)

// ListPodSandboxStats tells the memory of pods that match the filter's labels.
func (r *Runtime) ListPodSandboxStats(_ context.Context, q *runtimeapi.ListPodSandboxStatsRequest) (*runtimeapi.ListPodSandboxStatsResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.memory == nil {
		return nil, status.Error(codes.Unavailable, "no figures yet")
	}
	out := &runtimeapi.ListPodSandboxStatsResponse{}
	for _, s := range r.sandboxes {
		if id := q.GetFilter().GetId(); id != "" && id != s.id || !hasLabels(s.cfg.Labels, q.GetFilter().GetLabelSelector()) {
			continue
		}
		sum := uint64(0)
		linux := &runtimeapi.LinuxPodSandboxStats{}
		for _, c := range r.containers {
			if c.sandbox != s.id || c.st.State != runtimeapi.ContainerState_CONTAINER_RUNNING {
				continue
			}
			used := r.memory[c.cfg.Metadata.Name]
			if used == Unreadable {
				return nil, status.Error(codes.Unknown, "cgroup deleted")
			}
			sum += used
			linux.Containers = append(linux.Containers, &runtimeapi.ContainerStats{
				Attributes: &runtimeapi.ContainerAttributes{Id: c.id, Metadata: c.cfg.Metadata, Labels: c.cfg.Labels},
				Memory:     &runtimeapi.MemoryUsage{WorkingSetBytes: &runtimeapi.UInt64Value{Value: used}},
			})
		}
		slices.SortFunc(linux.Containers, func(a, b *runtimeapi.ContainerStats) int {
			return cmp.Compare(a.Attributes.Id, b.Attributes.Id)
		})
		linux.Memory = &runtimeapi.MemoryUsage{WorkingSetBytes: &runtimeapi.UInt64Value{Value: sum}}
		out.Stats = append(out.Stats, &runtimeapi.PodSandboxStats{
			Attributes: &runtimeapi.PodSandboxAttributes{Id: s.id, Metadata: s.cfg.Metadata, Labels: s.cfg.Labels}, Linux: linux,
		})
	}
	slices.SortFunc(out.Stats, func(a, b *runtimeapi.PodSandboxStats) int { return cmp.Compare(a.Attributes.Id, b.Attributes.Id) })
	return out, nil
}

// HoldStats has ListContainerStats wait until release is called.
func (r *Runtime) HoldStats() (release func()) {
	r.statsGate.Lock()
	return r.statsGate.Unlock
}

// ListContainerStats tells which containers there are; they write nothing
// beside their volumes.
func (r *Runtime) ListContainerStats(_ context.Context, q *runtimeapi.ListContainerStatsRequest) (*runtimeapi.ListContainerStatsResponse, error) {
	r.statsGate.RLock()
	defer r.statsGate.RUnlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	out := &runtimeapi.ListContainerStatsResponse{}
	for _, c := range r.containers {
		if id := q.GetFilter().GetId(); (id == "" || id == c.id) && hasLabels(c.cfg.Labels, q.GetFilter().GetLabelSelector()) {
			out.Stats = append(out.Stats, &runtimeapi.ContainerStats{
				Attributes:    &runtimeapi.ContainerAttributes{Id: c.id, Metadata: c.cfg.Metadata, Labels: c.cfg.Labels},
				WritableLayer: &runtimeapi.FilesystemUsage{UsedBytes: &runtimeapi.UInt64Value{}},
				Memory:        &runtimeapi.MemoryUsage{WorkingSetBytes: &runtimeapi.UInt64Value{Value: r.memory[c.cfg.Metadata.Name]}},
			})
		}
	}
	return out, nil
}
