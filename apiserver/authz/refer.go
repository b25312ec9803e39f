package authz

import (
	"iter"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/dynamic-resource-allocation/resourceclaim"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/api/podrefs"
)

// ownPods yields the node's pods in a namespace, without mirror pods: the
// kubelet creates those itself, so they must give it no access.
func (n *Node) ownPods(node, namespace string) iter.Seq[*corev1.Pod] {
	return func(yield func(*corev1.Pod) bool) {
		for o := range n.Objects.Each("/pods", namespace) {
			p, ok := o.(*corev1.Pod)
			if !ok || p.Spec.NodeName != node {
				continue
			}
			if _, mirror := p.Annotations[corev1.MirrorPodAnnotationKey]; !mirror && !yield(p) {
				return
			}
		}
	}
}

// isReferencedByPods reports whether a pod of the node refers to the named object of
// its namespace.
func (n *Node) isReferencedByPods(node string, a authorizer.Attributes) bool {
	if a.GetName() == "" || a.GetNamespace() == "" {
		return false
	}
	for p := range n.ownPods(node, a.GetNamespace()) {
		if podRefersTo(p, a.GetResource(), a.GetName()) {
			return true
		}
	}
	return false
}

// mountsVolume reports whether a pod of the node uses the claim of a persistent
// volume.
func (n *Node) mountsVolume(node, volume string) bool {
	if volume == "" {
		return false
	}
	v, ok := n.Objects.Get("/persistentvolumes", "", volume).(*corev1.PersistentVolume)
	return ok && n.usesVolumeClaim(node, v)
}

func (n *Node) usesVolumeClaim(node string, v *corev1.PersistentVolume) bool {
	ref := v.Spec.ClaimRef
	if ref == nil {
		return false
	}
	for p := range n.ownPods(node, ref.Namespace) {
		if podRefersTo(p, "persistentvolumeclaims", ref.Name) {
			return true
		}
	}
	return false
}

// needsVolumeSecret reports whether the node needs the Secret to mount a
// persistent volume.
func (n *Node) needsVolumeSecret(node, namespace, secret string) bool {
	if namespace == "" || secret == "" {
		return false
	}
	for o := range n.Objects.Each("/persistentvolumes", "") {
		v, ok := o.(*corev1.PersistentVolume)
		if ok && slices.Contains(volumeSecrets(v), corev1.SecretReference{Namespace: namespace, Name: secret}) && n.usesVolumeClaim(node, v) {
			return true
		}
	}
	return false
}

// volumeSecrets returns the Secrets that a node needs to mount a persistent
// volume.
func volumeSecrets(v *corev1.PersistentVolume) []corev1.SecretReference {
	var all []corev1.SecretReference
	add := func(refs ...*corev1.SecretReference) {
		for _, r := range refs {
			if r == nil {
				continue
			}
			ref := *r
			if ref.Namespace == "" && v.Spec.ClaimRef != nil {
				ref.Namespace = v.Spec.ClaimRef.Namespace
			}
			all = append(all, ref)
		}
	}
	switch s := &v.Spec.PersistentVolumeSource; {
	case s.CSI != nil:
		add(s.CSI.NodePublishSecretRef, s.CSI.NodeStageSecretRef, s.CSI.NodeExpandSecretRef)
	case s.FlexVolume != nil:
		add(s.FlexVolume.SecretRef)
	case s.ISCSI != nil:
		add(s.ISCSI.SecretRef)
	case s.RBD != nil:
		add(s.RBD.SecretRef)
	case s.CephFS != nil:
		add(s.CephFS.SecretRef)
	case s.Cinder != nil:
		add(s.Cinder.SecretRef)
	case s.AzureFile != nil:
		ref := corev1.SecretReference{Name: s.AzureFile.SecretName}
		if s.AzureFile.SecretNamespace != nil {
			ref.Namespace = *s.AzureFile.SecretNamespace
		}
		add(&ref)
	}
	return all
}

// podRefersTo reports whether the pod refers to the named object of its namespace.
func podRefersTo(p *corev1.Pod, resource, name string) bool {
	switch resource {
	case "serviceaccounts":
		return p.Spec.ServiceAccountName == name
	case "persistentvolumeclaims":
		return slices.Contains(attachment.ClaimNames(p), name)
	case "secrets":
		return slices.Contains(podrefs.Secrets(p), name)
	case "configmaps":
		return slices.Contains(podrefs.ConfigMaps(p), name)
	case "resourceclaims":
		if s := p.Status.ExtendedResourceClaimStatus; s != nil && s.ResourceClaimName == name {
			return true
		}
		return slices.ContainsFunc(p.Spec.ResourceClaims, func(c corev1.PodResourceClaim) bool {
			claim, _, err := resourceclaim.Name(p, &c)
			return err == nil && claim != nil && *claim == name
		})
	}
	return false
}
