package localdisk

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	snapshots "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"skein.dev/skein/api/component"
)

// Provisioner makes volumes on this node for claims that were scheduled to it,
// lets them grow, and deletes them a grace period after their claims. Every node has
// one; none does another's work unless that node has left the cluster.
type Provisioner struct {
	kit       component.Kit
	snapshots snapshots.Interface
	driver    *Driver
	node      string

	claims  corelisters.PersistentVolumeClaimLister
	volumes corelisters.PersistentVolumeLister
	nodes   corelisters.NodeLister
	classes storagelisters.StorageClassLister
	watched []cache.SharedIndexInformer

	queue workqueue.TypedRateLimitingInterface[objectKey]
	// classChanged holds one value after a storage class came, changed or went.
	classChanged chan struct{}

	synced   atomic.Bool // the informers have been filled
	released firstSeen
	room     sync.Mutex // held while volumes are deleted for their room
}

// objectKey names a claim, or a volume when it has no namespace.
type objectKey struct{ namespace, name string }

// workers limits the objects that are worked on at the same time: to copy a volume takes as
// long as its disk needs.
const workers = 4

// Delays between attempts at one object.
const (
	firstRetry = 200 * time.Millisecond
	lastRetry  = 2 * time.Minute
)

// NewProvisioner returns the provisioner of the driver's node. Its informers
// are kit's; all is a client of the same user for the kinds of external-snapshotter.
func NewProvisioner(kit component.Kit, all snapshots.Interface, d *Driver) (*Provisioner, error) {
	if kit.Client == nil || kit.Informers == nil || kit.Recorder == nil || all == nil {
		return nil, errors.New("localdisk: provisioner needs clients, informers and recorder")
	}
	if kit.Log == nil {
		kit.Log = slog.New(slog.DiscardHandler)
	}
	core, storage := kit.Informers.Core().V1(), kit.Informers.Storage().V1()
	return &Provisioner{
		kit: kit, snapshots: all, driver: d, node: d.cfg.NodeID, classChanged: make(chan struct{}, 1),
		claims: core.PersistentVolumeClaims().Lister(), volumes: core.PersistentVolumes().Lister(),
		nodes: core.Nodes().Lister(), classes: storage.StorageClasses().Lister(),
		watched: []cache.SharedIndexInformer{
			core.PersistentVolumeClaims().Informer(), core.PersistentVolumes().Informer(), core.Nodes().Informer(), storage.StorageClasses().Informer(),
		},
	}, nil
}

// Run provisions until ctx ends.
func (p *Provisioner) Run(ctx context.Context) error {
	p.queue = workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[objectKey](firstRetry, lastRetry))
	synced := make([]cache.InformerSynced, 0, len(p.watched))
	for _, i := range p.watched {
		r, err := i.AddEventHandler(p.eventHandler())
		if err != nil && ctx.Err() != nil {
			return nil // informers that have stopped take no handlers
		}
		if err != nil {
			return fmt.Errorf("watch claims and volumes: %w", err)
		}
		defer func() { _ = i.RemoveEventHandler(r) }() // fails only after the informer has stopped
		synced = append(synced, r.HasSynced)
	}
	if !cache.WaitForCacheSync(ctx.Done(), synced...) {
		return nil
	}
	p.synced.Store(true)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { p.watchDisk(ctx) })
	wg.Go(func() { p.followSnapshots(ctx) })
	for range workers {
		wg.Go(func() {
			for p.syncNext(ctx) {
			}
		})
	}
	<-ctx.Done()
	p.queue.ShutDown()
	return nil
}

func (p *Provisioner) eventHandler() cache.ResourceEventHandler {
	return cache.ResourceEventHandlerFuncs{
		AddFunc:    p.enqueueObject,
		UpdateFunc: func(_, obj any) { p.enqueueObject(obj) },
		DeleteFunc: func(obj any) {
			if missed, ok := obj.(cache.DeletedFinalStateUnknown); ok {
				obj = missed.Obj
			}
			if class, ok := obj.(*storagev1.StorageClass); ok {
				p.enqueueObject(class)
			}
			if pv, ok := obj.(*corev1.PersistentVolume); ok {
				p.enqueueObject(pv)
			}
			if n, ok := obj.(*corev1.Node); ok { // its volumes are somebody else's now
				p.kit.Log.Debug("node has left, looking for its volumes", "node", n.Name)
				for _, i := range p.watched[:2] { // claims and volumes
					for _, obj := range i.GetStore().List() {
						p.enqueueObject(obj)
					}
				}
			}
		},
	}
}

// enqueueObject has the object looked at, if it can be of this driver.
func (p *Provisioner) enqueueObject(obj any) {
	switch o := obj.(type) {
	case *storagev1.StorageClass:
		if o.Provisioner != DriverName {
			return
		}
		select {
		case p.classChanged <- struct{}{}:
		default:
		}
	case *corev1.PersistentVolumeClaim:
		if provisionerOf(o) == DriverName || waitsForLocalPath(o) {
			p.queue.Add(objectKey{o.Namespace, o.Name})
		}
	case *corev1.PersistentVolume:
		if o.Spec.CSI != nil && o.Spec.CSI.Driver == DriverName {
			p.queue.Add(objectKey{name: o.Name})
		}
	}
}

// syncNext works on one object; false when the queue has ended.
func (p *Provisioner) syncNext(ctx context.Context) bool {
	key, stop := p.queue.Get()
	if stop {
		return false
	}
	defer p.queue.Done(key)
	sync := p.syncClaim
	if key.namespace == "" {
		sync = p.syncVolume
	}
	if err := sync(ctx, key); err != nil && ctx.Err() == nil {
		p.kit.Log.DebugContext(ctx, "cannot sync local volume", "object", key.namespace+"/"+key.name, "err", err)
		p.queue.AddRateLimited(key)
		return true
	}
	p.queue.Forget(key)
	return true
}

// syncClaim makes a claim's volume here, or lets it grow.
func (p *Provisioner) syncClaim(ctx context.Context, key objectKey) error {
	claim, err := p.claims.PersistentVolumeClaims(key.namespace).Get(key.name)
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read claim: %w", err)
	}
	if claim.DeletionTimestamp != nil {
		return nil
	}
	if waitsForLocalPath(claim) {
		return p.ensureLocalPath(ctx)
	}
	if claim.Spec.VolumeName != "" {
		pv, err := p.volumes.Get(claim.Spec.VolumeName)
		switch {
		case err != nil || nodeOf(pv) != p.node:
			return nil //nolint:nilerr // the volume's own event comes here, too
		case wantsGrowth(claim, pv):
			return p.growVolume(ctx, claim, pv)
		case hasGrownUnnoticed(claim, pv):
			return p.announceGrowth(ctx, claim)
		}
		return nil
	}
	class, err := p.classes.Get(classOf(claim))
	if err != nil {
		return fmt.Errorf("read storage class: %w", err)
	}
	if class.Provisioner != DriverName {
		return nil // users can write the claim's annotation, and quotas are by class
	}
	if claim.Spec.DataSourceRef != nil {
		return p.syncCopy(ctx, claim, class)
	}
	node := claim.Annotations[selectedNode]
	if node == "" && !waitsForPod(class) {
		if node = p.pickNodeFor(class, string(claim.UID)); node == "" && p.pickNode(string(claim.UID)) == p.node {
			err := errors.New("no node with local volumes is in its allowedTopologies")
			p.tellOfFailure(claim, class, err)
			return err
		}
	}
	if _, err := p.nodes.Get(node); node != "" && apierrors.IsNotFound(err) && p.pickNode(string(claim.UID)) == p.node {
		return p.releaseNode(ctx, claim) // it left before it made the volume
	}
	if node != p.node {
		return nil
	}
	return p.createVolume(ctx, claim, class, nil)
}

// syncVolume reclaims a volume that nobody claims any more.
func (p *Provisioner) syncVolume(ctx context.Context, key objectKey) error {
	pv, err := p.volumes.Get(key.name)
	if apierrors.IsNotFound(err) {
		p.released.forgetVolume(key.name)
		return nil
	}
	if err != nil {
		return fmt.Errorf("read volume: %w", err)
	}
	if ref := pv.Spec.ClaimRef; ref != nil && pv.Status.Phase == corev1.VolumeBound { // the claim may want to grow
		if c, err := p.claims.PersistentVolumeClaims(ref.Namespace).Get(ref.Name); err == nil {
			p.enqueueObject(c)
		}
	}
	again, err := p.reclaimVolume(ctx, pv)
	if again > 0 {
		p.queue.AddAfter(key, again)
	}
	return err
}

// pickNode returns the node that does what is no particular node's work: the
// same for all who ask, and spread by key.
func (p *Provisioner) pickNode(key string) string {
	all, err := p.nodes.List(labels.Everything())
	if err != nil { // a lister over a store never fails
		return ""
	}
	return chooseNodeByHash(key, all)
}

// pickNodeFor returns the node that makes a volume of a class for which no pod chooses one.
func (p *Provisioner) pickNodeFor(class *storagev1.StorageClass, key string) string {
	all, err := p.nodes.List(labels.Everything())
	if err != nil { // a lister over a store never fails
		return ""
	}
	return chooseNodeByHash(key, slices.DeleteFunc(all, func(n *corev1.Node) bool { return !allowsNode(class, n) }))
}

func classOf(c *corev1.PersistentVolumeClaim) string {
	if c.Spec.StorageClassName == nil {
		return ""
	}
	return *c.Spec.StorageClassName
}

func waitsForPod(c *storagev1.StorageClass) bool {
	return c.VolumeBindingMode != nil && *c.VolumeBindingMode == storagev1.VolumeBindingWaitForFirstConsumer
}
