package validation

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// checkPodAnnotations validates the annotations with a meaning on pods and
// templates, except the deletion cost.
func checkPodAnnotations(p *problems, path *field.Path, annotations map[string]string, s *corev1.PodSpec) {
	if value, ok := annotations[corev1.MirrorPodAnnotationKey]; ok && s.NodeName == "" {
		p.addInvalid(path.Key(corev1.MirrorPodAnnotationKey), value, "must set spec.nodeName if mirror pod annotation is set")
	}
	if value := annotations[corev1.TolerationsAnnotationKey]; value != "" {
		var list []corev1.Toleration
		if err := json.Unmarshal([]byte(value), &list); err != nil {
			p.addInvalid(path, corev1.TolerationsAnnotationKey, err.Error())
		}
		(&podCheck{problems: p, spec: s}).checkTolerations(path.Child(corev1.TolerationsAnnotationKey), list)
	}
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		value := annotations[key]
		if key == corev1.SeccompPodAnnotationKey || strings.HasPrefix(key, corev1.SeccompContainerAnnotationKeyPrefix) {
			checkSeccompAnnotation(p, path.Child(key), value)
		}
		if name, ok := strings.CutPrefix(key, corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix); ok {
			if !hasContainer(s, name) {
				p.addInvalid(path.Key(key), name, "container not found")
			}
			known := value == "" || value == corev1.DeprecatedAppArmorBetaProfileRuntimeDefault ||
				value == corev1.DeprecatedAppArmorBetaProfileNameUnconfined ||
				strings.HasPrefix(value, corev1.DeprecatedAppArmorBetaProfileNamePrefix)
			if !known {
				p.addInvalid(path.Key(key), value, "invalid AppArmor profile name: "+strconv.Quote(value))
			}
		}
	}
}

func hasContainer(s *corev1.PodSpec, name string) (found bool) {
	eachContainer(s, field.NewPath("spec"), func(c *corev1.Container, _ *field.Path) { found = found || c.Name == name })
	return found
}

func checkSeccompAnnotation(p *problems, path *field.Path, value string) {
	switch local, ok := strings.CutPrefix(value, corev1.SeccompLocalhostProfileNamePrefix); {
	case ok:
		p.checkRelativePath(path, local)
	case value == corev1.SeccompProfileRuntimeDefault, value == corev1.DeprecatedSeccompProfileDockerDefault,
		value == corev1.SeccompProfileNameUnconfined:
	default:
		p.addInvalid(path, value, "must be a valid seccomp profile")
	}
}

// validDeletionCost reports whether the annotation for the deletion cost is a
// number.
func validDeletionCost(annotations map[string]string) bool {
	value, ok := annotations[corev1.PodDeletionCost]
	if !ok {
		return true
	}
	// Upstream refuses a plus and a leading zero, but not a zero after a minus.
	_, err := strconv.ParseInt(value, 10, 32)
	return err == nil && value[0] != '+' && (value[0] != '0' || value == "0")
}

func checkDeletionCost(p *problems, path *field.Path, annotations map[string]string) {
	if !validDeletionCost(annotations) {
		p.addInvalid(path.Key(corev1.PodDeletionCost), annotations[corev1.PodDeletionCost], "must be a 32bit integer")
	}
}

// checkAnnotationChanges refuses changes of immutable annotations.
func checkAnnotationChanges(p *problems, pod, old *corev1.Pod) {
	path := field.NewPath("metadata", "annotations")
	armor := func(key string) bool {
		return strings.HasPrefix(key, corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix)
	}
	for _, key := range slices.Sorted(maps.Keys(old.Annotations)) {
		if value, ok := pod.Annotations[key]; ok && value == old.Annotations[key] {
			continue
		}
		p.forbidIf(path.Key(key), armor(key), "may not remove or update AppArmor annotations")
		p.forbidIf(path.Key(key), key == corev1.MirrorPodAnnotationKey, "may not remove or update mirror pod annotation")
	}
	for _, key := range slices.Sorted(maps.Keys(pod.Annotations)) {
		if _, ok := old.Annotations[key]; ok {
			continue
		}
		p.forbidIf(path.Key(key), armor(key), "may not add AppArmor annotations")
		p.forbidIf(path.Key(key), key == corev1.MirrorPodAnnotationKey, "may not add mirror pod annotation")
	}
	checkPodAnnotations(p, path, pod.Annotations, &pod.Spec)
	if validDeletionCost(old.Annotations) {
		checkDeletionCost(p, path, pod.Annotations)
	}
}

// checkSeccompAnnotations demands that annotations and fields agree where both
// are set.
func checkSeccompAnnotations(p *problems, path *field.Path, m *metav1.ObjectMeta, s *corev1.PodSpec) {
	if sc := s.SecurityContext; sc != nil && sc.SeccompProfile != nil {
		if value, ok := m.Annotations[corev1.SeccompPodAnnotationKey]; ok {
			checkSeccompAgrees(p, path.Child("securityContext", "seccompProfile"), value, sc.SeccompProfile)
		}
	}
	eachContainer(s, path, func(c *corev1.Container, at *field.Path) {
		if c.SecurityContext == nil || c.SecurityContext.SeccompProfile == nil {
			return
		}
		if value, ok := m.Annotations[corev1.SeccompContainerAnnotationKeyPrefix+c.Name]; ok {
			checkSeccompAgrees(p, at.Child("securityContext", "seccompProfile"), value, c.SecurityContext.SeccompProfile)
		}
	})
}

func checkSeccompAgrees(p *problems, path *field.Path, value string, s *corev1.SeccompProfile) {
	agrees := true
	switch s.Type {
	case corev1.SeccompProfileTypeUnconfined:
		agrees = value == corev1.SeccompProfileNameUnconfined
	case corev1.SeccompProfileTypeRuntimeDefault:
		agrees = value == corev1.SeccompProfileRuntimeDefault || value == corev1.DeprecatedSeccompProfileDockerDefault
	case corev1.SeccompProfileTypeLocalhost:
		checkProfileAgrees(p, path, "seccomp", value, corev1.SeccompLocalhostProfileNamePrefix, s.LocalhostProfile)
	default:
	}
	p.forbidIf(path.Child("type"), !agrees, "seccomp type in annotation and field must match")
}

func checkProfileAgrees(p *problems, path *field.Path, what, value, prefix string, profile *string) {
	name, ok := strings.CutPrefix(value, prefix)
	if !ok {
		p.addForbidden(path.Child("type"), what+" type in annotation and field must match")
	} else if profile == nil || *profile != name {
		p.addForbidden(path.Child("localhostProfile"), what+" profile in annotation and field must match")
	}
}

// checkAppArmorAnnotations is checkSeccompAnnotations for AppArmor, where
// containers inherit the pod's profile.
func checkAppArmorAnnotations(p *problems, path *field.Path, m *metav1.ObjectMeta, s *corev1.PodSpec) {
	if s.OS != nil && s.OS.Name == corev1.Windows {
		return
	}
	eachContainer(s, path, func(c *corev1.Container, at *field.Path) {
		var profile *corev1.AppArmorProfile
		if s.SecurityContext != nil {
			profile = s.SecurityContext.AppArmorProfile
		}
		if c.SecurityContext != nil && c.SecurityContext.AppArmorProfile != nil {
			profile = c.SecurityContext.AppArmorProfile
		}
		value, ok := m.Annotations[corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix+c.Name]
		if profile == nil || !ok {
			return
		}
		at = at.Child("securityContext", "appArmorProfile")
		agrees := true
		switch profile.Type {
		case corev1.AppArmorProfileTypeUnconfined:
			agrees = value == corev1.DeprecatedAppArmorBetaProfileNameUnconfined
		case corev1.AppArmorProfileTypeRuntimeDefault:
			agrees = value == corev1.DeprecatedAppArmorBetaProfileRuntimeDefault
		case corev1.AppArmorProfileTypeLocalhost:
			checkProfileAgrees(p, at, "apparmor", value, corev1.DeprecatedAppArmorBetaProfileNamePrefix, profile.LocalhostProfile)
		default:
		}
		p.forbidIf(at.Child("type"), !agrees, "apparmor type in annotation and field must match")
	})
}
