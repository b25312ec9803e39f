package addresspool

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// MetalLBPrefixes returns those of MetalLB's annotations, the one that it has deprecated last.
func MetalLBPrefixes() []string { return []string{"metallb.io/", "metallb.universe.tf/"} }

// Spellings returns the keys that stand for [Annotation], [AddressesAnnotation] or [SharingAnnotation], in the
// order of their precedence: that annotation itself, then MetalLB's.
func Spellings(annotation string) []string {
	_, name, _ := strings.Cut(annotation, "/")
	if annotation == AddressesAnnotation {
		name = "loadBalancerIPs"
	}
	keys := []string{annotation}
	for _, prefix := range MetalLBPrefixes() {
		keys = append(keys, prefix+name)
	}
	return keys
}

// FindAnnotation returns the first of the annotation's [Spellings] that has a value on the Service, and that
// value. Both are empty if none has.
func FindAnnotation(svc *corev1.Service, annotation string) (key, value string) {
	if len(svc.Annotations) == 0 {
		return "", ""
	}
	keys := Spellings(annotation)
	i := slices.IndexFunc(keys, func(key string) bool { return svc.Annotations[key] != "" })
	if i < 0 {
		return "", ""
	}
	return keys[i], svc.Annotations[keys[i]]
}

// SharingKey returns the value by which Services agree to share an address, "" if the Service shares none.
func SharingKey(svc *corev1.Service) string {
	_, value := FindAnnotation(svc, SharingAnnotation)
	return value
}
