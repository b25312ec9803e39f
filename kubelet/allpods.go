package kubelet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"

	"skein.dev/skein/kubelet/cgroup"
	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/kubelet/spec"
)

// The values of memorySwap.swapBehavior, and the one of enforceNodeAllocatable that is its default.
const (
	noSwap      = "NoSwap"
	limitedSwap = "LimitedSwap"
	enforcePods = "pods"
)

// reservedCgroup is a cgroup of the machine's services, which enforceNodeAllocatable can limit.
type reservedCgroup struct {
	key, path string
	amounts   corev1.ResourceList
}

func listReservedCgroups(s *configfile.Settings, r reservation) []reservedCgroup {
	return []reservedCgroup{
		{"kube-reserved", s.KubeReservedCgroup, r.kube},
		{"kube-reserved-compressible", s.KubeReservedCgroup, corev1.ResourceList{corev1.ResourceCPU: *r.kube.Cpu()}},
		{"system-reserved", s.SystemReservedCgroup, r.system},
		{"system-reserved-compressible", s.SystemReservedCgroup, corev1.ResourceList{corev1.ResourceCPU: *r.system.Cpu()}},
	}
}

// checkEnforcement checks the settings for swap and enforceNodeAllocatable.
func checkEnforcement(s *configfile.Settings, m machineInfo) error {
	if b := s.MemorySwap.SwapBehavior; b != noSwap && b != limitedSwap {
		return fmt.Errorf("memorySwap.swapBehavior: %q is not %s or %s", b, noSwap, limitedSwap)
	}
	if isTrue(s.FailSwapOn) && m.swap > 0 {
		return errors.New("failSwapOn: the machine has swap enabled")
	}
	cgroups := listReservedCgroups(s, reservation{})
	for _, key := range s.EnforceNodeAllocatable {
		switch i := slices.IndexFunc(cgroups, func(c reservedCgroup) bool { return c.key == key }); {
		case key == enforcePods, key == "none" && len(s.EnforceNodeAllocatable) == 1:
		case i < 0:
			return fmt.Errorf("enforceNodeAllocatable: %q is invalid: want pods, kube-reserved or system-reserved, or only none", key)
		case cgroups[i].path == "":
			return fmt.Errorf("enforceNodeAllocatable: %s needs its cgroup, in kubeReservedCgroup or systemReservedCgroup", key)
		}
	}
	return nil
}

// enforceReservations limits all pods together, and the services whose cgroups the settings name.
func (k *Kubelet) enforceReservations(ctx context.Context) error {
	s := &k.cfg.Settings
	if s.MemorySwap.SwapBehavior == limitedSwap && !k.cgroups.Unified() {
		k.log.WarnContext(ctx, "kubelet setting ignored", "field", "memorySwap.swapBehavior", "why", "LimitedSwap needs cgroup v2")
	}
	for _, c := range listReservedCgroups(s, k.node.reserved) {
		if !slices.Contains(s.EnforceNodeAllocatable, c.key) {
			continue
		}
		l := cgroup.Limits{MemoryBytes: c.amounts.Memory().Value(), Pids: c.amounts.Name(resourcePID, "").Value()}
		if milli := c.amounts.Cpu().MilliValue(); milli > 0 {
			l.CPUShares = spec.Shares(milli)
		}
		if err := k.cgroups.SetLimits(c.path, l); err != nil {
			return fmt.Errorf("enforce %s: %w", c.key, err)
		}
	}
	r := k.evictions
	r.sparesPods = k.allPodsMemory() > 0 && len(k.cgroups.Pods()) > 0 && !k.cgroups.HasMemoryLimit(k.allPodsCgroup(), k.node.machine.memory)
	if r.sparesPods {
		k.log.InfoContext(ctx, "existing pods get a shared memory limit once they fit into allocatable memory")
	}
	if err := r.limitAllPods(); err != nil { // cgroup v1 refuses while it cannot reclaim enough
		k.log.WarnContext(ctx, "cannot apply the limits for all pods yet", "err", err)
	}
	return nil
}

// allPodsCgroup returns the path of the cgroup that has all pods.
func (k *Kubelet) allPodsCgroup() string { return path.Join("/", k.cfg.CgroupRoot, "kubepods") }

// allPodsMemory returns the bytes that all pods together may use, 0 if that is not enforced.
func (k *Kubelet) allPodsMemory() int64 {
	if !slices.Contains(k.cfg.Settings.EnforceNodeAllocatable, enforcePods) {
		return 0
	}
	left := subtractReserved(k.node.machine.listCapacity(), sumResources(k.node.reserved.kube, k.node.reserved.system))
	return left.Memory().Value()
}

// limitAllPods sets the limits of memory and swap that all pods share, unless it has done so.
// While pods from before use more it leaves that to a later call: the kernel would kill at
// random, where evictions go by priority.
func (r *evictionManager) limitAllPods() error {
	if r.podsLimited {
		return nil
	}
	k := r.k
	if r.sparesPods = r.sparesPods && !k.fitAllPods(); r.sparesPods {
		return nil
	}
	l := cgroup.Limits{MemoryBytes: cmp.Or(k.allPodsMemory(), k.node.machine.memory), Swap: k.chooseSwap()}
	if s, ok := r.readPodsMemory(); ok && s.Available <= 0 {
		return nil
	}
	err := k.cgroups.SetLimits(k.allPodsCgroup(), l)
	r.podsLimited = err == nil
	return err
}

// fitAllPods reports whether the pods neither request nor use more memory than is allocatable.
func (k *Kubelet) fitAllPods() bool {
	if !k.workers.started.Load() {
		return false
	}
	var requested int64
	for _, w := range k.workers.listWorkers() {
		if pod, admitted := w.allocatedPod(); admitted && !hasEnded(pod) {
			requests := resource.PodRequests(pod, resource.PodResourcesOptions{})
			requested += requests.Memory().Value()
		}
	}
	used, _ := k.cgroups.ReadMemoryInUse(k.allPodsCgroup()) // what cannot be measured cannot be limited
	allocatable := k.node.nodeAllocatable()
	return max(requested, used) <= allocatable.Memory().Value()
}

// readPodsMemory measures what the pods leave of their common limit, if they have one.
func (r *evictionManager) readPodsMemory() (pressure.Sample, bool) {
	limit := r.k.allPodsMemory()
	if limit == 0 || r.sparesPods {
		return pressure.Sample{}, false
	}
	used, err := r.k.cgroups.ReadMemoryInUse(r.k.allPodsCgroup())
	return pressure.Sample{Available: max(limit-used, 0), Capacity: limit}, err == nil
}

// podSwap returns the bytes of swap that containers share.
func (k *Kubelet) podSwap() int64 {
	if k.cfg.Settings.MemorySwap.SwapBehavior != limitedSwap || !k.cgroups.Unified() {
		return 0
	}
	return k.node.machine.swap
}

// chooseSwap returns whether pods may be swapped out. Each pod's cgroup is told, too: in cgroup v1
// a parent's value holds only for the children that are made afterwards.
func (k *Kubelet) chooseSwap() cgroup.Swap {
	if k.podSwap() > 0 {
		return cgroup.AllowSwap
	}
	return cgroup.ForbidSwap
}

// listHugePages returns the sizes of huge pages that the machine has set aside any of.
func (m machineInfo) listHugePages() []corev1.ResourceName {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.hugePages)), func(name corev1.ResourceName) bool { return m.hugePages[name] == 0 })
}
