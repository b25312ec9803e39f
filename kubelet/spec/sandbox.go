package spec

import (
	"maps"
	"path/filepath"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
)

// Node holds the properties of the node that the configuration of pods depends
// on.
type Node struct {
	Name        string
	Resolver    Resolver
	CgroupRoot  string
	Unified     bool  // cgroup v2
	Memory      int64 // capacity in bytes
	LogDir      string
	SeccompRoot string
	// SeccompDefault gives containers without a seccomp profile the runtime's
	// default one.
	SeccompDefault bool
	// Sysctls are set in all pods that can have them, unless a pod has its own value.
	Sysctls map[string]string
	Tuning  Tuning
	// HugePages are the sizes that the machine has set aside any of, like hugepages-2Mi.
	HugePages []corev1.ResourceName
	// Swap is the bytes of swap that containers share; 0 if they get none.
	Swap int64
	// FirstID is the machine's id of the pod's root user if the pod has a user
	// namespace, otherwise 0.
	FirstID uint32
}

// PodLogDir returns the directory of the pod's container logs.
func (n Node) PodLogDir(pod *corev1.Pod) string {
	return filepath.Join(n.LogDir, pod.Namespace+"_"+pod.Name+"_"+string(pod.UID))
}

// Sandbox returns the configuration of the pod's sandbox. It has no port
// mappings: the proxy forwards host ports, whatever CNI plugin there is, and
// keeps the mesh's own ports free.
func Sandbox(pod *corev1.Pod, n Node, attempt int) *runtimeapi.PodSandboxConfig {
	cfg := &runtimeapi.PodSandboxConfig{
		Metadata: &runtimeapi.PodSandboxMetadata{
			Name: pod.Name, Namespace: pod.Namespace, Uid: string(pod.UID), Attempt: uint32(attempt),
		},
		Labels:       podLabels(pod, n.Name),
		Annotations:  map[string]string{},
		LogDirectory: n.PodLogDir(pod),
		DnsConfig:    DNS(pod, n.Resolver),
		Linux:        linuxSandbox(pod, n),
	}
	maps.Copy(cfg.Annotations, pod.Annotations)
	cfg.Annotations[cri.AnnotationGrace] = graceSeconds(pod)
	if !pod.Spec.HostNetwork {
		var fqdn string
		cfg.Hostname, fqdn = Hostname(pod, n.Resolver.Domain)
		if s := pod.Spec.SetHostnameAsFQDN; s != nil && *s && fqdn != "" {
			cfg.Hostname = fqdn
		}
	}
	return cfg
}

// graceSeconds returns the pod's termination grace period as an annotation has
// it.
func graceSeconds(pod *corev1.Pod) string {
	if g := pod.Spec.TerminationGracePeriodSeconds; g != nil {
		return strconv.FormatInt(*g, 10)
	}
	return "30"
}

// podLabels returns the labels of the pod's sandbox and containers in the
// runtime.
func podLabels(pod *corev1.Pod, node string) map[string]string {
	l := map[string]string{}
	maps.Copy(l, pod.Labels)
	l[cri.LabelPodName], l[cri.LabelPodNamespace], l[cri.LabelPodUID] = pod.Name, pod.Namespace, string(pod.UID)
	l[cri.LabelNode] = node
	return l
}

// linuxSandbox returns the sandbox's cgroup, sysctls and security context.
func linuxSandbox(pod *corev1.Pod, n Node) *runtimeapi.LinuxPodSandboxConfig {
	sc := &runtimeapi.LinuxSandboxSecurityContext{
		NamespaceOptions: namespaceOptions(pod, n),
		Seccomp:          &runtimeapi.SecurityProfile{ProfileType: runtimeapi.SecurityProfile_RuntimeDefault},
		Privileged:       hasPrivileged(pod),
	}
	out := &runtimeapi.LinuxPodSandboxConfig{
		CgroupParent: CgroupParent(n.CgroupRoot, pod), SecurityContext: sc,
		Sysctls: defaultSysctls(pod, n), Resources: n.Tuning.Apply(PodResources(pod)),
	}
	// A pod without a profile must also start if the runtime was built without
	// seccomp, so the sandbox gets none either.
	sc.Seccomp = seccompProfile(n)
	p := pod.Spec.SecurityContext
	if p == nil {
		return out
	}
	sc.Seccomp = seccompProfile(n, p.SeccompProfile)
	sc.Apparmor = apparmorProfile(p.AppArmorProfile)
	sc.SelinuxOptions = selinuxOptions(p.SELinuxOptions)
	sc.RunAsUser, sc.RunAsGroup = int64Value(p.RunAsUser), int64Value(p.RunAsGroup)
	if sc.RunAsUser == nil {
		sc.RunAsGroup = nil // the runtime refuses a group without a user
	}
	sc.SupplementalGroups = supplementalGroups(p)
	for _, s := range p.Sysctls {
		out.Sysctls[sysctl.NormalizeName(s.Name)] = s.Value
	}
	return out
}

// hasPrivileged reports whether the pod has a privileged container: the runtime
// requires a privileged sandbox for it.
func hasPrivileged(pod *corev1.Pod) bool {
	for c := range Containers(pod) {
		if s := c.SecurityContext; s != nil && s.Privileged != nil && *s.Privileged {
			return true
		}
	}
	return false
}
