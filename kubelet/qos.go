package kubelet

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cgroup"
	"skein.dev/skein/kubelet/spec"
)

// The weights of cgroups that have no requests of their own.
const (
	minShares  = 2    // of pods without requests
	peerShares = 1024 // of the peer's own processes: as much as one CPU
)

// vitalFactor is how many times the weight of all pods each of [Config.VitalCgroups] has. They
// need little, but at once: a late heartbeat costs an election, a late lease a database.
const vitalFactor = 8

// favorVitalCgroups gives the peer's vital processes precedence over its pods. The guard makes their
// cgroups as it starts them, so one may be missing at the first call.
func (k *Kubelet) favorVitalCgroups() {
	allocatable := k.node.nodeAllocatable()
	limits := cgroup.Limits{CPUShares: spec.Shares(vitalFactor * max(1000, allocatable.Cpu().MilliValue())), IOWeight: vitalFactor * cgroup.DefaultIOWeight}
	for _, path := range k.cfg.VitalCgroups {
		if err := k.cgroups.SetLimits(path, limits); err != nil && !errors.Is(err, fs.ErrNotExist) {
			k.log.Warn("busy pods can slow down the peer's own processes", "err", err)
		}
	}
}

// ensureQOSCgroups makes the cgroups of the QoS classes and sets their limits.
// coming is a pod that is about to start, or nil.
func (k *Kubelet) ensureQOSCgroups(coming *corev1.Pod) error {
	burstable := int64(0)
	for _, w := range k.workers.listWorkers() {
		if coming == nil || w.uid != coming.UID {
			burstable += burstableCPU(w.currentPod())
		}
	}
	if coming != nil {
		burstable += burstableCPU(coming)
	}
	allocatable := k.node.nodeAllocatable()
	for _, c := range qosCgroups(k.cfg.CgroupRoot, allocatable.Cpu().MilliValue(), burstable, k.allPodsPIDs()) {
		if err := k.cgroups.Ensure(c.path, c.limits); err != nil {
			return err
		}
	}
	k.favorVitalCgroups()
	return nil
}

// qosCgroup is a cgroup above those of pods.
type qosCgroup struct {
	path   string
	limits cgroup.Limits
}

// qosCgroups returns the cgroups of the QoS classes below peer. kubepods weighs
// as much as the node's allocatable CPUs, burstable as much as its pods request,
// besteffort the minimum. The cgroup peer itself, which the peer's own processes
// share, gets the weight of both: otherwise one busy service of the machine
// would take half the CPUs from all pods, and from raft. allocatable and
// burstable are in milli-CPUs, pids is the maximum of processes of all pods.
func qosCgroups(peer string, allocatable, burstable, pids int64) []qosCgroup {
	peer = path.Join("/", peer)
	root := path.Join(peer, "kubepods")
	out := []qosCgroup{
		{root, cgroup.Limits{CPUShares: spec.Shares(allocatable), Pids: pids}},
		{path.Join(root, "burstable"), cgroup.Limits{CPUShares: spec.Shares(burstable)}},
		{path.Join(root, "besteffort"), cgroup.Limits{CPUShares: minShares}},
	}
	if peer != "/" {
		out = append(out, qosCgroup{peer, cgroup.Limits{CPUShares: spec.Shares(allocatable) + peerShares}})
	}
	return out
}

// makePodLimits returns the limits of the pod's cgroup, for these resources.
func (k *Kubelet) makePodLimits(pod *corev1.Pod, r *runtimeapi.LinuxContainerResources) cgroup.Limits {
	l := cgroup.Limits{
		CPUShares: r.CpuShares, CPUPeriod: r.CpuPeriod, CPUQuota: r.CpuQuota, MemoryBytes: r.MemoryLimitInBytes,
		Pids: k.podMaxPIDs(), Swap: k.chooseSwap(),
		HugePages: k.specNode().HugePageLimits(resource.PodLimits(pod, resource.PodResourcesOptions{})),
	}
	if k.hasOwnCPUs(pod.UID) {
		l.CPUQuota = 0
	}
	return l
}

// podMaxPIDs returns the maximum number of processes and threads of one pod; 0
// means no limit.
func (k *Kubelet) podMaxPIDs() int64 {
	if limit := k.cfg.Settings.PodPidsLimit; limit != nil {
		return max(*limit, 0)
	}
	return (k.node.machine.tasks - k.reservedPIDs()) / 4
}

// allPodsPIDs returns the maximum number of processes and threads of all pods together. The
// system keeps a tenth unless the settings reserve a number.
func (k *Kubelet) allPodsPIDs() int64 {
	return k.node.machine.tasks - cmp.Or(k.reservedPIDs(), k.node.machine.tasks/10)
}

func (k *Kubelet) reservedPIDs() int64 {
	reserved := k.node.reserved.sumAll()
	return reserved.Name(resourcePID, "").Value()
}

// burstableCPU returns the CPU requests of a burstable pod in milli-CPUs, and 0
// for other pods.
func burstableCPU(pod *corev1.Pod) int64 {
	if spec.QOS(pod) != corev1.PodQOSBurstable || len(pod.Spec.Containers) == 0 {
		return 0
	}
	r := resource.PodRequests(pod, resource.PodResourcesOptions{})
	return r.Cpu().MilliValue()
}

// A cgroup can be removed only once its last process has ended.
const (
	cgroupRemovalTimeout = 2 * time.Second
	cgroupRemovalPoll    = 20 * time.Millisecond
)

// removeCgroup removes the cgroup of a pod that the runtime has removed.
// Processes that are still in it are killed: a call to the runtime that was cut
// short may have left them, and nothing else would end them.
func (k *Kubelet) removeCgroup(ctx context.Context, path string) error {
	defer k.metrics.measureCgroups("destroy")()
	err := k.cgroups.Remove(path)
	for end := time.Now().Add(cgroupRemovalTimeout); errors.Is(err, syscall.EBUSY) && time.Now().Before(end); err = k.cgroups.Remove(path) {
		if killErr := k.cgroups.Kill(path); killErr != nil {
			return errors.Join(err, killErr)
		}
		t := time.NewTimer(cgroupRemovalPoll)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return err
		}
	}
	return err
}
