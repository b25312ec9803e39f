package localdisk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
)

// capacityPeriod is the time between two measurements of the disk.
const capacityPeriod = 30 * time.Second

// watchDisk keeps the scheduler informed of the node's free space, in a
// CSIStorageCapacity for each class of the driver, and keeps room on the disk for
// the node and for its volumes, until ctx ends.
func (p *Provisioner) watchDisk(ctx context.Context) {
	for pruned := false; ; {
		next := capacityPeriod
		if !pruned {
			err := deleteCapacities(ctx, p.kit.Client, p.node, p.hasClass)
			if pruned = err == nil; !pruned {
				p.kit.Log.DebugContext(ctx, "cannot remove the storage capacity of deleted classes", "err", err)
			}
		}
		if err := errors.Join(p.RelieveDisk(ctx), p.driver.reserveAll()); err != nil && ctx.Err() == nil {
			p.kit.Log.DebugContext(ctx, "cannot reserve disk space", "err", err)
		}
		if err := p.writeCapacities(ctx); err != nil && ctx.Err() == nil {
			p.kit.Log.DebugContext(ctx, "cannot publish storage capacity", "err", err)
			next = time.Second // at first the node or the classes are not there yet
		}
		select {
		case <-ctx.Done():
			return
		case <-p.classChanged: // its pods need not wait for the next look
			pruned = false
		case <-time.After(next):
		}
	}
}

func (p *Provisioner) writeCapacities(ctx context.Context) error {
	free, err := p.driver.measureCapacity()
	if err != nil {
		return err
	}
	spare, err := p.listSpare(volumeGroup(p.driver.cfg.VolumeGroup))
	if err != nil {
		return err
	}
	free += sumSizes(spare) // a new volume gets their room
	classes, err := p.classes.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list storage classes: %w", err)
	}
	for _, c := range classes {
		if c.Provisioner != DriverName {
			continue
		}
		room, largest := free, free
		if p.driver.makesThin(parametersOf(c), cmp.Or(c.Parameters[parameterFSType], "ext4")) {
			disk, err := p.driver.measureDisk()
			if err != nil {
				return err
			}
			room = max(free-disk.margin, 0) / sizeUnit * sizeUnit
			largest = computeLargestThin(room)
		}
		if err := p.writeCapacity(ctx, c.Name, room, largest); err != nil {
			return err
		}
	}
	return nil
}

// isWorthReporting reports whether the free space has changed by a tenth: smaller changes
// are not worth a write to the whole cluster.
func isWorthReporting(told *resource.Quantity, now int64) bool {
	return told == nil || now < told.Value()-told.Value()/10 || now > told.Value()+told.Value()/10
}

// writeCapacity brings the object up to date. It is looked at each time, in the local
// replica: when the Node was made anew, the object has gone with the old one.
func (p *Provisioner) writeCapacity(ctx context.Context, class string, free, largest int64) error {
	client := p.kit.Client.StorageV1().CSIStorageCapacities(metav1.NamespaceSystem)
	node, err := p.nodes.Get(p.node)
	if err != nil {
		return fmt.Errorf("read own node: %w", err)
	}
	want := &storagev1.CSIStorageCapacity{
		ObjectMeta: metav1.ObjectMeta{
			Name: class + "." + p.node, Namespace: metav1.NamespaceSystem, // goes with its node
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}},
		},
		StorageClassName: class, NodeTopology: &metav1.LabelSelector{MatchLabels: map[string]string{TopologyKey: p.node}},
		Capacity: resource.NewQuantity(free, resource.BinarySI), MaximumVolumeSize: resource.NewQuantity(largest, resource.BinarySI),
	}
	have, err := client.Get(ctx, want.Name, metav1.GetOptions{ResourceVersion: "0"})
	switch {
	case apierrors.IsNotFound(err):
		_, err = client.Create(ctx, want, metav1.CreateOptions{})
	case err == nil && (isWorthReporting(have.Capacity, free) || isWorthReporting(have.MaximumVolumeSize, largest)):
		want.ResourceVersion = have.ResourceVersion
		_, err = client.Update(ctx, want, metav1.UpdateOptions{})
	}
	if err != nil {
		return fmt.Errorf("write storage capacity: %w", err)
	}
	return nil
}

// Withdraw takes back what the driver of a node, which has ended for good, has told the cluster:
// else pods would still be placed there for its disk.
func Withdraw(ctx context.Context, client kubernetes.Interface, node string) error {
	if err := deleteCapacities(ctx, client, node, func(string) bool { return false }); err != nil {
		return err
	}
	driver := fmt.Appendf(nil, `{"spec":{"drivers":[{"$patch":"delete","name":%q}]}}`, DriverName)
	if _, err := client.StorageV1().CSINodes().Patch(ctx, node, types.StrategicMergePatchType, driver, metav1.PatchOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("unregister the driver: %w", err)
	}
	label := fmt.Appendf(nil, `{"metadata":{"labels":{%q:null}}}`, TopologyKey)
	if _, err := client.CoreV1().Nodes().Patch(ctx, node, types.MergePatchType, label, metav1.PatchOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("remove the node's label: %w", err)
	}
	return nil
}

// deleteCapacities deletes what says how much space a node has, but for the classes to keep.
func deleteCapacities(ctx context.Context, client kubernetes.Interface, node string, keep func(class string) bool) error {
	capacities := client.StorageV1().CSIStorageCapacities(metav1.NamespaceSystem)
	all, err := capacities.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list storage capacity: %w", err)
	}
	for _, c := range all.Items {
		if c.NodeTopology == nil || c.NodeTopology.MatchLabels[TopologyKey] != node || keep(c.StorageClassName) {
			continue
		}
		if err := capacities.Delete(ctx, c.Name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("remove storage capacity: %w", err)
		}
	}
	return nil
}

// hasClass reports whether the driver has a storage class of this name.
func (p *Provisioner) hasClass(name string) bool {
	c, err := p.classes.Get(name)
	return err == nil && c.Provisioner == DriverName
}
