package localdisk

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	"github.com/kubernetes-csi/external-snapshotter/client/v8/informers/externalversions"
	snapshotlisters "github.com/kubernetes-csi/external-snapshotter/client/v8/listers/volumesnapshot/v1"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
)

// The finalizer and the annotation by which external-snapshotter's controller and the
// drivers' parts tell each other of a snapshot's end.
const (
	contentFinalizer = snapshotDomain + "volumesnapshotcontent-bound-protection"
	beingDeleted     = snapshotDomain + "volumesnapshot-being-deleted"
	snapshotDomain   = "snapshot.storage.kubernetes.io/"
)

// snapshotKindsPeriod is the time between two looks whether the kinds of snapshots
// are installed.
const snapshotKindsPeriod = 30 * time.Second

// followSnapshots takes and deletes the snapshots of this node's volumes, as the
// sidecar csi-snapshotter does for other drivers, until ctx ends. While the cluster has
// no such kinds nothing is watched.
func (p *Provisioner) followSnapshots(ctx context.Context) {
	for ctx.Err() == nil {
		if p.servesSnapshots() {
			if err := p.syncSnapshots(ctx); err != nil {
				p.kit.Log.WarnContext(ctx, "cannot take snapshots", "err", err)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(snapshotKindsPeriod):
		}
	}
}

// servesSnapshots reports whether the API has the kinds of external-snapshotter.
func (p *Provisioner) servesSnapshots() bool {
	_, err := p.snapshots.Discovery().ServerResourcesForGroupVersion(snapshotv1.SchemeGroupVersion.String())
	return err == nil
}

// syncSnapshots works on the cluster's VolumeSnapshotContents until ctx ends or their
// kind is removed.
func (p *Provisioner) syncSnapshots(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	factory := externalversions.NewSharedInformerFactory(p.snapshots, 0)
	contents := factory.Snapshot().V1().VolumeSnapshotContents()
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[string](firstRetry, lastRetry))
	enqueue := func(obj any) {
		if c, ok := obj.(*snapshotv1.VolumeSnapshotContent); ok && c.Spec.Driver == DriverName {
			queue.Add(c.Name)
		}
	}
	if _, err := contents.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: enqueue, UpdateFunc: func(_, obj any) { enqueue(obj) },
	}); err != nil {
		cancel()
		return fmt.Errorf("watch snapshots: %w", err)
	}
	var wg sync.WaitGroup
	defer func() { cancel(); queue.ShutDown(); factory.Shutdown(); wg.Wait() }()
	factory.Start(ctx.Done())
	wg.Go(func() {
		for p.syncNextContent(ctx, queue, contents.Lister()) {
		}
	})
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(snapshotKindsPeriod):
			if !p.servesSnapshots() {
				return nil
			}
		}
	}
}

// syncNextContent works on one object; false when the queue has ended.
func (p *Provisioner) syncNextContent(ctx context.Context, queue workqueue.TypedRateLimitingInterface[string], contents snapshotlisters.VolumeSnapshotContentLister) bool {
	name, stop := queue.Get()
	if stop {
		return false
	}
	defer queue.Done(name)
	c, err := contents.Get(name)
	if err == nil && p.nodeOfContent(c) == p.node {
		err = p.syncContent(ctx, c.DeepCopy())
	}
	if err != nil && !apierrors.IsNotFound(err) && ctx.Err() == nil {
		p.kit.Log.DebugContext(ctx, "cannot sync snapshot", "snapshot", name, "err", err)
		queue.AddRateLimited(name)
		return true
	}
	queue.Forget(name)
	return true
}

// nodeOfContent returns the node that has the snapshot, or the volume that it is to be
// taken of. What is on no node of the cluster is anybody's work, but one node's.
func (p *Provisioner) nodeOfContent(c *snapshotv1.VolumeSnapshotContent) string {
	node := ""
	switch source := &c.Spec.Source; {
	case c.Status != nil && c.Status.SnapshotHandle != nil:
		node = snapshotNode(*c.Status.SnapshotHandle)
	case source.SnapshotHandle != nil:
		node = snapshotNode(*source.SnapshotHandle)
	case source.VolumeHandle != nil:
		all, err := p.volumes.List(labels.Everything())
		if err != nil { // a lister over a store never fails
			return ""
		}
		if i := slices.IndexFunc(all, func(pv *corev1.PersistentVolume) bool { return handleOf(pv) == *source.VolumeHandle }); i >= 0 {
			node = nodeOf(all[i])
		}
	}
	if _, err := p.nodes.Get(node); err != nil {
		return p.pickNode(string(c.UID))
	}
	return node
}

// syncContent takes a snapshot, or deletes it.
func (p *Provisioner) syncContent(ctx context.Context, c *snapshotv1.VolumeSnapshotContent) error {
	_, ending := c.Annotations[beingDeleted]
	unbound := c.Spec.Source.SnapshotHandle != nil && c.Spec.VolumeSnapshotRef.UID == ""
	switch {
	case c.DeletionTimestamp != nil && (ending || unbound):
		return p.deleteSnapshot(ctx, c)
	case c.DeletionTimestamp != nil || c.Status != nil && c.Status.ReadyToUse != nil && *c.Status.ReadyToUse:
		return nil
	}
	s, err := p.takeSnapshot(ctx, c)
	if err != nil {
		message := "Failed to create snapshot: " + status.Convert(err).Message()
		p.tellOfSnapshot(c, "SnapshotCreationFailed", message)
		if c.Status == nil {
			c.Status = &snapshotv1.VolumeSnapshotContentStatus{}
		}
		if old := c.Status.Error; old != nil && old.Message != nil && *old.Message == message {
			return err // it is written already
		}
		c.Status.ReadyToUse, c.Status.Error = new(false), &snapshotv1.VolumeSnapshotError{Time: new(metav1.Now()), Message: &message}
	} else {
		c.Status = &snapshotv1.VolumeSnapshotContentStatus{
			SnapshotHandle: &s.SnapshotId, CreationTime: new(s.CreationTime.AsTime().UnixNano()), RestoreSize: &s.SizeBytes, ReadyToUse: &s.ReadyToUse,
		}
	}
	if _, e := p.snapshots.SnapshotV1().VolumeSnapshotContents().UpdateStatus(ctx, c, metav1.UpdateOptions{}); e != nil {
		return fmt.Errorf("write status of snapshot: %w", e)
	}
	return err
}

// takeSnapshot returns the snapshot that the object asks for. One that was made by hand
// must be there already.
func (p *Provisioner) takeSnapshot(ctx context.Context, c *snapshotv1.VolumeSnapshotContent) (*csi.Snapshot, error) {
	if handle := c.Spec.Source.SnapshotHandle; handle != nil {
		name := p.driver.findSnapshot(*handle)
		if name == "" {
			return nil, fmt.Errorf("node %s has no snapshot %s", p.node, *handle)
		}
		return p.driver.describeSnapshot(name)
	}
	if c.Spec.Source.VolumeHandle == nil {
		return nil, errors.New("the snapshot has no source")
	}
	req := &csi.CreateSnapshotRequest{Name: snapshotName(c), SourceVolumeId: *c.Spec.Source.VolumeHandle}
	if name := c.Spec.VolumeSnapshotClassName; name != nil {
		class, err := p.snapshots.SnapshotV1().VolumeSnapshotClasses().Get(ctx, *name, metav1.GetOptions{})
		if err != nil {
			return nil, fmt.Errorf("read class of snapshot: %w", err)
		}
		req.Parameters = withoutReserved(class.Parameters)
	}
	var got *csi.CreateSnapshotResponse
	err := p.retryWithRoom(ctx, func() (err error) {
		got, err = p.driver.CreateSnapshot(ctx, req)
		return err
	})
	return got.GetSnapshot(), err
}

// snapshotName returns the name under which csi-snapshotter would have the snapshot made.
func snapshotName(c *snapshotv1.VolumeSnapshotContent) string {
	return "snapshot-" + string(c.Spec.VolumeSnapshotRef.UID)
}

// deleteSnapshot deletes a snapshot, unless its policy is to keep it, and lets its
// object go.
func (p *Provisioner) deleteSnapshot(ctx context.Context, c *snapshotv1.VolumeSnapshotContent) error {
	if c.Spec.DeletionPolicy == snapshotv1.VolumeSnapshotContentDelete {
		id := p.node + "/" + snapshotName(c) // if it was made and not written down
		if c.Status != nil && c.Status.SnapshotHandle != nil {
			id = *c.Status.SnapshotHandle
		}
		if _, err := p.driver.DeleteSnapshot(ctx, &csi.DeleteSnapshotRequest{SnapshotId: id}); err != nil {
			p.tellOfSnapshot(c, "SnapshotDeleteError", "Failed to delete snapshot: "+status.Convert(err).Message())
			return err //nolint:wrapcheck // says what is wrong
		}
	}
	i := slices.Index(c.Finalizers, contentFinalizer)
	if i < 0 {
		return nil
	}
	c.Finalizers = slices.Delete(c.Finalizers, i, i+1)
	if _, err := p.snapshots.SnapshotV1().VolumeSnapshotContents().Update(ctx, c, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("release snapshot: %w", err)
	}
	return nil
}

// tellOfSnapshot records a warning about a VolumeSnapshotContent.
func (p *Provisioner) tellOfSnapshot(c *snapshotv1.VolumeSnapshotContent, reason, message string) {
	ref := &corev1.ObjectReference{APIVersion: snapshotv1.SchemeGroupVersion.String(), Kind: "VolumeSnapshotContent", Name: c.Name, UID: c.UID}
	p.kit.Recorder.Eventf(ref, nil, corev1.EventTypeWarning, reason, "Snapshotting", "%s", message)
}
