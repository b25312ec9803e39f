// Package mirrorpod tells static pods, which a kubelet runs from files, and the mirror
// pods that stand for them in the API.
//
// Its invariant: no pod of the API counts as static, whatever annotations it has.
package mirrorpod

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Upstream's annotations of a static pod, which its mirror has too.
const (
	// SourceAnnotation is "file" or "http".
	SourceAnnotation = "kubernetes.io/config.source"
	// HashAnnotation is the static pod's UID.
	HashAnnotation = "kubernetes.io/config.hash"
)

// IsStatic reports whether a kubelet has the pod from a manifest, not from the API.
func IsStatic(pod *corev1.Pod) bool {
	return pod.ResourceVersion == "" && pod.Annotations[SourceAnnotation] != "" && !IsMirror(pod)
}

// IsMirror reports whether the pod stands for a static one. Nothing runs it.
func IsMirror(pod *corev1.Pod) bool {
	_, mirror := pod.Annotations[corev1.MirrorPodAnnotationKey]
	return mirror
}

// UIDOnNode returns the UID by which its node knows a pod of the API: for a mirror, the
// static pod's.
func UIDOnNode(pod *corev1.Pod) types.UID {
	if IsMirror(pod) {
		return types.UID(pod.Annotations[corev1.MirrorPodAnnotationKey])
	}
	return pod.UID
}
