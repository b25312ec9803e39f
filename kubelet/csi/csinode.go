package csi

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"
)

// nodeIDs is the annotation of Nodes with the id that each driver has given the
// node. Attachers read it.
const nodeIDs = "csi.volume.kubernetes.io/nodeid"

// writeNodeInfo publishes the driver's properties in the node's CSINode object and
// labels. The scheduler and provisioners read them there.
func (p *Plugins) writeNodeInfo(ctx context.Context, d *driver) error {
	entry := storagev1.CSINodeDriver{Name: d.name, NodeID: d.info.NodeId, Allocatable: attachLimit(d.info)}
	segments := d.info.GetAccessibleTopology().GetSegments()
	entry.TopologyKeys = slices.Sorted(maps.Keys(segments))
	if err := p.labelNode(ctx, d, segments); err != nil {
		return err
	}
	return p.editCSINode(ctx, func(n *storagev1.CSINode) {
		i := slices.IndexFunc(n.Spec.Drivers, func(e storagev1.CSINodeDriver) bool { return e.Name == d.name })
		if i < 0 {
			n.Spec.Drivers = append(n.Spec.Drivers, entry)
		} else {
			n.Spec.Drivers[i] = entry
		}
	})
}

// pruneNodeInfo removes the drivers that are not registered from the node's CSINode object.
// The node's labels stay, because volumes may refer to them.
func (p *Plugins) pruneNodeInfo(ctx context.Context) error {
	return p.editCSINode(ctx, func(n *storagev1.CSINode) {
		n.Spec.Drivers = slices.DeleteFunc(n.Spec.Drivers, func(e storagev1.CSINodeDriver) bool {
			_, err := p.findDriver(e.Name)
			return err != nil
		})
	})
}

// editCSINode applies edit to the node's CSINode object and writes it if it has
// changed. A missing object is created. Without a quorum a driver registers again that the
// object names already.
func (p *Plugins) editCSINode(ctx context.Context, edit func(*storagev1.CSINode)) error {
	client := p.cfg.Client.StorageV1().CSINodes()
	known, err := client.Get(ctx, p.cfg.NodeName, metav1.GetOptions{ResourceVersion: "0"})
	if err == nil {
		want := known.DeepCopy()
		if edit(want); equality.Semantic.DeepEqual(known, want) {
			return nil
		}
	}
	err = retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		have, err := client.Get(ctx, p.cfg.NodeName, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return p.createCSINode(ctx, edit)
		}
		if err != nil {
			return err //nolint:wrapcheck // retry looks at it
		}
		want := have.DeepCopy()
		edit(want)
		if equality.Semantic.DeepEqual(have, want) {
			return nil
		}
		_, err = client.Update(ctx, want, metav1.UpdateOptions{})
		return err //nolint:wrapcheck // retry looks at it
	})
	if err != nil {
		return fmt.Errorf("write CSINode: %w", err)
	}
	return nil
}

// createCSINode creates the object with the Node as its owner, so that both are
// deleted together.
func (p *Plugins) createCSINode(ctx context.Context, edit func(*storagev1.CSINode)) error {
	node, err := p.cfg.Client.CoreV1().Nodes().Get(ctx, p.cfg.NodeName, metav1.GetOptions{ResourceVersion: "0"})
	if err != nil {
		return err //nolint:wrapcheck // the caller names what it was for
	}
	n := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{
		Name: p.cfg.NodeName, OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}},
	}}
	if edit(n); len(n.Spec.Drivers) == 0 {
		return nil // a node without drivers needs none
	}
	_, err = p.cfg.Client.StorageV1().CSINodes().Create(ctx, n, metav1.CreateOptions{})
	return err //nolint:wrapcheck // the caller names what it was for
}

// labelNode adds the driver's topology labels and its id of the node to the
// Node.
func (p *Plugins) labelNode(ctx context.Context, d *driver, segments map[string]string) error {
	node, err := p.cfg.Client.CoreV1().Nodes().Get(ctx, p.cfg.NodeName, metav1.GetOptions{ResourceVersion: "0"})
	if err != nil {
		return fmt.Errorf("read node: %w", err)
	}
	ids := map[string]string{}
	if s := node.Annotations[nodeIDs]; s != "" {
		if err := json.Unmarshal([]byte(s), &ids); err != nil {
			ids = map[string]string{} // no driver's word any more
		}
	}
	missing := map[string]string{}
	for k, v := range segments {
		if have, ok := node.Labels[k]; ok && have != v {
			return fmt.Errorf("detected topology value collision: driver reported %q:%q but existing label is %q:%q", k, v, k, have)
		} else if !ok {
			missing[k] = v
		}
	}
	if len(missing) == 0 && ids[d.name] == d.info.NodeId {
		return nil
	}
	ids[d.name] = d.info.NodeId
	all, err := json.Marshal(ids)
	if err != nil {
		return fmt.Errorf("encode node ids: %w", err)
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"labels": missing, "annotations": map[string]string{nodeIDs: string(all)}}})
	if err != nil {
		return fmt.Errorf("encode node labels: %w", err)
	}
	if _, err := p.cfg.Client.CoreV1().Nodes().Patch(ctx, p.cfg.NodeName, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("label node: %w", err)
	}
	return nil
}
