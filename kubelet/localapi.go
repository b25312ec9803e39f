package kubelet

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	podresources "k8s.io/kubelet/pkg/apis/podresources/v1"

	"skein.dev/skein/kubelet/deviceplugin"
	"skein.dev/skein/kubelet/topology"
)

// listLocalPods returns the pods that the API has for this node, in the order of their UIDs, each
// with the status that the kubelet has computed last.
func (k *Kubelet) listLocalPods() []*corev1.Pod {
	var out []*corev1.Pod
	for _, w := range k.workers.listWorkers() {
		if w.isGone() {
			continue
		}
		pod := *w.currentPod()
		if st := k.status.Latest(pod.UID); st != nil {
			pod.Status = *st
		}
		out = append(out, &pod)
	}
	slices.SortFunc(out, func(a, b *corev1.Pod) int { return cmp.Compare(a.UID, b.UID) })
	return out
}

// assignments implements localapi.Assignments.
type assignments struct{ k *Kubelet }

// DescribeContainer returns a container's devices, and the CPUs and memory that are its own.
func (a assignments) DescribeContainer(pod *corev1.Pod, c *corev1.Container) *podresources.ContainerResources {
	pinned := a.k.pinned.FindAssignment(pod.UID, c.Name)
	out := &podresources.ContainerResources{Name: c.Name, CpuIds: describeCPUs(pinned.CPUs), Memory: describeMemory(pinned.Memory, pinned.Nodes)}
	for _, g := range a.k.devices.plugins.ListGrants(pod.UID, c.Name) {
		out.Devices = append(out.Devices, describeDevices(g.Resource, g.Devices)...)
	}
	for _, u := range a.k.devices.claims.ListUses(pod, c) {
		claim := &podresources.DynamicResource{ClaimName: u.Claim, ClaimNamespace: pod.Namespace}
		for _, d := range u.Devices {
			r := &podresources.ClaimResource{DriverName: d.Driver, PoolName: d.Pool, DeviceName: d.Name, ShareId: d.ShareID}
			for _, name := range d.CDI {
				r.CdiDevices = append(r.CdiDevices, &podresources.CDIDevice{Name: name})
			}
			claim.ClaimResources = append(claim.ClaimResources, r)
		}
		out.DynamicResources = append(out.DynamicResources, claim)
	}
	return out
}

// DescribeAllocatable returns the healthy devices of plugins, and the CPUs and memory that
// containers can get as their own.
func (a assignments) DescribeAllocatable() *podresources.AllocatableResourcesResponse {
	out := &podresources.AllocatableResourcesResponse{CpuIds: describeCPUs(a.k.pinned.AllocatableCPUs().List())}
	devices, memory := a.k.devices.plugins.ListHealthy(), a.k.pinned.AllocatableMemory()
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		out.Devices = append(out.Devices, describeDevices(name, devices[name])...)
	}
	for _, node := range slices.Sorted(maps.Keys(memory)) {
		out.Memory = append(out.Memory, describeMemory(memory[node], topology.NewMask(node))...)
	}
	return out
}

// describeDevices returns an entry for each device, as upstream does: each has its own NUMA nodes.
func describeDevices(name corev1.ResourceName, devices []deviceplugin.Device) []*podresources.ContainerDevices {
	var out []*podresources.ContainerDevices
	for _, d := range devices {
		out = append(out, &podresources.ContainerDevices{ResourceName: string(name), DeviceIds: []string{d.ID}, Topology: describeNodes(d.Nodes)})
	}
	return out
}

func describeCPUs(cpus []int) []int64 {
	var out []int64
	for _, id := range cpus {
		out = append(out, int64(id))
	}
	return out
}

func describeMemory(bytes map[corev1.ResourceName]int64, nodes topology.Mask) []*podresources.ContainerMemory {
	var out []*podresources.ContainerMemory
	for _, name := range slices.Sorted(maps.Keys(bytes)) {
		out = append(out, &podresources.ContainerMemory{MemoryType: string(name), Size: uint64(bytes[name]), Topology: describeNodes(nodes)})
	}
	return out
}

// describeNodes returns nil for no nodes.
func describeNodes(nodes topology.Mask) *podresources.TopologyInfo {
	if nodes == 0 {
		return nil
	}
	out := &podresources.TopologyInfo{}
	for _, id := range nodes.List() {
		out.Nodes = append(out.Nodes, &podresources.NUMANode{ID: int64(id)})
	}
	return out
}
