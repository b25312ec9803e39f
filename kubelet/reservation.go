package kubelet

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/cpuset"

	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/pressure"
	"skein.dev/skein/kubelet/spec"
)

// resourcePID is the name of processes and threads in a reservation.
const resourcePID corev1.ResourceName = "pid"

// reservation is what pods do not get of the machine.
type reservation struct {
	kube, system corev1.ResourceList
	cpus         cpuset.CPUSet // empty unless the configuration names them
	// eviction is what the hard thresholds keep free. Pods cannot request it, but they can use
	// it: that is when they are evicted.
	eviction corev1.ResourceList
}

// newReservation checks the reservations of the configuration against the machine. Unlike
// upstream it reserves some memory if none is named: the mesh's store is on this machine, too.
func newReservation(cfg *configfile.Settings, thresholds []pressure.Threshold, m machineInfo) (reservation, error) {
	r := reservation{eviction: corev1.ResourceList{}}
	var kubeErr, systemErr error
	r.kube, kubeErr = parseReserved("kubeReserved", cfg.KubeReserved)
	r.system, systemErr = parseReserved("systemReserved", cfg.SystemReserved)
	err := cmp.Or(kubeErr, systemErr)
	if err != nil {
		return r, err
	}
	if r.cpus, err = cpuset.Parse(cfg.ReservedSystemCPUs); err != nil {
		return r, fmt.Errorf("reservedSystemCPUs: %q is not a list like 0-1,4", cfg.ReservedSystemCPUs)
	}
	if !r.cpus.IsEmpty() {
		delete(r.kube, corev1.ResourceCPU)
		r.system[corev1.ResourceCPU] = *resource.NewQuantity(int64(r.cpus.Size()), resource.DecimalSI)
	}
	named := sumResources(r.kube, r.system)
	if _, ok := named[corev1.ResourceMemory]; !ok && len(cfg.ReservedMemory) == 0 {
		r.kube[corev1.ResourceMemory] = newBytes(defaultReservedMemory(m.memory))
	}
	capacity := m.listCapacity()
	if m.tasks > 0 {
		capacity[resourcePID] = *resource.NewQuantity(m.tasks, resource.DecimalSI)
	}
	for name, q := range named {
		if has := capacity[name]; !q.IsZero() && q.Cmp(has) >= 0 {
			return r, fmt.Errorf("kubeReserved and systemReserved: %s of %s leaves pods nothing of the machine's %s", &q, name, &has)
		}
	}
	for _, t := range thresholds {
		if name := t.Signal.Resource(); !t.Soft && (t.Signal == pressure.Memory || t.Signal == pressure.NodeDisk) {
			r.eviction[name] = newBytes(t.MinAvailable(pressure.Sample{Capacity: capacity.Name(name, "").Value()}))
		}
	}
	return r, nil
}

// defaultReservedMemory returns the bytes that are kept for the daemon, the runtime and the
// system on a machine with that much memory: 256 MiB and a 32nd, in whole MiB.
func defaultReservedMemory(memory int64) int64 {
	return min(256<<20+memory/32, memory/4, 2<<30) >> 20 << 20
}

// parseReserved reads the amounts of the setting with that name.
func parseReserved(setting string, amounts map[string]string) (corev1.ResourceList, error) {
	known := []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage, resourcePID}
	out := corev1.ResourceList{}
	for name, amount := range amounts {
		if !slices.Contains(known, corev1.ResourceName(name)) {
			return nil, fmt.Errorf("%s: %q is not cpu, memory, ephemeral-storage or pid", setting, name)
		}
		q, err := resource.ParseQuantity(amount)
		if err != nil || q.Sign() < 0 {
			return nil, fmt.Errorf("%s: %s: %q is not a quantity", setting, name, amount)
		}
		out[corev1.ResourceName(name)] = q
	}
	return out, nil
}

// sumAll returns all that pods cannot request.
func (r reservation) sumAll() corev1.ResourceList { return sumResources(r.kube, r.system, r.eviction) }

// sumResources returns a new list with the sum of each resource.
func sumResources(lists ...corev1.ResourceList) corev1.ResourceList {
	out := corev1.ResourceList{}
	for _, list := range lists {
		for name, q := range list {
			sum := out[name]
			sum.Add(q)
			out[name] = sum
		}
	}
	return out
}

// subtractReserved returns what remains of the capacity, at least nothing. Huge pages are memory
// that can be used as nothing else.
func subtractReserved(capacity, reserved corev1.ResourceList) corev1.ResourceList {
	for name, q := range capacity {
		if spec.IsHugePages(name) {
			reserved = sumResources(reserved, corev1.ResourceList{corev1.ResourceMemory: q})
		}
	}
	out := maps.Clone(capacity)
	for name, q := range capacity {
		q = q.DeepCopy()
		if q.Sub(reserved[name]); q.Sign() < 0 {
			q.Set(0)
		}
		out[name] = q
	}
	return out
}

func newBytes(n int64) resource.Quantity { return *resource.NewQuantity(n, resource.BinarySI) }
