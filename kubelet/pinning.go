package kubelet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/utils/cpuset"

	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/pinning"
	"skein.dev/skein/kubelet/topology"
)

// CheckResources returns why a kubelet with its files in rootDir could not divide this machine
// as the settings say, or nil. It changes nothing.
func CheckResources(s configfile.Settings, rootDir string) error {
	k := &Kubelet{cfg: Config{Settings: *s.DeepCopy(), RootDir: rootDir}}
	configfile.SetDefaults(&k.cfg.Settings)
	k.node = newNodeSyncer(&k.cfg, nil)
	var err error
	if k.evictions, err = newEvictionManager(k); err != nil {
		return err
	}
	return k.divideMachine()
}

// divideMachine sets up what is reserved, and who hands out the rest: the pool of CPUs and
// memory, after the other providers.
func (k *Kubelet) divideMachine(providers ...topology.Provider) error {
	cfg := &k.cfg.Settings
	var machine topology.Machine
	err := checkEnforcement(cfg, k.node.machine)
	if err != nil {
		return err
	}
	if needsTopology(cfg) {
		if machine, err = topology.ReadMachine(os.DirFS("/sys"), k.node.machine.memory); err != nil {
			return err
		}
		k.node.machine.cpus = int64(len(machine.CPUs)) // this process may be kept to the reserved ones
	}
	if k.node.reserved, err = newReservation(cfg, k.evictions.thresholds, k.node.machine); err != nil {
		return err
	}
	reservedMemory := map[int]corev1.ResourceList{}
	for _, r := range cfg.ReservedMemory {
		reservedMemory[int(r.NumaNode)] = sumResources(reservedMemory[int(r.NumaNode)], r.Limits)
	}
	k.sharedCPUsChanged = make(chan struct{}, 1)
	if k.pinned, err = pinning.New(pinning.Config{
		Machine: machine, File: filepath.Join(k.cfg.RootDir, "pinning.json"), Changed: k.requestSharedCPUsUpdate,
		CPUPolicy: cfg.CPUManagerPolicy, CPUOptions: cfg.CPUManagerPolicyOptions, MemoryPolicy: cfg.MemoryManagerPolicy,
		Reserved: k.node.reserved.sumAll(), ReservedCPUs: k.node.reserved.cpus, ReservedMemory: reservedMemory,
	}); err != nil {
		return err
	}
	k.aligner, err = topology.NewAligner(topology.Config{
		Policy: topology.Policy(cfg.TopologyManagerPolicy), Scope: cfg.TopologyManagerScope, Options: cfg.TopologyManagerPolicyOptions, Machine: machine,
	}, append(providers, k.pinned)...)
	return err
}

// needsTopology reports whether a setting is about single CPUs or NUMA nodes.
func needsTopology(c *configfile.Settings) bool {
	return c.CPUManagerPolicy == "static" || c.MemoryManagerPolicy == "Static" || c.ReservedSystemCPUs != "" ||
		c.TopologyManagerPolicy != string(topology.None)
}

// pinContainer sets the CPUs and NUMA nodes of a container in its resources.
func (k *Kubelet) pinContainer(uid types.UID, name string, r *runtimeapi.LinuxContainerResources) {
	a := k.pinned.FindAssignment(uid, name)
	r.CpusetCpus, r.CpusetMems = k.pinned.SharedCPUs().String(), cpuset.New(a.Nodes.List()...).String()
	if len(a.CPUs) > 0 {
		r.CpusetCpus, r.CpuQuota = cpuset.New(a.CPUs...).String(), -1 // they are its limit; a quota would only stall it
	}
}

// hasOwnCPUs reports whether a container of the pod has CPUs of its own.
func (k *Kubelet) hasOwnCPUs(uid types.UID) bool {
	for _, a := range k.pinned.ListAssignments(uid) {
		if len(a.CPUs) > 0 {
			return true
		}
	}
	return false
}

// releaseOrphanedPins frees the CPUs and memory of pods that went while no kubelet ran.
func (k *Kubelet) releaseOrphanedPins() {
	for _, uid := range k.pinned.ListPods() {
		if k.cfg.Kit.ReplicaVerified() && !k.workers.hasWorker(uid) {
			k.pinned.Release(uid)
		}
	}
}

// requestSharedCPUsUpdate makes followSharedCPUs look at all containers soon. It never blocks.
func (k *Kubelet) requestSharedCPUsUpdate() {
	select {
	case k.sharedCPUsChanged <- struct{}{}:
	default:
	}
}

// sharedCPUsRetry is the wait after a container could not be moved.
const sharedCPUsRetry = 5 * time.Second

// followSharedCPUs keeps the containers that have no CPUs of their own on those that no other
// has, until ctx ends. Without the static policy it returns at once.
func (k *Kubelet) followSharedCPUs(ctx context.Context) {
	if k.pinned.SharedCPUs().IsEmpty() {
		return
	}
	var applied map[string]string
	for {
		var retry <-chan time.Time
		var err error
		if applied, err = k.moveToSharedCPUs(ctx, applied); err != nil && ctx.Err() == nil {
			k.log.WarnContext(ctx, "cannot move containers to the shared CPUs", "err", err)
			retry = time.After(sharedCPUsRetry)
		}
		select {
		case <-ctx.Done():
			return
		case <-k.sharedCPUsChanged:
		case <-retry:
		}
	}
}

// moveToSharedCPUs updates the running containers that have no CPUs of their own. It takes and
// returns the CPUs that each is known to have, by its id.
func (k *Kubelet) moveToSharedCPUs(ctx context.Context, before map[string]string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	running, err := k.runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{
		State:         &runtimeapi.ContainerStateValue{State: runtimeapi.ContainerState_CONTAINER_RUNNING},
		LabelSelector: map[string]string{cri.LabelNode: k.cfg.NodeName},
	}})
	if err != nil {
		return before, fmt.Errorf("list containers: %w", err)
	}
	shared, after := k.pinned.SharedCPUs().String(), map[string]string{}
	var errs []error
	for _, c := range running.Containers {
		if a := k.pinned.FindAssignment(types.UID(c.Labels[cri.LabelPodUID]), c.Labels[cri.LabelContainerName]); len(a.CPUs) > 0 {
			continue
		}
		if before[c.Id] != shared {
			_, err := k.runtime.UpdateContainerResources(ctx, &runtimeapi.UpdateContainerResourcesRequest{
				ContainerId: c.Id, Linux: &runtimeapi.LinuxContainerResources{CpusetCpus: shared},
			})
			if err != nil && !cri.IsNotFound(err) {
				errs = append(errs, fmt.Errorf("update container %s: %w", c.Id, err))
				continue
			}
		}
		after[c.Id] = shared
	}
	return after, errors.Join(errs...)
}
