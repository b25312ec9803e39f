package kinds

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// warnTemplateChange returns the warnings for a new or changed template.
func warnTemplateChange(changed bool, t *corev1.PodTemplateSpec) []string {
	if !changed {
		return nil
	}
	return warnPodSpec(&t.ObjectMeta, &t.Spec, field.NewPath("spec", "template"))
}

// podWarner collects warnings about a pod spec that is valid but probably a
// mistake.
type podWarner struct {
	path     *field.Path // of the template; nil for a pod
	warnings []string
}

func warnPodSpec(m *metav1.ObjectMeta, s *corev1.PodSpec, path *field.Path) []string {
	w := &podWarner{path: path}
	w.warnSelectors(s)
	for _, old := range []struct{ key, instead string }{
		{"scheduler.alpha.kubernetes.io/critical-pod", `non-functional in v1.16+; use the "priorityClassName" field instead`},
		{"security.alpha.kubernetes.io/sysctls", `non-functional in v1.11+; use the "sysctls" field instead`},
		{"security.alpha.kubernetes.io/unsafe-sysctls", `non-functional in v1.11+; use the "sysctls" field instead`},
	} {
		if _, ok := m.Annotations[old.key]; ok {
			w.addAt(w.path.Child("metadata", "annotations").Key(old.key), old.instead)
		}
	}
	w.warnVolumes(s.Volumes)
	w.warnPaths(s.Volumes)
	w.warnDuplicates(s)
	w.warnFractions(w.specPath("overhead"), s.Overhead)
	w.warnSeccomp(m, s)
	names := map[string]*field.Path{}
	w.eachContainer(s, func(c *corev1.Container, at *field.Path) {
		if key, ok := findAppArmorAnnotation(m, s, c); ok && path != nil { // a pod is warned when they are copied
			w.addAt(path.Child("metadata", "annotations").Key(key), appArmorWarning)
		}
		w.warnFractions(at.Child("resources", "limits"), c.Resources.Limits)
		w.warnFractions(at.Child("resources", "requests"), c.Resources.Requests)
		w.warnEnv(at.Child("env"), c.Env)
	})
	w.warnPorts(s)
	w.eachContainer(s, func(c *corev1.Container, at *field.Path) {
		for i, port := range c.Ports {
			here := at.Child("ports").Index(i)
			if first := names[port.Name]; port.Name != "" && first != nil {
				w.addAt(here, fmt.Sprintf("duplicate port name %q with %s, services and probes that select ports by name will use %s", port.Name, first, first))
			} else if port.Name != "" {
				names[port.Name] = here
			}
		}
	})
	if n := s.TerminationGracePeriodSeconds; n != nil && *n < 0 {
		w.addAt(w.specPath("terminationGracePeriodSeconds"), "must be >= 0; negative values are invalid and will be treated as 1")
	}
	w.warnAffinity(s.Affinity)
	if s.DNSConfig != nil {
		for i, ip := range s.DNSConfig.Nameservers {
			w.warnings = append(w.warnings, validation.GetWarningsForIP(w.specPath("dnsConfig", "nameservers").Index(i), ip)...)
		}
	}
	for i, a := range s.HostAliases {
		w.warnings = append(w.warnings, validation.GetWarningsForIP(w.specPath("hostAliases").Index(i).Child("ip"), a.IP)...)
	}
	return w.warnings
}

func (w *podWarner) addAt(path *field.Path, text string) {
	w.warnings = append(w.warnings, fmt.Sprintf("%s: %s", path, text))
}

func (w *podWarner) specPath(name string, more ...string) *field.Path {
	return w.path.Child("spec", append([]string{name}, more...)...)
}

func (w *podWarner) eachContainer(s *corev1.PodSpec, visit func(*corev1.Container, *field.Path)) {
	for i := range s.InitContainers {
		visit(&s.InitContainers[i], w.specPath("initContainers").Index(i))
	}
	for i := range s.Containers {
		visit(&s.Containers[i], w.specPath("containers").Index(i))
	}
}

func (w *podWarner) warnVolumes(list []corev1.Volume) {
	for i := range list {
		at, v := w.specPath("volumes").Index(i), &list[i]
		gone := func(set bool, name, text string) {
			if set {
				w.addAt(at.Child(name), text)
			}
		}
		gone(v.PhotonPersistentDisk != nil, "photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+")
		gone(v.GitRepo != nil, "gitRepo", "deprecated in v1.11, and disabled by default in v1.33+")
		gone(v.ScaleIO != nil, "scaleIO", "deprecated in v1.16, non-functional in v1.22+")
		gone(v.Flocker != nil, "flocker", "deprecated in v1.22, non-functional in v1.25+")
		gone(v.StorageOS != nil, "storageOS", "deprecated in v1.22, non-functional in v1.25+")
		gone(v.Quobyte != nil, "quobyte", "deprecated in v1.22, non-functional in v1.25+")
		gone(v.Glusterfs != nil, "glusterfs", "deprecated in v1.25, non-functional in v1.26+")
		gone(v.CephFS != nil, "cephfs", "deprecated in v1.28, non-functional in v1.31+")
		gone(v.RBD != nil, "rbd", "deprecated in v1.28, non-functional in v1.31+")
	}
}

func (w *podWarner) warnDuplicates(s *corev1.PodSpec) {
	ips, secrets := map[string]bool{}, map[string]bool{}
	for i, a := range s.HostAliases {
		if ips[a.IP] {
			w.addAt(w.specPath("hostAliases").Index(i).Child("ip"), fmt.Sprintf("duplicate ip %q", a.IP))
		}
		ips[a.IP] = true
	}
	for i, ref := range s.ImagePullSecrets {
		at := w.specPath("imagePullSecrets").Index(i).Child("name")
		if secrets[ref.Name] {
			w.addAt(at, fmt.Sprintf("duplicate name %q", ref.Name))
		}
		secrets[ref.Name] = true
	}
	for i, ref := range s.ImagePullSecrets {
		if ref.Name == "" {
			w.addAt(w.specPath("imagePullSecrets").Index(i).Child("name"), `invalid empty name ""`)
		}
	}
}

// warnFractions warns of fractions of a byte.
func (w *podWarner) warnFractions(path *field.Path, list corev1.ResourceList) {
	for _, name := range []corev1.ResourceName{corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
		if q, ok := list[name]; ok && q.MilliValue()%1000 != 0 {
			w.addAt(path.Key(string(name)), fmt.Sprintf("fractional byte value %q is invalid, must be an integer", q.String()))
		}
	}
}

func (w *podWarner) warnSeccomp(m *metav1.ObjectMeta, s *corev1.PodSpec) {
	const instead = `non-functional in v1.27+; use the "seccompProfile" field instead`
	old := func(set bool, key string) {
		if _, ok := m.Annotations[key]; ok && !set {
			w.addAt(w.path.Child("metadata", "annotations").Key(key), instead)
		}
	}
	old(s.SecurityContext != nil && s.SecurityContext.SeccompProfile != nil, corev1.SeccompPodAnnotationKey)
	w.eachContainer(s, func(c *corev1.Container, _ *field.Path) {
		old(c.SecurityContext != nil && c.SecurityContext.SeccompProfile != nil, corev1.SeccompContainerAnnotationKeyPrefix+c.Name)
	})
}
