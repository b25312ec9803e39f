package localdisk

import (
	"context"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storage "k8s.io/component-helpers/storage/volume"
)

// snapshotGroup is the API group of external-snapshotter's kinds.
const snapshotGroup = "snapshot.storage.k8s.io"

// syncCopy makes the volume of a claim that wants the content of a snapshot or of
// another claim. It is made on the node that has this, whichever the scheduler chose:
// the pod follows its volume.
func (p *Provisioner) syncCopy(ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) error {
	asked := claim.Annotations[selectedNode]
	if asked == "" {
		if waitsForPod(class) {
			return nil
		}
		asked = p.pickNode(string(claim.UID))
	}
	source, node, err := p.findContent(ctx, claim)
	if err == nil && source == nil {
		if asked == p.node {
			p.kit.Recorder.Eventf(claim, nil, corev1.EventTypeNormal, "WaitForPopulator", "Provisioning",
				"waiting for a volume populator: %s can copy claims and snapshots, but not a %s", DriverName, claim.Spec.DataSourceRef.Kind)
		}
		return nil
	}
	if err == nil {
		if _, gone := p.nodes.Get(node); gone != nil {
			err = fmt.Errorf("its source is on node %s, which has left the cluster", node)
		}
	}
	if err != nil {
		if asked == p.node {
			p.tellOfFailure(claim, class, err)
		}
		return err // every node tries again: it may turn out to have the source
	}
	if node != p.node {
		return nil
	}
	return p.createVolume(ctx, claim, class, source)
}

// findContent returns what the claim's volume is to begin with, and the node that has
// it. It returns nil for sources of other kinds: they are made by volume populators.
func (p *Provisioner) findContent(ctx context.Context, claim *corev1.PersistentVolumeClaim) (*csi.VolumeContentSource, string, error) {
	ref := claim.Spec.DataSourceRef
	switch group := ref.APIGroup; {
	case ref.Namespace != nil && *ref.Namespace != "" && *ref.Namespace != claim.Namespace:
		return nil, "", fmt.Errorf("its source is in namespace %s, and cross-namespace sources are not supported", *ref.Namespace)
	case ref.Kind == "PersistentVolumeClaim" && (group == nil || *group == ""):
		return p.findClaimed(claim, ref.Name)
	case ref.Kind == "VolumeSnapshot" && group != nil && *group == snapshotGroup:
		return p.findSnapshotted(ctx, claim, ref.Name)
	default:
		return nil, "", nil
	}
}

// findClaimed returns the volume of another claim as the source.
func (p *Provisioner) findClaimed(claim *corev1.PersistentVolumeClaim, name string) (*csi.VolumeContentSource, string, error) {
	source, err := p.claims.PersistentVolumeClaims(claim.Namespace).Get(name)
	if err != nil {
		return nil, "", fmt.Errorf("read its source: %w", err)
	}
	pv, err := p.volumes.Get(source.Spec.VolumeName)
	switch {
	case err != nil || !storage.IsVolumeBoundToClaim(pv, source): // anybody can name anybody's volume
		return nil, "", fmt.Errorf("its source, claim %s, has no volume yet", name)
	case handleOf(pv) == "":
		return nil, "", fmt.Errorf("its source, claim %s, was not provisioned by %s", name, DriverName)
	case isBlock(source) != isBlock(claim):
		return nil, "", fmt.Errorf("its source, claim %s, has a different volumeMode", name)
	}
	return &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{
		Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: handleOf(pv)},
	}}, nodeOf(pv), nil
}

// findSnapshotted returns a snapshot as the source.
func (p *Provisioner) findSnapshotted(ctx context.Context, claim *corev1.PersistentVolumeClaim, name string) (*csi.VolumeContentSource, string, error) {
	snapshots := p.snapshots.SnapshotV1()
	s, err := snapshots.VolumeSnapshots(claim.Namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, "", fmt.Errorf("there is no VolumeSnapshot %s", name)
	}
	if err != nil {
		return nil, "", fmt.Errorf("read VolumeSnapshot: %w", err)
	}
	if s.Status == nil || s.Status.ReadyToUse == nil || !*s.Status.ReadyToUse || s.Status.BoundVolumeSnapshotContentName == nil {
		return nil, "", fmt.Errorf("VolumeSnapshot %s is not ready to use yet", name)
	}
	c, err := snapshots.VolumeSnapshotContents().Get(ctx, *s.Status.BoundVolumeSnapshotContentName, metav1.GetOptions{})
	if err != nil {
		return nil, "", fmt.Errorf("read VolumeSnapshotContent: %w", err)
	}
	if c.Spec.Driver != DriverName || c.Status == nil || c.Status.SnapshotHandle == nil {
		return nil, "", fmt.Errorf("VolumeSnapshot %s was not taken by %s", name, DriverName)
	}
	if r := c.Spec.VolumeSnapshotRef; r.UID != s.UID || r.Namespace != s.Namespace || r.Name != s.Name {
		return nil, "", fmt.Errorf("VolumeSnapshot %s refers to the content of another snapshot", name)
	}
	if m := c.Spec.SourceVolumeMode; m != nil && (*m == corev1.PersistentVolumeBlock) != isBlock(claim) {
		return nil, "", fmt.Errorf("VolumeSnapshot %s was taken from a volume with a different volumeMode", name)
	}
	return &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{
		Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: *c.Status.SnapshotHandle},
	}}, snapshotNode(*c.Status.SnapshotHandle), nil
}
