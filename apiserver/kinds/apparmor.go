package kinds

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"skein.dev/skein/apiserver/validation"
)

// copyAppArmorAnnotations copies the AppArmor profiles of a new pod's annotations, which
// old manifests use, to the fields that the kubelet reads, and returns a
// warning for each (KEP-24). A field that is set stays; validation compares it
// with the annotation.
func copyAppArmorAnnotations(p *corev1.Pod) (warnings []string) {
	if p.Spec.OS != nil && p.Spec.OS.Name == corev1.Windows {
		return nil
	}
	for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i := range list {
			c := &list[i]
			key, ok := findAppArmorAnnotation(&p.ObjectMeta, &p.Spec, c)
			if !ok {
				continue
			}
			if profile := parseAppArmor(p.Annotations[key]); profile != nil {
				if c.SecurityContext == nil {
					c.SecurityContext = &corev1.SecurityContext{}
				}
				c.SecurityContext.AppArmorProfile = profile
			}
			warnings = append(warnings, field.NewPath("metadata", "annotations").Key(key).String()+": "+appArmorWarning)
		}
	}
	return warnings
}

const appArmorWarning = `deprecated since v1.30; use the "appArmorProfile" field instead`

// findAppArmorAnnotation returns the key of a container's annotation, and whether that says
// something that the fields do not.
func findAppArmorAnnotation(m *metav1.ObjectMeta, s *corev1.PodSpec, c *corev1.Container) (key string, ok bool) {
	key = corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix + c.Name
	value, ok := m.Annotations[key]
	if !ok || c.SecurityContext != nil && c.SecurityContext.AppArmorProfile != nil {
		return key, false
	}
	profile := parseAppArmor(value)
	return key, profile == nil || s.SecurityContext == nil || !equality.Semantic.DeepEqual(profile, s.SecurityContext.AppArmorProfile)
}

// parseAppArmor parses the value of an annotation, nil if it is invalid.
func parseAppArmor(value string) *corev1.AppArmorProfile {
	switch name, local := strings.CutPrefix(value, corev1.DeprecatedAppArmorBetaProfileNamePrefix); {
	case local:
		profile := &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeLocalhost, LocalhostProfile: &name}
		if len(validation.AppArmorProfile(profile)) == 0 {
			return profile
		}
	case value == corev1.DeprecatedAppArmorBetaProfileRuntimeDefault:
		return &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeRuntimeDefault}
	case value == corev1.DeprecatedAppArmorBetaProfileNameUnconfined:
		return &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined}
	}
	return nil
}
