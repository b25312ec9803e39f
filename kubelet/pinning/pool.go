// Package pinning gives the containers of Guaranteed pods CPUs of their own, and memory on
// certain NUMA nodes (upstream: CPU manager and memory manager, with their static policies).
// cpus.go, take.go and memory.go decide; pool.go remembers.
//
// Its invariant: what one pod has been given no other gets until it is released, also when the
// kubelet restarts.
package pinning

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/resource"
	"k8s.io/utils/cpuset"

	"skein.dev/skein/internal/lib/statefile"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/spec"
	"skein.dev/skein/kubelet/topology"
)

// Config of a [Pool]. The zero value pins nothing.
type Config struct {
	Machine topology.Machine
	// File keeps the assignments.
	File string
	// CPUPolicy is "none", the default, or "static".
	CPUPolicy  string
	CPUOptions map[string]string
	// MemoryPolicy is "None", the default, or "Static".
	MemoryPolicy string
	// Reserved is the part of the node's capacity that is not allocatable.
	Reserved corev1.ResourceList
	// ReservedCPUs says which CPUs that is; they are chosen if it is empty.
	ReservedCPUs cpuset.CPUSet
	// ReservedMemory says on which NUMA nodes its memory and huge pages are.
	ReservedMemory map[int]corev1.ResourceList
	// Changed is called when the shared CPUs may have changed. It must not block; may be nil.
	Changed func()
}

// Assignment is what one container has been given.
type Assignment struct {
	Container string `json:"container"`
	// Transient is set for an init container that ends before the next one starts. Those after
	// it get the same CPUs and memory again.
	Transient bool `json:"transient,omitempty"`
	// CPUs are its own; it runs on the shared ones if there are none.
	CPUs []int `json:"cpus,omitempty"`
	// Memory has the bytes of memory and of huge pages that are set aside on Nodes.
	Memory map[corev1.ResourceName]int64 `json:"memory,omitempty"`
	Nodes  topology.Mask                 `json:"nodes,omitempty"`
}

// assignments has those of each pod, in the order in which its containers start.
type assignments map[types.UID][]Assignment

// Pool hands out a machine's CPUs and memory. It is a [topology.Provider], and safe for
// concurrent use.
type Pool struct {
	cfg    Config
	cpus   *cpuPolicy    // nil unless the policy is static
	memory *memoryPolicy // likewise

	mu   sync.Mutex // guards the fields below
	pods assignments
}

// New checks the configuration. [Pool.Load] reads the file.
func New(cfg Config) (*Pool, error) {
	cpus, err := newCPUPolicy(cfg)
	if err != nil {
		return nil, err
	}
	memory, err := newMemoryPolicy(cfg)
	if err != nil {
		return nil, err
	}
	return &Pool{cfg: cfg, cpus: cpus, memory: memory, pods: assignments{}}, nil
}

// Load reads what an earlier kubelet has assigned. The error names the pods whose assignments
// the machine or the configuration no longer allow; the others are loaded.
func (p *Pool) Load() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	stored := assignments{}
	err := statefile.Read(p.cfg.File, &stored)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read assignments of CPUs and memory: %w", err)
	}
	var errs []error
	for uid, list := range stored {
		if slices.ContainsFunc(list, p.isOutdated) {
			errs = append(errs, fmt.Errorf("pod %s: its CPUs or NUMA nodes cannot be assigned any more", uid))
			continue
		}
		p.pods[uid] = list
	}
	if errs != nil {
		errs = append(errs, p.saveLocked())
	}
	return errors.Join(errs...)
}

// isOutdated reports whether an assignment has what the pool does not hand out.
func (p *Pool) isOutdated(a Assignment) bool {
	return !cpuset.New(a.CPUs...).IsSubsetOf(p.AllocatableCPUs()) ||
		a.Nodes != 0 && (p.memory == nil || a.Nodes&^p.cfg.Machine.AllNodes() != 0)
}

// saveLocked writes the file, and tells that the assignments have changed.
func (p *Pool) saveLocked() error {
	if p.cfg.Changed != nil {
		p.cfg.Changed()
	}
	if err := statefile.Write(p.cfg.File, p.pods, statefile.Synced); err != nil {
		return fmt.Errorf("write assignments of CPUs and memory: %w", err)
	}
	return nil
}

// request is what a container or a whole pod wants pinned.
type request struct {
	pod    types.UID
	cpus   int
	memory map[corev1.ResourceName]int64
}

// makeRequest returns the request of a container, or of the whole pod if c is nil. Only
// Guaranteed pods have one, and as upstream none that has resources of its own.
func (p *Pool) makeRequest(pod *corev1.Pod, c *corev1.Container) request {
	r := request{pod: pod.UID}
	if spec.QOS(pod) != corev1.PodQOSGuaranteed || resource.IsPodLevelResourcesSet(pod) {
		return r
	}
	if p.cpus != nil {
		r.cpus = int(sumRequests(pod, c, countWholeCPUs))
	}
	if p.memory == nil {
		return r
	}
	r.memory = map[corev1.ResourceName]int64{}
	for _, name := range p.memory.resources {
		if bytes := sumRequests(pod, c, func(l corev1.ResourceList) int64 { return l.Name(name, "").Value() }); bytes > 0 {
			r.memory[name] = bytes
		}
	}
	return r
}

// sumRequests returns an amount in the requests of c. If c is nil, it returns the most of it
// that the pod's containers have at one time.
func sumRequests(pod *corev1.Pod, c *corev1.Container, amount func(corev1.ResourceList) int64) int64 {
	if c != nil {
		return amount(c.Resources.Requests)
	}
	var u usage
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		u.add(amount(c.Resources.Requests), isTransient(pod, &c))
	}
	return u.peak
}

// usage adds up the amounts of a pod's containers, in the order in which they start.
type usage struct{ lasting, peak int64 }

func (u *usage) add(amount int64, transient bool) {
	u.peak = max(u.peak, u.lasting+amount)
	if !transient {
		u.lasting += amount
	}
}

// isTransient reports whether c is an init container and no sidecar.
func isTransient(pod *corev1.Pod, c *corev1.Container) bool {
	return !lifecycle.Sidecar(c) && slices.ContainsFunc(pod.Spec.InitContainers, func(i corev1.Container) bool { return i.Name == c.Name })
}

// ListHints implements [topology.Provider].
func (p *Pool) ListHints(pod *corev1.Pod, c *corev1.Container) map[corev1.ResourceName][]topology.Hint {
	r := p.makeRequest(pod, c)
	p.mu.Lock()
	defer p.mu.Unlock()
	out := map[corev1.ResourceName][]topology.Hint{}
	if r.cpus > 0 {
		out[corev1.ResourceCPU] = p.cpus.listHints(p.pods, r)
	}
	if len(r.memory) > 0 {
		out[corev1.ResourceMemory] = p.memory.listHints(p.pods, r)
	}
	return out
}

// Allocate implements [topology.Provider].
func (p *Pool) Allocate(_ context.Context, pod *corev1.Pod, c *corev1.Container, nodes topology.Mask) error {
	r := p.makeRequest(pod, c)
	if r.cpus == 0 && len(r.memory) == 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	a := Assignment{Container: c.Name, Transient: isTransient(pod, c), Memory: r.memory}
	var err error
	if r.cpus > 0 {
		if a.CPUs, err = p.cpus.chooseCPUs(p.pods, r, nodes); err != nil {
			return err
		}
	}
	if len(r.memory) > 0 {
		if a.Nodes, err = p.memory.chooseNodes(p.pods, r, nodes); err != nil {
			return err
		}
	}
	p.pods[pod.UID] = append(p.pods[pod.UID], a)
	return p.saveLocked()
}

// Release implements [topology.Provider].
func (p *Pool) Release(uid types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pods[uid] != nil {
		delete(p.pods, uid)
		_ = p.saveLocked() // no other pod gets them before a write succeeds, and the next kubelet releases them again
	}
}

// ListPods returns the pods that have assignments.
func (p *Pool) ListPods() []types.UID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.pods))
}

// ListAssignments returns what the pod's containers have been given. The caller must not change it.
func (p *Pool) ListAssignments(uid types.UID) []Assignment {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pods[uid]
}

// FindAssignment returns what a container has been given: the zero value if nothing.
func (p *Pool) FindAssignment(uid types.UID, container string) Assignment {
	for _, a := range p.ListAssignments(uid) {
		if a.Container == container {
			return a
		}
	}
	return Assignment{}
}

// SharedCPUs returns the CPUs of all containers that have none of their own. It is empty if the
// policy is none: then they may run anywhere.
func (p *Pool) SharedCPUs() cpuset.CPUSet {
	if p.cpus == nil {
		return cpuset.New()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cpus.listShared(p.pods)
}

// AllocatableCPUs returns the CPUs that containers can get as their own, free or not.
func (p *Pool) AllocatableCPUs() cpuset.CPUSet {
	if p.cpus == nil {
		return cpuset.New()
	}
	return p.cpus.allocatable
}

// AllocatableMemory returns the bytes of memory and huge pages that containers can get on each
// NUMA node, free or not. The caller must not change it.
func (p *Pool) AllocatableMemory() map[int]map[corev1.ResourceName]int64 {
	if p.memory == nil {
		return nil
	}
	return p.memory.allocatable
}

// CheckResize returns why the pod cannot go from its resources in before to those in its spec,
// or nil. As upstream, what a static policy hands out cannot change in a Guaranteed pod.
func (p *Pool) CheckResize(before, pod *corev1.Pod) *lifecycle.Rejection {
	if spec.QOS(pod) != corev1.PodQOSGuaranteed {
		return nil
	}
	for c := range spec.Containers(pod) {
		was, is := spec.Container(before, c.Name).Resources.Requests, c.Resources.Requests
		var policy string
		switch {
		case p.cpus != nil && !was.Cpu().Equal(*is.Cpu()):
			policy = `CPU Manager policy "static"`
		case p.memory != nil && !was.Memory().Equal(*is.Memory()):
			policy = `Memory Manager policy "Static"`
		default:
			continue
		}
		return &lifecycle.Rejection{Reason: corev1.PodReasonInfeasible, Message: "Resize is infeasible for Guaranteed Pods alongside " + policy}
	}
	return nil
}
