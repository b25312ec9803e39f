package volumebinder

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"skein.dev/skein/api/quantity"
)

// noProvisioner is the provisioner of classes whose volumes are created by
// hand.
const noProvisioner = "kubernetes.io/no-provisioner"

// The annotation by which external provisioners find their claims, and its
// older form, which many of them still read.
const (
	annProvisioner     = "volume.kubernetes.io/storage-provisioner"
	annProvisionerBeta = "volume.beta.kubernetes.io/storage-provisioner"
)

// ClaimPlan is the result of [DecideClaim].
type ClaimPlan struct {
	Bind      *corev1.PersistentVolume // the volume to bind the claim to; nil: none yet
	Phase     corev1.PersistentVolumeClaimPhase
	Class     string // the default class, for a claim that names none
	Provision string // the provisioner that has to create a volume
	Reason    string // of an Event; "": none
	Message   string
	Warning   bool
}

// Classes finds storage classes by name, and knows the name of the default one.
type Classes struct {
	ByName  func(string) *storagev1.StorageClass
	Default string
}

// DecideClaim plans the next step of a claim, with all volumes as candidates.
func DecideClaim(claim *corev1.PersistentVolumeClaim, volumes []*corev1.PersistentVolume, classes Classes) ClaimPlan {
	var named *corev1.PersistentVolume
	for _, v := range volumes {
		if v.Name == claim.Spec.VolumeName {
			named = v
		}
	}
	if metav1.HasAnnotation(claim.ObjectMeta, storagehelpers.AnnBindCompleted) {
		return planBoundClaim(claim, named)
	}
	if claim.Spec.VolumeName != "" {
		return planNamedVolume(claim, named)
	}
	return planUnboundClaim(claim, volumes, classes)
}

// planBoundClaim handles a claim that was bound before. It never gets another
// volume, because its data is on the first one.
func planBoundClaim(claim *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) ClaimPlan {
	lost := ClaimPlan{Phase: corev1.ClaimLost, Reason: "ClaimLost", Warning: true}
	switch {
	case claim.Spec.VolumeName == "":
		lost.Message = "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!"
	case v == nil:
		lost.Message = "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
	case v.Spec.ClaimRef == nil || v.Spec.ClaimRef.UID == claim.UID:
		return ClaimPlan{Bind: v, Phase: corev1.ClaimBound}
	default:
		lost.Reason, lost.Message = "ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly"
	}
	return lost
}

// planNamedVolume handles a claim that names its volume.
func planNamedVolume(claim *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) ClaimPlan {
	p := ClaimPlan{Phase: corev1.ClaimPending}
	switch {
	case v == nil: // the volume may still be created
	case v.Spec.ClaimRef == nil:
		if why := findMismatch(v, claim); why != "" {
			p.Reason, p.Message, p.Warning = "VolumeMismatch", fmt.Sprintf("Cannot bind to requested volume %q: %s", v.Name, why), true
			return p
		}
		return ClaimPlan{Bind: v, Phase: corev1.ClaimBound}
	case storagehelpers.IsVolumeBoundToClaim(v, claim):
		return ClaimPlan{Bind: v, Phase: corev1.ClaimBound}
	default:
		p.Reason, p.Message, p.Warning = "FailedBinding", fmt.Sprintf("volume %q already bound to a different claim.", v.Name), true
	}
	return p
}

// findMismatch returns why the volume cannot be bound to the claim, or "".
func findMismatch(v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) string {
	have, want := v.Spec.Capacity[corev1.ResourceStorage], claim.Spec.Resources.Requests[corev1.ResourceStorage]
	switch {
	case have.Cmp(want) < 0:
		return "requested PV is too small"
	case storagehelpers.GetPersistentVolumeClass(v) != storagehelpers.GetPersistentVolumeClaimClass(claim):
		return "storageClassName does not match"
	case storagehelpers.CheckVolumeModeMismatches(&claim.Spec, &v.Spec):
		return "incompatible volumeMode"
	case !storagehelpers.CheckAccessModes(claim, v):
		return "incompatible accessMode"
	default:
		return ""
	}
}

// planUnboundClaim looks for a matching volume, or else for a provisioner.
func planUnboundClaim(claim *corev1.PersistentVolumeClaim, volumes []*corev1.PersistentVolume, classes Classes) ClaimPlan {
	p := ClaimPlan{Phase: corev1.ClaimPending}
	name := storagehelpers.GetPersistentVolumeClaimClass(claim)
	class := classes.ByName(name)
	delayed := class != nil && class.VolumeBindingMode != nil && *class.VolumeBindingMode == storagev1.VolumeBindingWaitForFirstConsumer
	var able []*corev1.PersistentVolume
	for _, v := range volumes { // the helper does not compare access modes
		if storagehelpers.CheckAccessModes(claim, v) || storagehelpers.IsVolumeBoundToClaim(v, claim) {
			able = append(able, v)
		}
	}
	v, err := storagehelpers.FindMatchingVolume(claim, able, nil, nil, delayed, true)
	switch {
	case err != nil:
		p.Reason, p.Message, p.Warning = "FailedBinding", err.Error(), true
	case v != nil:
		return ClaimPlan{Bind: v, Phase: corev1.ClaimBound}
	case !storagehelpers.PersistentVolumeClaimHasClass(claim) && classes.Default != "":
		p.Class = classes.Default
	case delayed && !storagehelpers.IsDelayBindingProvisioning(claim):
		p.Reason, p.Message = "WaitForFirstConsumer", "waiting for first consumer to be created before binding"
	case name == "":
		p.Reason, p.Message = "FailedBinding", "no persistent volumes available for this claim and no storage class is set"
	case class == nil:
		p.Reason, p.Message, p.Warning = "ProvisioningFailed", fmt.Sprintf("storageclass.storage.k8s.io %q not found", name), true
	case class.Provisioner == noProvisioner:
		p.Reason, p.Message = "FailedBinding", "no persistent volumes available for this claim and its storage class does not provision any"
	default:
		p.Provision = class.Provisioner
		p.Reason = "ExternalProvisioning"
		p.Message = fmt.Sprintf("Waiting for a volume to be created either by the external provisioner '%s' or manually by the system administrator. "+
			"If volume creation is delayed, please verify that the provisioner is running and correctly registered.", class.Provisioner)
	}
	return p
}

// VolumePlan is the result of [DecideVolume].
type VolumePlan struct {
	Phase   corev1.PersistentVolumePhase
	Unbind  bool // remove the reference to the claim
	Message string
}

// DecideVolume plans the next step of a volume; claim is the one that it refers
// to, or nil if that certainly no longer exists.
func DecideVolume(v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) VolumePlan {
	ref := v.Spec.ClaimRef
	switch {
	case ref == nil || ref.UID == "":
		return VolumePlan{Phase: corev1.VolumeAvailable}
	case claim == nil || claim.UID != ref.UID:
		if v.Status.Phase == corev1.VolumeFailed {
			return VolumePlan{Phase: corev1.VolumeFailed, Message: v.Status.Message}
		}
		if v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRecycle {
			return VolumePlan{Phase: corev1.VolumeFailed, Message: "No recycler plugin found for the volume! Empty it, then remove spec.claimRef."}
		}
		return VolumePlan{Phase: corev1.VolumeReleased}
	case claim.Spec.VolumeName == "": // the claim's own reconcile completes the binding
		return VolumePlan{Phase: v.Status.Phase, Message: v.Status.Message}
	case claim.Spec.VolumeName == v.Name:
		return VolumePlan{Phase: corev1.VolumeBound}
	case metav1.HasAnnotation(v.ObjectMeta, storagehelpers.AnnDynamicallyProvisioned) && v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete:
		return VolumePlan{Phase: corev1.VolumeReleased} // it was provisioned for a claim that is bound to another volume
	default:
		return VolumePlan{Phase: corev1.VolumeAvailable, Unbind: true}
	}
}

// UsableCapacity returns the capacity that a claim has when it is bound to the volume. Where a
// resizer has noted that the file system has not grown with the volume yet, it is the old one:
// the kubelet then completes the expansion.
func UsableCapacity(v *corev1.PersistentVolume) corev1.ResourceList {
	if size, err := quantity.Parse(v.Annotations["volume.alpha.kubernetes.io/pre-resize-capacity"]); err == nil {
		return corev1.ResourceList{corev1.ResourceStorage: size}
	}
	return v.Spec.Capacity
}
