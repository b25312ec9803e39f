package localdisk

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// tellOfFailure records why a claim has no volume yet.
func (p *Provisioner) tellOfFailure(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, err error) {
	p.kit.Recorder.Eventf(claim, nil, corev1.EventTypeWarning, "ProvisioningFailed", "Provisioning",
		"failed to provision volume with StorageClass %q: %s", class.Name, status.Convert(err).Message())
}

// createVolume makes the claim's volume, from source unless that is nil, and tells the
// cluster. Done twice, the second time finds what the first has made.
func (p *Provisioner) createVolume(ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, source *csi.VolumeContentSource) error {
	req := volumeRequest(claim, class, p.node)
	req.VolumeContentSource = source
	var got *csi.CreateVolumeResponse
	err := p.retryWithRoom(ctx, func() (err error) {
		got, err = p.driver.CreateVolume(ctx, req)
		return err
	})
	if err != nil {
		p.tellOfFailure(claim, class, err)
		// Another node does as well, unless this one has the source.
		if status.Code(err) == codes.ResourceExhausted && claim.Annotations[selectedNode] != "" && source == nil {
			return errors.Join(err, p.releaseNode(ctx, claim))
		}
		return err //nolint:wrapcheck // says what is wrong
	}
	pv := newVolume(claim, class, got.Volume, p.node)
	_, err = p.kit.Client.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("record volume %s: %w", pv.Name, err)
	}
	if err == nil {
		p.kit.Recorder.Eventf(claim, nil, corev1.EventTypeNormal, "ProvisioningSucceeded", "Provisioning", "Successfully provisioned volume %s", pv.Name)
	}
	return nil
}

// releaseNode has the scheduler choose again: the node has no room, or has left.
func (p *Provisioner) releaseNode(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	return p.patchClaim(ctx, claim, "", map[string]any{"metadata": map[string]any{
		"resourceVersion": claim.ResourceVersion, "annotations": map[string]any{selectedNode: nil},
	}})
}

func (p *Provisioner) patchClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim, subresource string, patch map[string]any) error {
	b, err := json.Marshal(patch)
	if err != nil {
		return fmt.Errorf("encode patch: %w", err)
	}
	var sub []string
	if subresource != "" {
		sub = append(sub, subresource)
	}
	_, err = p.kit.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Patch(ctx, claim.Name, types.MergePatchType, b, metav1.PatchOptions{}, sub...)
	if err != nil {
		return fmt.Errorf("write claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}
	return nil
}

// growVolume makes the volume as large as its claim asks. Its event brings the claim back
// here, for announceGrowth.
func (p *Provisioner) growVolume(ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) error {
	size := claim.Spec.Resources.Requests[corev1.ResourceStorage]
	if !claim.Status.AllocatedResources.Storage().Equal(size) { // quotas count it, also if the user asks for less afterwards
		err := p.patchClaim(ctx, claim, "status", map[string]any{
			"metadata": map[string]any{"resourceVersion": claim.ResourceVersion},
			"status":   map[string]any{"allocatedResources": corev1.ResourceList{corev1.ResourceStorage: size}},
		})
		if err != nil {
			return err
		}
	}
	var got *csi.ControllerExpandVolumeResponse
	err := p.retryWithRoom(ctx, func() (err error) {
		got, err = p.driver.ControllerExpandVolume(ctx, &csi.ControllerExpandVolumeRequest{
			VolumeId: pv.Spec.CSI.VolumeHandle, CapacityRange: &csi.CapacityRange{RequiredBytes: size.Value()},
		})
		return err
	})
	if err != nil {
		p.kit.Recorder.Eventf(claim, nil, corev1.EventTypeWarning, "VolumeResizeFailed", "Resizing", "resize volume %q failed: %s", pv.Name, status.Convert(err).Message())
		return err //nolint:wrapcheck // says what is wrong
	}
	next := pv.DeepCopy()
	next.Spec.Capacity[corev1.ResourceStorage] = *resource.NewQuantity(got.CapacityBytes, resource.BinarySI)
	if _, err := p.kit.Client.CoreV1().PersistentVolumes().Update(ctx, next, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("write size of volume %s: %w", pv.Name, err)
	}
	return nil
}

// announceGrowth has the kubelet grow the file system, which it has mounted: it looks at
// the volume when its claim changes.
func (p *Provisioner) announceGrowth(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	conditions := slices.DeleteFunc(slices.Clone(claim.Status.Conditions), func(c corev1.PersistentVolumeClaimCondition) bool {
		return c.Type == corev1.PersistentVolumeClaimResizing
	})
	conditions = append(conditions, corev1.PersistentVolumeClaimCondition{
		Type: corev1.PersistentVolumeClaimFileSystemResizePending, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now(),
		Message: "Waiting for user to (re-)start a pod to finish file system resize of volume on node.",
	})
	return p.patchClaim(ctx, claim, "status", map[string]any{
		"metadata": map[string]any{"resourceVersion": claim.ResourceVersion}, // the kubelet may be done already
		"status":   map[string]any{"conditions": conditions},
	})
}
