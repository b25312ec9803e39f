// Package attachdetach creates VolumeAttachments for the volumes that the pods
// of a node need, and deletes them when no pod does. The attachers of the CSI
// drivers carry them out.
//
// Its invariant: a volume is detached only when its node reports that it is no
// longer mounted there, or when the node is gone, out of service, or has certainly ended its
// pods.
package attachdetach

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

// Controller reconciles the volume attachments of nodes.
type Controller struct {
	kit         component.Kit
	pods        cache.SharedIndexInformer
	nodes       corelisters.NodeLister
	claims      corelisters.PersistentVolumeClaimLister
	volumes     corelisters.PersistentVolumeLister
	drivers     storagelisters.CSIDriverLister
	attachments cache.SharedIndexInformer
	options     Options
}

// Options are upstream's flags of this controller.
type Options struct {
	// NeverForceDetach leaves its volumes to a node that is not Ready, however long that lasts,
	// unless it is fenced or marked as out of service.
	NeverForceDetach bool
}

// nodeIndex finds attachments, and the pods with claims, by their node.
const nodeIndex = "node-with-claims"

func indexByNode(obj any) []string {
	if p, ok := obj.(*corev1.Pod); ok && needsVolume(p) {
		return []string{p.Spec.NodeName}
	}
	if a, ok := obj.(*storagev1.VolumeAttachment); ok {
		return []string{a.Spec.NodeName}
	}
	return nil
}

func keysOfNode(obj any) (keys []run.Key) {
	for _, name := range indexByNode(obj) {
		keys = append(keys, run.Key{Name: name})
	}
	return keys
}

// New takes its informers from kit.
func New(kit component.Kit, o Options) (run.Controller, error) {
	core, storage := kit.Informers.Core().V1(), kit.Informers.Storage().V1()
	c := &Controller{
		kit: kit, pods: core.Pods().Informer(), nodes: core.Nodes().Lister(),
		claims: core.PersistentVolumeClaims().Lister(), volumes: core.PersistentVolumes().Lister(),
		drivers: storage.CSIDrivers().Lister(), attachments: storage.VolumeAttachments().Informer(), options: o,
	}
	if err := errors.Join(run.IndexBy(c.pods, nodeIndex, indexByNode), run.IndexBy(c.attachments, nodeIndex, indexByNode), pods.IndexByClaim(c.pods)); err != nil {
		return run.Controller{}, err
	}
	return run.Controller{
		Name: "persistentvolume-attach-detach-controller",
		Reads: []run.Source{
			{Informer: core.Nodes().Informer(), Changed: volumesChanged},
			{Informer: c.pods, Keys: keysOfNode},
			{Informer: c.attachments, Keys: keysOfNode},
			{Informer: core.PersistentVolumeClaims().Informer(), Keys: c.nodesOfClaim},
			{Informer: core.PersistentVolumes().Informer(), Keys: c.nodesOfVolume},
			{Informer: storage.CSIDrivers().Informer(), Keys: c.nodesWithClaims},
		},
		Writes: []string{"volumeattachments.storage.k8s.io", "nodes/status"}, Reconcile: c.reconcile,
		Workers: 1, // whether another node has a volume is asked before it is attached
	}, nil
}

// volumesChanged drops updates of a node that change neither its volumes nor its
// taints.
func volumesChanged(before, after any) bool {
	a, ok1 := before.(*corev1.Node)
	b, ok2 := after.(*corev1.Node)
	return !ok1 || !ok2 || describeVolumes(a) != describeVolumes(b)
}

// describeVolumes returns all of a node that decides about its volumes.
func describeVolumes(n *corev1.Node) string {
	return fmt.Sprint(n.Status.VolumesInUse, n.Status.VolumesAttached, n.Spec.Taints, n.Annotations[attachment.ReleasedAnnotation])
}

// needsVolume reports whether the pod is bound to a node and has claims.
func needsVolume(p *corev1.Pod) bool {
	return p.Spec.NodeName != "" && len(attachment.ClaimNames(p)) > 0
}

// nodesWithClaims returns the nodes whose pods have claims.
func (c *Controller) nodesWithClaims(any) []run.Key {
	names := run.ListIndexValues(c.pods, nodeIndex)
	keys := make([]run.Key, len(names))
	for i, name := range names {
		keys[i].Name = name
	}
	return keys
}

// nodesOfVolume returns the nodes of a volume's claim.
func (c *Controller) nodesOfVolume(obj any) []run.Key {
	v, ok := obj.(*corev1.PersistentVolume)
	if !ok || v.Spec.ClaimRef == nil {
		return nil
	}
	claim, err := c.claims.PersistentVolumeClaims(v.Spec.ClaimRef.Namespace).Get(v.Spec.ClaimRef.Name)
	if err != nil {
		return nil // its own event is yet to come
	}
	return c.nodesOfClaim(claim)
}

// nodesOfClaim returns the nodes of the pods that have a claim, once it is bound.
func (c *Controller) nodesOfClaim(obj any) []run.Key {
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	if !ok || claim.Status.Phase != corev1.ClaimBound {
		return nil
	}
	var out []run.Key
	for _, p := range pods.ListWithClaim(c.pods, run.Key{Namespace: claim.Namespace, Name: claim.Name}) {
		out = append(out, keysOfNode(p)...)
	}
	return out
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	n, err := c.readNode(key.Name)
	if err != nil {
		return 0, err
	}
	plan := Decide(key.Name, n)
	client := c.kit.Client.StorageV1().VolumeAttachments()
	after := c.reportFailures(n)
	for _, a := range plan.Attach {
		free, err := c.mayAttach(ctx, a)
		if err != nil {
			return 0, err
		}
		if !free {
			after = attachRetry
			continue
		}
		if _, err := client.Create(ctx, a, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			return 0, fmt.Errorf("attach volume %s: %w", *a.Spec.Source.PersistentVolumeName, err)
		}
	}
	for _, a := range plan.Detach {
		err := client.Delete(ctx, a.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &a.UID}})
		if err != nil && !apierrors.IsNotFound(err) {
			return 0, fmt.Errorf("detach volume: %w", err)
		}
	}
	if plan.Attached == nil {
		return c.recheckAfter(n, after), nil
	}
	patch, err := json.Marshal(map[string]any{"status": map[string]any{"volumesAttached": plan.Attached}})
	if err != nil {
		return 0, fmt.Errorf("encode node status: %w", err)
	}
	_, err = c.kit.Client.CoreV1().Nodes().Patch(ctx, key.Name, types.MergePatchType, patch, metav1.PatchOptions{}, "status")
	if err != nil && !apierrors.IsNotFound(err) {
		return 0, fmt.Errorf("write attached volumes of node: %w", err)
	}
	return c.recheckAfter(n, after), nil
}

// attachRetry is the pause before a volume that another node has is tried again.
const attachRetry = 5 * time.Second

// lostAfter is for how long a node that is not Ready is believed to have its
// volumes mounted. It is upstream's maximum wait for an unmount.
const lostAfter = 6 * time.Minute

// recheckAfter returns when the node must be looked at again without an event.
func (c *Controller) recheckAfter(n Node, after time.Duration) time.Duration {
	if after == 0 && !n.Lost && !c.options.NeverForceDetach && len(n.Attachments) > 0 && notReadyFor(n.Object) > 0 {
		return max(lostAfter-notReadyFor(n.Object), time.Second)
	}
	return after
}

// notReadyFor returns for how long the node has not been Ready, 0 if it is.
func notReadyFor(node *corev1.Node) time.Duration {
	if node == nil {
		return 0
	}
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue {
			return max(time.Since(c.LastTransitionTime.Time), 1)
		}
	}
	return 0
}

// mayAttach reports whether the volume may be attached: one that is for a single
// node must not be on two, where both would write to its file system. The API is
// asked, not the informer: this controller's last writes count, too.
func (c *Controller) mayAttach(ctx context.Context, a *storagev1.VolumeAttachment) (bool, error) {
	name := *a.Spec.Source.PersistentVolumeName
	pv, err := c.volumes.Get(name)
	if err != nil {
		return false, fmt.Errorf("read volume: %w", err)
	}
	if !isExclusive(pv) {
		return true, nil
	}
	all, err := c.kit.Client.StorageV1().VolumeAttachments().List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, fmt.Errorf("list attachments: %w", err)
	}
	other := FindOther(a, all.Items)
	if other == "" {
		return true, nil
	}
	c.warnPods(a.Spec.NodeName, pv, "Multi-Attach error for volume %q Volume is already exclusively attached to node %s and can't be attached to another", other)
	return false, nil
}

// readNode collects the state of a node that [Decide] needs.
func (c *Controller) readNode(name string) (Node, error) {
	var n Node
	node, err := c.nodes.Get(name)
	if err == nil {
		n.Object = node
	} else if !apierrors.IsNotFound(err) {
		return n, fmt.Errorf("read node: %w", err)
	}
	for _, obj := range run.ByIndex(c.pods, nodeIndex, name) {
		p, ok := obj.(*corev1.Pod)
		if !ok || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
			continue // the node reports when its volumes are no longer in use
		}
		for _, claim := range attachment.ClaimNames(p) {
			if pv := c.attachableVolume(p.Namespace, claim); pv != nil {
				n.Wanted = append(n.Wanted, pv)
			}
		}
	}
	n.Lost = !c.options.NeverForceDetach && notReadyFor(n.Object) >= lostAfter
	if notReadyFor(n.Object) > 0 {
		n.Released = c.releasedVolumes(n.Object)
	}
	for _, obj := range run.ByIndex(c.attachments, nodeIndex, name) {
		if a, ok := obj.(*storagev1.VolumeAttachment); ok && a.Annotations[uniqueName] != "" { // attachments of other controllers stay untouched
			n.Attachments = append(n.Attachments, a)
		}
	}
	return n, nil
}

// releasedVolumes returns the names of the volumes whose claims are released on the node.
func (c *Controller) releasedVolumes(node *corev1.Node) []string {
	var out []string
	for text := range strings.SplitSeq(node.Annotations[attachment.ReleasedAnnotation], ",") {
		namespace, name, _ := strings.Cut(text, "/")
		if pv := c.attachableVolume(namespace, name); pv != nil {
			out = append(out, pv.Name)
		}
	}
	return out
}

// attachableVolume returns the claim's volume if its driver attaches volumes. A claim that
// only names a volume, which any user can write, has none: the volume may be another's.
func (c *Controller) attachableVolume(namespace, claim string) *corev1.PersistentVolume {
	pvc, err := c.claims.PersistentVolumeClaims(namespace).Get(claim)
	if err != nil || pvc.Status.Phase != corev1.ClaimBound || pvc.Spec.VolumeName == "" {
		return nil
	}
	pv, err := c.volumes.Get(pvc.Spec.VolumeName)
	if err != nil || pv.Spec.CSI == nil || !storagehelpers.IsVolumeBoundToClaim(pv, pvc) {
		return nil
	}
	d, err := c.drivers.Get(pv.Spec.CSI.Driver)
	if err == nil && d.Spec.AttachRequired != nil && !*d.Spec.AttachRequired {
		return nil
	}
	return pv // a driver without a CSIDriver attaches volumes, which is the API's default
}
