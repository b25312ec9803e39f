// Package sched assigns pods to nodes, as kube-scheduler does.
//
// Its invariant: a decision is made on an immutable snapshot that contains
// all earlier decisions of this scheduler, and every binding carries the fence
// of the epoch under which it was decided.
package sched

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"strconv"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/role"
)

// Config configures a Scheduler.
type Config struct {
	Kit component.Kit
	// Name is the schedulerName of the pods to schedule while there is no configuration; "":
	// default-scheduler.
	Name string
	// ConfigMaps shows the ConfigMap with the KubeSchedulerConfiguration, if there is one (package
	// setting names it); nil: the defaults hold.
	ConfigMaps cache.SharedIndexInformer
	// Volumes turns volume rules on: the API must serve persistent volumes,
	// their claims and storage classes. Without it pods are scheduled as if
	// they had no claims.
	Volumes bool
	// MinRevision returns the revision at which a fence was assigned, which the
	// local replica has applied already; the first decision waits until every
	// informer shows it, but no longer than two seconds, because the informer of
	// a kind without writes learns of revisions only by bookmarks. Nil or 0: the
	// informers' first sync is enough.
	MinRevision func(role.Fence) uint64
	// Binds bounds the bindings that are made at the same time; 0 means 32.
	Binds int
}

// Scheduler decides and binds while its role is held.
type Scheduler struct {
	cfg             Config
	pods            cache.SharedIndexInformer
	nodes           cache.SharedIndexInformer
	namespaces      cache.SharedIndexInformer
	podGroups       cache.SharedIndexInformer
	budgetInformer  cache.SharedIndexInformer
	serviceInformer cache.SharedIndexInformer

	volumes     *volumeSource // nil without Config.Volumes
	devices     *deviceSource
	seed        maphash.Seed
	metrics     *schedulerMetrics
	configCache configCache
	running     atomic.Pointer[session] // nil while the role is not held
}

// volumeSource lists volumes, their claims and classes.
type volumeSource struct {
	informers  []cache.SharedIndexInformer
	claims     corelisters.PersistentVolumeClaimLister
	volumes    corelisters.PersistentVolumeLister
	classes    storagelisters.StorageClassLister
	drivers    storagelisters.CSIDriverLister
	capacities storagelisters.CSIStorageCapacityLister
	csiNodes   storagelisters.CSINodeLister
}

// Heartbeat is the longest pause between two calls of progress.
const Heartbeat = 400 * time.Millisecond

// New takes its informers from the kit; the caller starts the factory
// afterwards.
func New(cfg Config) (*Scheduler, error) {
	kit := cfg.Kit
	if kit.Client == nil || kit.Informers == nil || kit.Recorder == nil || kit.Log == nil {
		return nil, errors.New("scheduler: a complete kit is required")
	}
	if cfg.Name == "" {
		cfg.Name = corev1.DefaultSchedulerName
	}
	if cfg.Binds == 0 {
		cfg.Binds = 32
	}
	core, budgets := kit.Informers.Core().V1(), kit.Informers.Policy().V1().PodDisruptionBudgets()
	s := &Scheduler{
		cfg: cfg, seed: maphash.MakeSeed(), metrics: newSchedulerMetrics(),
		podGroups: kit.Informers.Scheduling().V1beta1().PodGroups().Informer(),
		pods:      core.Pods().Informer(), nodes: core.Nodes().Informer(), namespaces: core.Namespaces().Informer(),
		budgetInformer:  budgets.Informer(),
		serviceInformer: core.Services().Informer(),
		devices:         newDeviceSource(kit.Informers),
	}
	if cfg.Volumes {
		storage := kit.Informers.Storage().V1()
		classes, drivers, capacities := storage.StorageClasses(), storage.CSIDrivers(), storage.CSIStorageCapacities()
		csiNodes := storage.CSINodes()
		s.volumes = &volumeSource{
			informers: []cache.SharedIndexInformer{
				core.PersistentVolumeClaims().Informer(), core.PersistentVolumes().Informer(), classes.Informer(),
				drivers.Informer(), capacities.Informer(), csiNodes.Informer(),
			},
			claims: core.PersistentVolumeClaims().Lister(), volumes: core.PersistentVolumes().Lister(), classes: classes.Lister(),
			drivers: drivers.Lister(), capacities: capacities.Lister(), csiNodes: csiNodes.Lister(),
		}
	}
	return s, errors.Join(component.IndexSelectors(s.serviceInformer), component.IndexSelectors(s.budgetInformer))
}

// allInformers returns every informer that decisions depend on.
func (s *Scheduler) allInformers() []cache.SharedIndexInformer {
	all := []cache.SharedIndexInformer{s.pods, s.nodes, s.namespaces, s.podGroups, s.budgetInformer, s.serviceInformer}
	if s.cfg.ConfigMaps != nil {
		all = append(all, s.cfg.ConfigMaps)
	}
	if s.volumes != nil {
		all = append(all, s.volumes.informers...)
	}
	return append(all, s.devices.listInformers()...)
}

// Run schedules under the fence until ctx ends and returns nil; none of its
// goroutines survives it. progress (may be nil) is called at least every
// Heartbeat as long as decisions go on. An error means that the role had
// better move. Run may be called again for a later epoch.
func (s *Scheduler) Run(ctx context.Context, fence role.Fence, progress func()) error {
	if progress == nil {
		progress = func() {}
	}
	ctx = role.WithFence(ctx, fence)
	if !s.waitForSync(ctx, fence, progress) {
		return nil
	}
	r := newSession(s, progress)
	if s.cfg.MinRevision != nil {
		r.assignedAt = s.cfg.MinRevision(fence)
	}
	s.running.Store(r)
	defer s.running.Store(nil)
	defer r.asyncCalls.Wait()
	undo, err := r.addEventHandlers(ctx)
	defer undo()
	if err != nil {
		return fmt.Errorf("watch the cluster: %w", err)
	}
	s.cfg.Kit.Log.InfoContext(ctx, "starting scheduler", "fence", fence.String(), "nodes", len(s.nodes.GetStore().ListKeys()))
	r.schedulePods(ctx)
	return nil
}

// maxInformerLag bounds the wait for informers that have synced to show a
// revision that the replica they read has applied.
const maxInformerLag = 2 * time.Second

// waitForSync waits until the informers have synced and show the fence's
// revision, or maxInformerLag is over. It returns false if ctx ended.
func (s *Scheduler) waitForSync(ctx context.Context, fence role.Fence, progress func()) bool {
	var rev uint64
	if s.cfg.MinRevision != nil {
		rev = s.cfg.MinRevision(fence)
	}
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	var since time.Time
	for i := 0; ; i++ {
		synced, shown := true, true
		for _, inf := range s.allInformers() {
			n, err := strconv.ParseUint(inf.GetIndexer().LastStoreSyncResourceVersion(), 10, 64)
			synced = synced && inf.HasSynced()
			shown = shown && (rev == 0 || (err == nil && n >= rev))
		}
		if synced && since.IsZero() {
			since = time.Now()
		}
		if synced && (shown || time.Since(since) > maxInformerLag) {
			return true
		}
		if i%10 == 0 {
			progress()
		}
		select {
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
	}
}
