package dnsaddon

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
)

// dirtyObject is a changed object that the index must take over.
type dirtyObject struct {
	kind objectKind
	key  string // "namespace/name"
}

type objectKind int

const (
	serviceKind objectKind = iota
	podKind
	corefileKind
)

// indexFeeder updates the index from the informers. Only its run writes to the
// index.
type indexFeeder struct {
	peer        member.Name
	view        member.View
	index       *index
	imports     *index            // of clusterset.local
	importNames map[string]string // by the key of the derived Service
	services    corelisters.ServiceLister
	pods        corelisters.PodLister
	config      *configFollower
	slices      cache.Indexer
	synced      []cache.InformerSynced
	dirty       *component.Dirty[dirtyObject]
}

func newFeeder(c Config, x, imports *index, follow func(*corefile)) (*indexFeeder, error) {
	svc := c.Kit.Informers.Core().V1().Services()
	pods := c.Kit.Informers.Core().V1().Pods()
	configs := c.Kit.Informers.Core().V1().ConfigMaps()
	eps := c.Kit.Informers.Discovery().V1().EndpointSlices().Informer()
	f := &indexFeeder{
		peer: c.Kit.Peer, view: c.View, index: x, imports: imports, importNames: map[string]string{},
		services: svc.Lister(), pods: pods.Lister(), slices: eps.GetIndexer(),
		dirty: component.NewDirty[dirtyObject](),
		config: &configFollower{
			shared: configs.Lister().ConfigMaps(configNamespace), domain: c.Domain, own: c.Addresses, apply: follow, applied: make(chan struct{}, 1),
			speaker:  component.Speaker{Self: c.Kit.Peer, View: c.View, Nodes: c.Kit.Informers.Core().V1().Nodes().Lister()},
			recorder: c.Kit.Recorder, log: c.Kit.Log,
		},
	}
	if c.Kit.Client != nil {
		f.config.client = c.Kit.Client.CoreV1().ConfigMaps(configNamespace)
	}
	if err := component.IndexSlices(eps); err != nil {
		return nil, err
	}
	for _, in := range []struct {
		informer cache.SharedIndexInformer
		handler  cache.ResourceEventHandler
	}{
		{svc.Informer(), f.newHandler(serviceKind, component.ObjectKey)},
		{eps, f.newHandler(serviceKind, component.ServiceKey)},
		{pods.Informer(), cache.FilteringResourceEventHandler{FilterFunc: f.isLocalPod, Handler: f.newHandler(podKind, component.ObjectKey)}},
		{configs.Informer(), cache.FilteringResourceEventHandler{FilterFunc: isConfigMap, Handler: f.newHandler(corefileKind, component.ObjectKey)}},
	} {
		reg, err := in.informer.AddEventHandler(in.handler)
		if err != nil {
			return nil, fmt.Errorf("watch for names: %w", err)
		}
		f.synced = append(f.synced, reg.HasSynced)
	}
	return f, nil
}

// isLocalPod reports whether a pod can send questions to this peer: the cluster
// DNS address is local to each machine.
func (f *indexFeeder) isLocalPod(obj any) bool {
	if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = gone.Obj
	}
	p, ok := obj.(*corev1.Pod)
	return ok && p.Spec.NodeName == string(f.peer) && !p.Spec.HostNetwork
}

func (f *indexFeeder) newHandler(k objectKind, key func(any) string) cache.ResourceEventHandler {
	return cache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { f.markDirty(dirtyObject{k, key(o)}) },
		UpdateFunc: func(old, o any) {
			if k == podKind && samePodAddrs(old, o) {
				return
			}
			f.markDirty(dirtyObject{k, key(o)})
			if before := key(old); before != key(o) {
				f.markDirty(dirtyObject{k, before})
			}
		},
		DeleteFunc: func(o any) { f.markDirty(dirtyObject{k, key(o)}) },
	}
}

func samePodAddrs(a, b any) bool {
	p, ok := a.(*corev1.Pod)
	q, also := b.(*corev1.Pod)
	return ok && also && slices.Equal(podAddrs(p), podAddrs(q))
}

// podAddrs returns the addresses that a pod uses, none once it has ended.
func podAddrs(p *corev1.Pod) []netip.Addr {
	if p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
		return nil
	}
	var out []netip.Addr
	for _, ip := range p.Status.PodIPs {
		if a, err := netip.ParseAddr(ip.IP); err == nil {
			out = append(out, a.Unmap())
		}
	}
	return out
}

func (f *indexFeeder) markDirty(i dirtyObject) {
	if i.key != "" {
		f.dirty.Add(i)
	}
}

// run updates the index until ctx ends and calls filled after each pass. The
// informers must have synced.
func (f *indexFeeder) run(ctx context.Context, filled func()) error {
	dead := map[member.Name]bool{}
	podIPs := map[string][]netip.Addr{}
	defer f.config.watchCustom(ctx, func() { f.dirty.Add(dirtyObject{kind: corefileKind}) })()
	// An earlier run may have ended with changes pending: take everything over.
	if err := f.markAllServicesDirty(); err != nil {
		return err
	}
	for {
		var members <-chan struct{}
		if f.view != nil {
			members = f.view.Changed()
			if now := deadPeers(f.view); !maps.Equal(now, dead) {
				dead = now
				if err := f.markAllServicesDirty(); err != nil {
					return err
				}
			}
		}
		for i := range f.dirty.Take() {
			var err error
			switch i.kind {
			case podKind:
				err = f.updatePod(i.key, podIPs)
			case corefileKind:
				f.config.update(ctx)
			default:
				err = f.updateService(i.key, dead)
			}
			if err != nil {
				return err
			}
		}
		filled()
		select {
		case <-ctx.Done():
			return nil
		case <-f.dirty.Wake():
		case <-members:
		}
	}
}

func deadPeers(v member.View) map[member.Name]bool {
	dead := map[member.Name]bool{}
	for _, m := range v.Peers() {
		if m.State == member.Dead {
			dead[m.Name] = true
		}
	}
	return dead
}

func (f *indexFeeder) markAllServicesDirty() error {
	all, err := f.services.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	for _, s := range all {
		f.markDirty(dirtyObject{key: s.Namespace + "/" + s.Name})
	}
	pods, err := f.pods.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list pods: %w", err)
	}
	for _, p := range pods {
		if f.isLocalPod(p) {
			f.markDirty(dirtyObject{kind: podKind, key: p.Namespace + "/" + p.Name})
		}
	}
	return nil
}

// updateService replaces the records of one service.
func (f *indexFeeder) updateService(key string, dead map[member.Name]bool) error {
	namespace, name, _ := strings.Cut(key, "/")
	at := strings.ToLower(name + "." + namespace)
	svc, err := f.services.Services(namespace).Get(name)
	if was, ok := f.importNames[key]; ok && (err != nil || clusterset.FindImport(svc) == "") {
		f.imports.setService(was+"."+namespace, namespace, nil)
		delete(f.importNames, key)
	}
	if apierrors.IsNotFound(err) {
		f.index.setService(at, strings.ToLower(namespace), nil)
		return nil
	}
	if err != nil {
		return fmt.Errorf("get service %s: %w", key, err)
	}
	eps, err := component.Slices(f.slices, key)
	if err != nil {
		return err
	}
	if imported := clusterset.FindImport(svc); imported != "" {
		f.importNames[key] = imported
		f.imports.setService(imported+"."+namespace, namespace, buildImportRecords(imported, svc, eps, dead))
		f.index.setService(at, namespace, nil)
		return nil
	}
	f.index.setService(at, strings.ToLower(namespace), buildRecords(svc, eps, dead))
	return nil
}

// updatePod replaces the addresses of one pod; known has those of all pods.
func (f *indexFeeder) updatePod(key string, known map[string][]netip.Addr) error {
	namespace, name, _ := strings.Cut(key, "/")
	var addrs []netip.Addr
	p, err := f.pods.Pods(namespace).Get(name)
	switch {
	case err == nil && f.isLocalPod(p):
		addrs = podAddrs(p)
	case err != nil && !apierrors.IsNotFound(err):
		return fmt.Errorf("get pod %s: %w", key, err)
	}
	for _, a := range known[key] {
		if !slices.Contains(addrs, a) {
			f.index.removePod(a, key)
		}
	}
	for _, a := range addrs {
		f.index.setPod(a, key, namespace)
	}
	if len(addrs) == 0 {
		delete(known, key)
	} else {
		known[key] = addrs
	}
	return nil
}
