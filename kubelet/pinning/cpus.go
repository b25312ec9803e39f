package pinning

import (
	"errors"
	"fmt"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/cpuset"

	"skein.dev/skein/kubelet/topology"
)

// cpuPolicy decides which CPUs a container gets as its own.
type cpuPolicy struct {
	machine     topology.Machine
	allocatable cpuset.CPUSet // all but the reserved ones
	threads     int           // of a core; of the largest, if they differ

	wholeCores, strictReservation, alignByCache, spreadOverNodes bool // the options
}

// newCPUPolicy checks the settings for CPUs. It returns nil for the policy none.
func newCPUPolicy(cfg Config) (*cpuPolicy, error) {
	all := cfg.Machine.AllCPUs()
	switch {
	case !cfg.ReservedCPUs.IsSubsetOf(all):
		return nil, fmt.Errorf("reservedSystemCPUs: %s is not among the machine's CPUs, %s", cfg.ReservedCPUs, all)
	case cfg.CPUPolicy == "static":
	case cfg.CPUPolicy != "" && cfg.CPUPolicy != "none":
		return nil, fmt.Errorf("cpuManagerPolicy: %q is not none or static", cfg.CPUPolicy)
	case len(cfg.CPUOptions) > 0:
		return nil, errors.New("cpuManagerPolicyOptions: only cpuManagerPolicy static has options")
	default:
		return nil, nil
	}
	p := &cpuPolicy{machine: cfg.Machine}
	if err := p.setOptions(cfg.CPUOptions); err != nil {
		return nil, fmt.Errorf("cpuManagerPolicyOptions: %w", err)
	}
	for _, core := range groupCPUs(cfg.Machine.CPUs, byCore) {
		p.threads = max(p.threads, len(core))
	}
	reserved := cfg.ReservedCPUs
	if reserved.IsEmpty() {
		count := int(cfg.Reserved.Cpu().Value()) // rounded up
		if count == 0 {                          // or containers without CPUs of their own could be left with none
			return nil, errors.New("cpuManagerPolicy: static needs reservedSystemCPUs, or cpu in kubeReserved or systemReserved")
		}
		reserved = p.takePacked(all, min(count, all.Size()))
	}
	p.allocatable = all.Difference(reserved)
	return p, nil
}

// setOptions reads upstream's options that are stable or beta.
func (p *cpuPolicy) setOptions(options map[string]string) error {
	known := map[string]*bool{
		"full-pcpus-only": &p.wholeCores, "strict-cpu-reservation": &p.strictReservation,
		"prefer-align-cpus-by-uncorecache": &p.alignByCache, "distribute-cpus-across-numa": &p.spreadOverNodes,
	}
	for name, value := range options {
		if known[name] == nil {
			return fmt.Errorf("%s: unknown or alpha option", name)
		}
		var err error
		if *known[name], err = strconv.ParseBool(value); err != nil {
			return fmt.Errorf("%s: %q is not true or false", name, value)
		}
	}
	if p.alignByCache && p.spreadOverNodes {
		return errors.New("prefer-align-cpus-by-uncorecache and distribute-cpus-across-numa are mutually exclusive")
	}
	return nil
}

// countWholeCPUs returns the CPUs that are requested, or 0 if that is no whole number.
func countWholeCPUs(requests corev1.ResourceList) int64 {
	if milli := requests.Cpu().MilliValue(); milli%1000 == 0 {
		return milli / 1000
	}
	return 0
}

// listFree returns the allocatable CPUs that no container has.
func (p *cpuPolicy) listFree(pods assignments) cpuset.CPUSet {
	var taken []int
	for _, list := range pods {
		for _, a := range list {
			taken = append(taken, a.CPUs...)
		}
	}
	return p.allocatable.Difference(cpuset.New(taken...))
}

// listShared returns the CPUs of the containers that have none of their own; never none.
func (p *cpuPolicy) listShared(pods assignments) cpuset.CPUSet {
	free := p.listFree(pods)
	if p.strictReservation && !free.IsEmpty() {
		return free
	}
	return free.Union(p.machine.AllCPUs().Difference(p.allocatable))
}

// listCandidates returns the CPUs that the pod's next container can get: free ones, and those
// that its init containers leave behind.
func (p *cpuPolicy) listCandidates(pods assignments, uid types.UID) (free, reusable cpuset.CPUSet) {
	for _, a := range pods[uid] {
		if cpus := cpuset.New(a.CPUs...); a.Transient {
			reusable = reusable.Union(cpus)
		} else {
			reusable = reusable.Difference(cpus)
		}
	}
	free = p.listFree(pods)
	if p.wholeCores {
		broken := map[int]bool{}
		for _, c := range p.machine.CPUs {
			broken[c.Core] = broken[c.Core] || !free.Contains(c.ID)
		}
		free = p.machine.SelectCPUs(func(c topology.CPU) bool { return !broken[c.Core] })
	}
	return free, reusable
}

// listOnNodes returns the CPUs of these NUMA nodes.
func (p *cpuPolicy) listOnNodes(nodes topology.Mask) cpuset.CPUSet {
	return p.machine.SelectCPUs(func(c topology.CPU) bool { return nodes.Has(c.Node) })
}

// listHints returns the sets of nodes that have enough CPUs, the reusable ones among them.
func (p *cpuPolicy) listHints(pods assignments, r request) []topology.Hint {
	free, reusable := p.listCandidates(pods, r.pod)
	var nodes topology.Mask // without those that have only memory
	for _, c := range p.machine.CPUs {
		nodes |= topology.NewMask(c.Node)
	}
	return topology.ListHints(nodes, func(m topology.Mask) (ever, now bool) {
		cpus := p.listOnNodes(m)
		return cpus.Size() >= r.cpus, reusable.IsSubsetOf(cpus) && free.Intersection(cpus).Size()+reusable.Size() >= r.cpus
	})
}

// chooseCPUs returns the CPUs for a container. Reusable ones come first, so that a pod holds no
// more than the scheduler has counted for it; then those on nodes; then any.
func (p *cpuPolicy) chooseCPUs(pods assignments, r request, nodes topology.Mask) ([]int, error) {
	free, reusable := p.listCandidates(pods, r.pod)
	available := free.Size() + reusable.Size()
	refuse := func(format string, args ...any) error {
		return &topology.Refusal{Reason: "SMTAlignmentError", Message: "SMT Alignment Error: " + fmt.Sprintf(format, args...)}
	}
	switch {
	case p.wholeCores && r.cpus%p.threads != 0:
		return nil, refuse("requested %d cpus not multiple cpus per core = %d", r.cpus, p.threads)
	case p.wholeCores && r.cpus > available:
		return nil, refuse("not enough free physical CPUs: available physical CPUs = %d, requested CPUs = %d, CPUs per core = %d", available, r.cpus, p.threads)
	case r.cpus > available:
		return nil, fmt.Errorf("not enough cpus available to satisfy request: requested=%d, available=%d", r.cpus, available)
	}
	chosen := cpuset.New()
	for _, from := range []cpuset.CPUSet{reusable, free.Intersection(p.listOnNodes(nodes)), free} {
		from = from.Difference(chosen)
		chosen = chosen.Union(p.takeCPUs(from, min(r.cpus-chosen.Size(), from.Size())))
	}
	return chosen.List(), nil
}
