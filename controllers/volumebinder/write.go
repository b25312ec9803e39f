package volumebinder

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/controllers/run"
)

func (c *Controller) writeVolume(ctx context.Context, up *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	got, err := c.kit.Client.CoreV1().PersistentVolumes().Update(ctx, up, metav1.UpdateOptions{})
	if err != nil {
		return nil, fmt.Errorf("write volume %s: %w", up.Name, err)
	}
	c.volumeExpectations.Updated(run.Key{}, got)
	return got, nil
}

func (c *Controller) updateVolumeStatus(ctx context.Context, v *corev1.PersistentVolume, phase corev1.PersistentVolumePhase, message string) (*corev1.PersistentVolume, error) {
	if v.Status.Phase == phase && v.Status.Message == message {
		return v, nil
	}
	up := v.DeepCopy()
	up.Status.Phase, up.Status.Message = phase, message
	got, err := c.kit.Client.CoreV1().PersistentVolumes().UpdateStatus(ctx, up, metav1.UpdateOptions{})
	if err != nil {
		return nil, fmt.Errorf("write phase of volume %s: %w", v.Name, err)
	}
	c.volumeExpectations.Updated(run.Key{}, got)
	return got, nil
}

func (c *Controller) writeClaim(ctx context.Context, up *corev1.PersistentVolumeClaim) (*corev1.PersistentVolumeClaim, error) {
	got, err := c.kit.Client.CoreV1().PersistentVolumeClaims(up.Namespace).Update(ctx, up, metav1.UpdateOptions{})
	if err != nil {
		return nil, fmt.Errorf("write claim %s/%s: %w", up.Namespace, up.Name, err)
	}
	c.claimExpectations.Updated(run.Key{}, got)
	return got, nil
}

// updateClaimStatus writes the phase and, for a claim that has just been bound,
// the properties of its volume. Later changes of the capacity are made by
// resizers.
func (c *Controller) updateClaimStatus(ctx context.Context, claim *corev1.PersistentVolumeClaim, phase corev1.PersistentVolumeClaimPhase, v *corev1.PersistentVolume) error {
	up := claim.DeepCopy()
	up.Status.Phase = phase
	switch {
	case v == nil && phase != corev1.ClaimBound:
		up.Status.AccessModes, up.Status.Capacity = nil, nil
	case v != nil:
		up.Status.AccessModes = v.Spec.AccessModes
		if claim.Status.Phase != corev1.ClaimBound || up.Status.Capacity == nil {
			up.Status.Capacity = UsableCapacity(v)
		}
		up.Status.CurrentVolumeAttributesClassName = v.Spec.VolumeAttributesClassName
	}
	if equality.Semantic.DeepEqual(claim.Status, up.Status) {
		return nil
	}
	got, err := c.kit.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, up, metav1.UpdateOptions{})
	if err != nil {
		return fmt.Errorf("write phase of claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}
	c.claimExpectations.Updated(run.Key{}, got)
	return nil
}
