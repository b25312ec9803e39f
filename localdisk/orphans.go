package localdisk

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// ErrNotSynced says that the provisioner does not know yet what the cluster has.
var ErrNotSynced = errors.New("the cluster's volumes are not known yet")

// ListOrphans returns the volumes on this node's disk that no object names. They are never
// deleted unasked: a cluster that was restored or recovered knows none that is newer than its
// state, and the data have no other copy.
func (p *Provisioner) ListOrphans() ([]string, error) {
	if !p.synced.Load() || p.kit.ReplicaVerified != nil && !p.kit.ReplicaVerified() {
		return nil, ErrNotSynced
	}
	// The disk first: a volume that is made meanwhile has its claim by then.
	ids, err := p.driver.volumes.listOwnImages()
	if err != nil {
		return nil, err
	}
	volumes, err := p.volumes.List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	claims, err := p.claims.List(labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("list claims: %w", err)
	}
	return findOrphans(ids, p.node, volumes, claims), nil
}

// findOrphans returns those of a node's volumes that neither have a PersistentVolume on that
// node nor are about to get one.
func findOrphans(ids []string, node string, volumes []*corev1.PersistentVolume, claims []*corev1.PersistentVolumeClaim) []string {
	unnamed := map[string]bool{}
	for _, id := range ids {
		unnamed[id] = true
	}
	for _, pv := range volumes {
		if at := nodeOf(pv); at == node || at == "" { // else this is the copy that a move has left
			delete(unnamed, handleOf(pv))
		}
	}
	for _, c := range claims {
		if c.Spec.VolumeName == "" {
			delete(unnamed, volumeNameOf(c))
		}
	}
	return slices.Sorted(maps.Keys(unnamed))
}

// handleOf returns the driver's name of a volume, "" for other drivers' volumes.
func handleOf(pv *corev1.PersistentVolume) string {
	if pv.Spec.CSI == nil || pv.Spec.CSI.Driver != DriverName {
		return ""
	}
	return pv.Spec.CSI.VolumeHandle
}
