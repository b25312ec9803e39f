package kubelet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	listers "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/kubelet/cgroup"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/csi"
	"skein.dev/skein/kubelet/images"
	"skein.dev/skein/kubelet/localapi"
	"skein.dev/skein/kubelet/pinning"
	"skein.dev/skein/kubelet/podstatus"
	"skein.dev/skein/kubelet/spec"
	"skein.dev/skein/kubelet/topology"
	"skein.dev/skein/kubelet/userns"
	"skein.dev/skein/kubelet/volume"
)

// Kubelet runs the pods that are bound to this node.
type Kubelet struct {
	cfg          Config
	log          *slog.Logger
	runtime      *cri.Client
	volumes      *volume.Set
	csi          *csi.Plugins
	devices      *podDevices
	podsAPI      localapi.Pods
	users        *userns.Ranges
	objects      *objectReader
	status       *podstatus.Writer
	static       *staticPods
	node         *nodeSyncer
	images       *images.Puller
	certificates *certificateClient
	evictions    *evictionManager
	volumeMeter  *volumeMeter
	metrics      *kubeletMetrics
	metricsPaths atomic.Pointer[http.ServeMux] // while the node API is served

	podLister     listers.PodLister
	serviceLister listers.ServiceLister
	informers     []watchedInformer
	references    *referenceWatcher // nil unless Config.Standalone is set

	cgroups        *cgroup.Tree // set by Run, before any worker
	resolver       spec.Resolver
	memoryCapacity int64

	admitMu sync.Mutex // held while one pod is admitted

	aligner           *topology.Aligner // gives an admitted pod its CPUs, memory and devices
	pinned            *pinning.Pool
	sharedCPUsChanged chan struct{}

	workers *podWorkers
	// haltedStages is how many stages of [Kubelet.HaltPods] have begun.
	haltedStages atomic.Int32
}

// watchedInformer is an informer that must be synced before pods run, with the
// handler for its events.
type watchedInformer struct {
	informer cache.SharedIndexInformer
	handler  cache.ResourceEventHandler // may be nil
}

// New checks the configuration and requests its informers. It starts nothing;
// Run does.
func New(cfg Config) (*Kubelet, error) {
	if err := cfg.validateAndDefault(); err != nil {
		return nil, err
	}
	k := &Kubelet{cfg: cfg, log: cfg.Kit.Log, metrics: newKubeletMetrics()}
	k.workers = &podWorkers{k: k, byUID: map[types.UID]*podWorker{}}
	// Static pods run before the others have workers: until then, too, a pod that is not known may exist.
	k.cfg.Kit.ReplicaVerified = func() bool { return k.workers.started.Load() && cfg.Kit.ReplicaVerified() }
	k.runtime = cri.New(cfg.CRIEndpoint, cfg.NodeName)
	k.runtime.RequestTimeout = cfg.Settings.RuntimeRequestTimeout.Duration
	k.objects = &objectReader{client: cfg.Kit.Client}
	k.node = newNodeSyncer(&k.cfg, k.runtime)
	k.certificates = newCertificateClient(&k.cfg, k.workers.syncPodsWithTrustBundles)
	var err error
	k.csi, err = csi.New(csi.Config{
		NodeName: cfg.NodeName, RootDir: cfg.RootDir, PodsDir: cfg.podsDir(), Client: cfg.Kit.Client, Token: k.objects.Token,
		Registered: k.workers.syncPodsWithDriverVolumes, InUseChanged: k.node.requestSync, Log: k.log,
	})
	if err != nil {
		return nil, err
	}
	k.node.volumesInUse = k.csi.InUse
	if k.devices, err = newPodDevices(k); err != nil {
		return nil, err
	}
	k.volumes, err = volume.New(volume.Config{
		Root: cfg.podsDir(), Memory: filepath.Join(cfg.RootDir, "memory"), Objects: k.objects, Certificates: k.certificates,
		Allocatable: k.node.nodeAllocatable, NodeLabels: k.node.nodeLabels, CSI: k.csi, Mounted: k.metrics.recordMount, Log: k.log,
	})
	if err != nil {
		return nil, err
	}
	k.volumeMeter = &volumeMeter{k: k, pods: map[types.UID]*volumeFigures{}}
	k.users = userns.New(k.volumes.PodDir)
	k.images = k.newPuller()
	if k.evictions, err = newEvictionManager(k); err != nil {
		return nil, err
	}
	k.node.evictions, k.evictions.images.Policy = k.evictions, cfg.imageCollection()
	if err := k.divideMachine(k.devices.plugins); err != nil {
		return nil, err
	}
	core := cfg.Kit.Informers.Core().V1()
	k.podLister, k.serviceLister = core.Pods().Lister(), core.Services().Lister()
	k.node.lister = core.Nodes().Lister()
	if cfg.Standalone {
		k.references = newReferenceWatcher(cfg.Kit.Client, k.workers.syncPodsReferringTo)
	}
	k.informers = []watchedInformer{
		{core.Pods().Informer(), k.workers.podHandler()},
		{core.Nodes().Informer(), k.node.eventHandler()},
		{core.Services().Informer(), nil},
	}
	if !cfg.Standalone {
		k.informers = append(k.informers, watchedInformer{core.ConfigMaps().Informer(), k.workers.objectHandler(spec.ConfigMap)},
			watchedInformer{core.Secrets().Informer(), k.workers.objectHandler(spec.Secret)},
			watchedInformer{core.PersistentVolumeClaims().Informer(), k.workers.objectHandler(spec.Claim)})
	}
	return k, nil
}

// addEventHandlers registers the event handlers until stop is called. The
// functions in synced report whether an informer and its handler have seen the
// whole initial list.
func (k *Kubelet) addEventHandlers() (synced []cache.InformerSynced, stop func(), err error) {
	var ends []func()
	stop = func() {
		for _, end := range ends {
			end()
		}
	}
	for _, w := range k.informers {
		synced = append(synced, w.informer.HasSynced)
		if w.handler == nil {
			continue
		}
		r, err := w.informer.AddEventHandler(w.handler)
		if err != nil {
			stop()
			return nil, nil, fmt.Errorf("add event handler: %w", err)
		}
		synced = append(synced, r.HasSynced)
		ends = append(ends, func() { _ = w.informer.RemoveEventHandler(r) }) // it fails only after the informer has stopped
	}
	return synced, stop, nil
}

// Run registers the node and runs its pods until ctx ends; the containers go on
// running. It returns an error when it cannot start or the node API fails, and
// may be called again after it has returned.
func (k *Kubelet) Run(ctx context.Context) error {
	if err := k.runtime.Open(); err != nil {
		return err
	}
	defer func() { _ = k.runtime.Close() }() // only a connection
	if err := k.prepareNode(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	defer wg.Wait()
	k.status = podstatus.New(k.cfg.Kit.Client, k.podLister, k.log)
	k.static = newStaticPods(k)
	synced, unwatch, err := k.addEventHandlers()
	if err != nil && ctx.Err() != nil {
		return contextFailure(ctx) // informers that have stopped accept no handlers
	}
	if err != nil {
		return err
	}
	defer unwatch()
	wg.Go(func() { k.node.run(ctx) })
	wg.Go(func() { k.serveHealthz(ctx) })
	if k.cfg.Listen != "-" {
		wg.Go(func() {
			if err := k.serveNodeAPI(ctx); err != nil {
				cancel(err)
			}
		})
	}
	k.static.start(ctx, &wg, synced) // before the informers are filled: a worker may reach no API
	events, state := make(chan types.UID), make(chan bool)
	wg.Go(func() { k.streamRuntimeEvents(ctx, events, state) })
	wg.Go(func() { k.watchRuntime(ctx, events, state) })
	wg.Go(func() { k.rotateLogs(ctx) })
	if !cache.WaitForCacheSync(ctx.Done(), synced...) {
		return contextFailure(ctx)
	}
	wg.Go(func() { k.status.Run(ctx) })
	wg.Go(func() {
		if err := k.runPlugins(ctx); err != nil {
			cancel(err)
		}
	})
	if k.references != nil {
		k.references.enableWatches(ctx)
		wg.Go(func() { k.references.waitUntilWatchesEnd(ctx) })
	}
	k.workers.startAll(ctx, &wg)
	k.serveSockets(ctx, &wg)
	wg.Go(func() { k.static.mirrors.run(ctx) })
	wg.Go(func() { k.followSharedCPUs(ctx) })
	wg.Go(func() { k.followClock(ctx) })
	wg.Go(func() { k.delayShutdowns(ctx) })
	wg.Go(func() { k.evictions.enforceDiskLimits(ctx) })
	wg.Go(func() { k.watchVolumeHealth(ctx) })
	wg.Go(func() { k.certificates.run(ctx) })
	<-ctx.Done()
	k.workers.refuseNewWorkers()
	return contextFailure(ctx)
}

// contextFailure returns why ctx ended, nil if it was cancelled or ran out of
// time.
func contextFailure(ctx context.Context) error {
	if err := context.Cause(ctx); err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

// prepareNode makes the kubelet's directories and cgroups, and reads what an
// earlier kubelet left in them.
func (k *Kubelet) prepareNode(ctx context.Context) error {
	for _, d := range []struct {
		path string
		mode os.FileMode
	}{{k.cfg.RootDir, 0o750}, {k.cfg.podsDir(), 0o750}, {k.cfg.LogDir, 0o755}} {
		if err := atomicfile.MkdirAll(d.path, d.mode); err != nil {
			return fmt.Errorf("create directory: %w", err)
		}
	}
	for _, dir := range []string{k.cfg.RootDir, k.cfg.podsDir()} { // MkdirAll leaves existing ones as they are
		if err := os.Chmod(dir, 0o750); err != nil {
			return fmt.Errorf("restrict directory: %w", err)
		}
	}
	tree, err := cgroup.Open(k.cfg.CgroupRoot)
	if err != nil {
		return err
	}
	k.cgroups = tree
	k.resolver = spec.Resolver{Domain: k.cfg.ClusterDomain}
	for _, ip := range k.cfg.ClusterDNS {
		k.resolver.Cluster = append(k.resolver.Cluster, ip.String())
	}
	capacity := k.node.nodeCapacity()
	k.memoryCapacity = capacity.Memory().Value()
	pods, err := k.volumes.Pods()
	if err != nil {
		return err
	}
	if err := k.users.Load(pods); err != nil {
		k.log.WarnContext(ctx, "cannot read a pod's user namespace", "err", err)
	}
	if err := k.devices.loadRecords(); err != nil {
		k.log.ErrorContext(ctx, "cannot read device records, no pod will get devices", "err", err)
	}
	if err := k.images.Load(); err != nil {
		k.log.WarnContext(ctx, "cannot read image pull records, every pod may use all images", "err", err)
	}
	if err := k.pinned.Load(); err != nil {
		k.log.WarnContext(ctx, "pods lose their exclusive CPUs or memory", "err", err)
	}
	if err := k.ensureQOSCgroups(nil); err != nil {
		return err
	}
	return k.enforceReservations(ctx)
}

// specNode returns the properties of the node that package spec needs.
func (k *Kubelet) specNode() spec.Node {
	return spec.Node{
		Name: k.cfg.NodeName, Resolver: k.resolver, CgroupRoot: k.cfg.CgroupRoot, Unified: k.cgroups.Unified(),
		Memory: k.memoryCapacity, LogDir: k.cfg.LogDir, SeccompRoot: filepath.Join(k.cfg.RootDir, "seccomp"),
		SeccompDefault: isTrue(k.cfg.Settings.SeccompDefault), Sysctls: k.cfg.Settings.DefaultPodSysctls, Tuning: k.cfg.limitTuning(),
		HugePages: k.node.machine.listHugePages(), Swap: k.podSwap(),
	}
}

// systemdResolvConf lists the name servers that systemd-resolved uses itself.
// The /etc/resolv.conf that it writes has only its own loopback address, which
// pods cannot reach.
const systemdResolvConf = "/run/systemd/resolve/resolv.conf"

// readResolvConf returns the node's resolver configuration. It is read for each
// pod, because the file changes with the machine's networks.
func (k *Kubelet) readResolvConf() (*runtimeapi.DNSConfig, error) {
	host, err := spec.ReadResolvConf(*k.cfg.Settings.ResolverConfig)
	if err != nil || !spec.OnlyLoopback(host) {
		return host, err
	}
	if real, err := spec.ReadResolvConf(systemdResolvConf); err == nil && len(real.Servers) > 0 {
		return real, nil
	}
	return host, nil
}

// specNodeFor returns specNode with what belongs to one pod: the resolver
// configuration as it is now, and the ids of its user namespace, which are
// allocated here.
func (k *Kubelet) specNodeFor(pod *corev1.Pod) (spec.Node, error) {
	n := k.specNode()
	var err error
	if n.Resolver.Host, err = k.readResolvConf(); err != nil || spec.HostUsers(pod) {
		return n, err
	}
	n.FirstID, err = k.users.Take(pod.UID)
	return n, err
}

// removePodDir unmounts the pod's volumes and removes its directory.
func (k *Kubelet) removePodDir(ctx context.Context, uid types.UID) error {
	if err := k.volumes.Remove(ctx, uid); err != nil {
		return err
	}
	k.users.Release(uid)
	return nil
}

// Clean removes the kubelet's cgroups and mounts. It is for a node whose
// containers have been removed; cgroups that still have processes stay.
func (k *Kubelet) Clean(ctx context.Context) error {
	tree, err := cgroup.Open(k.cfg.CgroupRoot)
	if err != nil {
		return err
	}
	return errors.Join(k.volumes.Clean(ctx), tree.Remove(k.allPodsCgroup()))
}

// isBoundHere reports whether the pod is bound to this node.
func (k *Kubelet) isBoundHere(pod *corev1.Pod) bool { return pod.Spec.NodeName == k.cfg.NodeName }
