package localdisk

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/api/atomicfile"
)

// orphanGrace is the time for which a volume stays on the disk when no object of the cluster
// names it any more. Who restored an old backup has this time to say so.
const orphanGrace = 24 * time.Hour

// deleteOrphans deletes the volumes of this cluster that no object names: the machine
// died before a new one was recorded, or was away when its record was deleted. Those
// that were to be kept (Retain) stay. The time that a volume has left is counted
// while the provisioner runs, so no step of the clock shortens it.
func (p *Provisioner) deleteOrphans(ctx context.Context) error {
	if p.kit.ReplicaVerified != nil && !p.kit.ReplicaVerified() {
		return nil // the replica may lack what the cluster has
	}
	unnamed, err := p.driver.listDisposable()
	if err != nil {
		return err
	}
	volumes, err := p.volumes.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list volumes: %w", err)
	}
	claims, err := p.claims.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list claims: %w", err)
	}
	for i := range volumes {
		delete(unnamed, handleOf(volumes[i]))
	}
	for i := range claims {
		delete(unnamed, volumeNameOf(claims[i]))
	}
	maps.DeleteFunc(p.orphans, func(id string, _ time.Time) bool { return !unnamed[id] })
	for id := range unnamed {
		since, known := p.orphans[id]
		switch {
		case !known:
			p.orphans[id] = time.Now()
			p.tellOfOrphan(ctx, id, fmt.Sprintf("no PersistentVolume names volume %s on this node's disk: it is deleted in %s", id, orphanGrace))
		case time.Since(since) >= orphanGrace:
			err = errors.Join(err, p.deleteOrphan(ctx, id))
		}
	}
	return err
}

// deleteOrphan deletes the volume, unless the cluster itself, not just the local
// replica, knows an object that names it.
func (p *Provisioner) deleteOrphan(ctx context.Context, id string) error {
	core := p.kit.Client.CoreV1()
	volumes, err := core.PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list volumes: %w", err)
	}
	for i := range volumes.Items {
		if handleOf(&volumes.Items[i]) == id {
			return nil
		}
	}
	claims, err := core.PersistentVolumeClaims(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list claims: %w", err)
	}
	for i := range claims.Items {
		if volumeNameOf(&claims.Items[i]) == id {
			return nil
		}
	}
	if err := p.driver.deleteVolume(id); err != nil {
		return err
	}
	delete(p.orphans, id)
	p.tellOfOrphan(ctx, id, fmt.Sprintf("deleted volume %s from this node's disk: no PersistentVolume has named it for %s", id, orphanGrace))
	return nil
}

// tellOfOrphan says in the log and in an event of the Node what becomes of a volume.
func (p *Provisioner) tellOfOrphan(ctx context.Context, id, message string) {
	p.kit.Log.WarnContext(ctx, "volume without a PersistentVolume", "volume", id, "message", message)
	if node, err := p.nodes.Get(p.node); err == nil {
		p.kit.Recorder.Eventf(node, nil, corev1.EventTypeWarning, "OrphanedVolume", "Deleting", "%s", message)
	}
}

// handleOf returns the driver's name of a volume, "" for other drivers' volumes.
func handleOf(pv *corev1.PersistentVolume) string {
	if pv.Spec.CSI == nil || pv.Spec.CSI.Driver != DriverName {
		return ""
	}
	return pv.Spec.CSI.VolumeHandle
}

// listDisposable returns the volumes that were made for this cluster and need not be
// kept when it does not know them any more.
func (d *Driver) listDisposable() (map[string]bool, error) {
	out := map[string]bool{}
	cluster := d.cluster.Load()
	if cluster == nil {
		return out, nil
	}
	all, err := d.volumes.listImages()
	if err != nil {
		return nil, err
	}
	for _, id := range all {
		// One that cannot be read is another's, or not known whose.
		of, err := os.ReadFile(filepath.Join(d.cfg.Dir, id, clusterFile))
		if err == nil && string(of) == *cluster && !d.volumes.hasMark(id, retainFile) {
			out[id] = true
		}
	}
	return out, nil
}

// setRetained notes beside the volume whether it is to be kept when its record is
// gone. A volume that is not here is nobody's business, unless its disk is away.
func (d *Driver) setRetained(id string, retained bool) error {
	if retained {
		if err := d.prepareDir(); err != nil {
			return err
		}
	}
	if _, _, err := d.volumes.statImage(id); errors.Is(err, errNoVolume) || retained == d.volumes.hasMark(id, retainFile) {
		return nil
	}
	if retained {
		return writeMark(filepath.Join(d.cfg.Dir, id), retainFile, "")
	}
	if err := atomicfile.Remove(filepath.Join(d.cfg.Dir, id, retainFile)); err != nil {
		return fmt.Errorf("note policy of volume %s: %w", id, err)
	}
	return nil
}
