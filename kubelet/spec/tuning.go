package spec

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Tuning holds the node's settings that change how limits are enforced. Its zero value
// changes nothing.
type Tuning struct {
	// NoQuota lets containers exceed their CPU limits (cpuCFSQuota: false).
	NoQuota bool
	// QuotaPeriod is the time over which CPU limits hold (cpuCFSQuotaPeriod).
	QuotaPeriod time.Duration
	// SingleProcessOOMKill has the kernel kill one process of a container, not all.
	SingleProcessOOMKill bool
}

// Apply changes the limits of a container or a pod, and returns them.
func (t Tuning) Apply(r *runtimeapi.LinuxContainerResources) *runtimeapi.LinuxContainerResources {
	if period := t.QuotaPeriod.Microseconds(); period > 0 && r.CpuPeriod > 0 {
		if r.CpuQuota > 0 {
			r.CpuQuota = max(r.CpuQuota*period/r.CpuPeriod, minQuota)
		}
		r.CpuPeriod = period
	}
	if t.NoQuota {
		r.CpuQuota = 0
	}
	if t.SingleProcessOOMKill {
		delete(r.Unified, "memory.oom.group")
	}
	return r
}

// SharesSysctl reports whether the pod would set the sysctl for the whole machine,
// because it has no namespace of its own for it.
func SharesSysctl(pod *corev1.Pod, name string) bool {
	switch namespace, _, _ := sysctl.GetNamespace(name); namespace {
	case sysctl.NetNamespace, sysctl.UTSNamespace:
		return pod.Spec.HostNetwork
	case sysctl.IPCNamespace:
		return pod.Spec.HostIPC
	case sysctl.UserNamespace:
		return HostUsers(pod)
	default:
		return true
	}
}

// defaultSysctls returns those of the node's default sysctls that the pod can have.
func defaultSysctls(pod *corev1.Pod, n Node) map[string]string {
	out := map[string]string{}
	for name, value := range n.Sysctls {
		if !SharesSysctl(pod, name) {
			out[sysctl.NormalizeName(name)] = value
		}
	}
	return out
}
