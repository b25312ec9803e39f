// Package policy enforces NetworkPolicies for the pods of this machine, in the kernel.
//
// Its invariant: no container of a pod starts before the kernel has the rules for the pod.
// While the cluster has no policy, it follows no pod and writes nothing.
package policy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/mirrorpod"
	"skein.dev/skein/network/filter"
	"skein.dev/skein/policy/render"
)

// Kernel is the packet filter of the machine's pods.
type Kernel interface {
	// Apply makes the filter what the rules say, all at once or not at all.
	Apply(ctx context.Context, rules filter.Ruleset) error
	// Forget makes the next Apply write everything.
	Forget()
	// Watch calls lost whenever another program has removed the rules, until ctx ends.
	Watch(ctx context.Context, lost func()) error
	// Clean removes the filter.
	Clean(ctx context.Context) error
}

// Config configures an Enforcer; Kit and Kernel are required.
type Config struct {
	// Kit acts for this machine; its Peer is the name of the Node.
	Kit    component.Kit
	Kernel Kernel
	// Report is told why the rules cannot be written, and nil once they are.
	Report func(error)
}

// Enforcer keeps the kernel's rules as the cluster's policies want them.
type Enforcer struct {
	cfg        Config
	log        *slog.Logger
	pods       corelisters.PodLister
	namespaces corelisters.NamespaceLister
	policies   networkinglisters.NetworkPolicyLister
	synced     []cache.InformerSynced

	dirty    *component.Dirty[change]
	enabled  atomic.Bool   // there are policies: pods and namespaces matter
	closing  atomic.Bool   // addresses of pods that are gone are closed: any new pod may get one
	ready    chan struct{} // closed once the informers have synced
	readied  sync.Once
	starting chan request
}

// change names an object that is to be read again.
type change struct {
	kind kind
	key  types.NamespacedName
}

type kind byte

const (
	pods kind = iota
	namespaces
	policies
)

// request is about a pod that waits for its rules.
type request struct {
	pod  *corev1.Pod
	done chan error // has room for the answer
}

const (
	retryAfter     = 5 * time.Second
	unverifiedPoll = time.Second
)

// New returns an Enforcer. It touches nothing yet.
func New(c Config) (*Enforcer, error) {
	if c.Kernel == nil || c.Kit.Informers == nil {
		return nil, errors.New("policy: Kit and Kernel are needed")
	}
	core, networking := c.Kit.Informers.Core().V1(), c.Kit.Informers.Networking().V1()
	e := &Enforcer{
		cfg: c, log: c.Kit.Log, pods: core.Pods().Lister(), namespaces: core.Namespaces().Lister(), policies: networking.NetworkPolicies().Lister(),
		dirty: component.NewDirty[change](), ready: make(chan struct{}), starting: make(chan request),
	}
	if e.log == nil {
		e.log = slog.New(slog.DiscardHandler)
	}
	for k, informer := range map[kind]cache.SharedIndexInformer{
		pods: core.Pods().Informer(), namespaces: core.Namespaces().Informer(), policies: networking.NetworkPolicies().Informer(),
	} {
		note := func(obj any) {
			if name, err := cache.DeletionHandlingObjectToName(obj); err == nil && (k == policies || e.enabled.Load()) {
				e.dirty.Add(change{k, types.NamespacedName{Namespace: name.Namespace, Name: name.Name}})
			}
		}
		reg, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: note, UpdateFunc: func(_, obj any) { note(obj) }, DeleteFunc: note})
		if err != nil {
			return nil, fmt.Errorf("watch policies: %w", err)
		}
		e.synced = append(e.synced, reg.HasSynced)
	}
	return e, nil
}

// Isolate returns once the kernel has the rules for a pod that is about to run. The pod's
// status must have its addresses. Where no policy can select the pod it returns at once.
func (e *Enforcer) Isolate(ctx context.Context, pod *corev1.Pod) error {
	if pod.Spec.HostNetwork {
		return nil
	}
	select {
	case <-e.ready:
	case <-ctx.Done():
		return fmt.Errorf("wait for the network policies: %w", ctx.Err())
	}
	if of, err := e.policies.NetworkPolicies(pod.Namespace).List(labels.Everything()); err == nil && len(of) == 0 && !e.closing.Load() {
		return nil
	}
	if known, err := e.pods.Pods(pod.Namespace).Get(pod.Name); mirrorpod.IsStatic(pod) && (err != nil || known.UID != pod.UID) {
		return errors.New("network policies apply to a static pod through its mirror pod, which does not exist yet")
	}
	r := request{pod, make(chan error, 1)}
	select {
	case e.starting <- r:
	case <-ctx.Done():
		return fmt.Errorf("wait for the rules of the network policies: %w", ctx.Err())
	}
	select {
	case err := <-r.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("wait for the rules of the network policies: %w", ctx.Err())
	}
}

// Run keeps the rules until ctx ends. They stay in the kernel then, and go on to hold.
func (e *Enforcer) Run(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), e.synced...) {
		return nil
	}
	e.readied.Do(func() { close(e.ready) })
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel()
	lost := make(chan struct{}, 1)
	watch.Go(func() { component.WatchLoss(ctx, e.log, e.cfg.Kernel.Watch, lost) })
	l := &loop{Enforcer: e, unwritten: true, announced: map[types.NamespacedName]*corev1.Pod{}}
	defer e.enabled.Store(false)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-e.starting:
			l.announcePod(r.pod)
			r.done <- l.writeRules(ctx)
		case <-lost:
			e.log.WarnContext(ctx, "another program removed the network policy rules from the kernel, restoring them")
			e.cfg.Kernel.Forget()
			l.unwritten = true
		case <-e.dirty.Wake():
		case <-timer.C:
		}
		if again := l.syncPods(ctx); again > 0 {
			timer.Reset(again)
		}
	}
}

// Clean removes the rules from the kernel.
func (e *Enforcer) Clean(ctx context.Context) error {
	if err := e.cfg.Kernel.Clean(ctx); err != nil {
		return fmt.Errorf("clean network policies: %w", err)
	}
	return nil
}

// loop is the state of a running Enforcer. Only the goroutine of Run uses it.
type loop struct {
	*Enforcer
	index     *render.Index                        // nil while there are no policies
	unwritten bool                                 // the kernel may have other rules than the index
	succeeded bool                                 // the last write did
	told      map[*networkingv1.NetworkPolicy]bool // that they are too large
	gone      closedAddresses
	// announced are pods whose addresses are not in the API yet, as the kubelet has them.
	announced map[types.NamespacedName]*corev1.Pod
}

// syncPods brings the kernel up to date, and returns when to be called again without an event;
// 0: never. What an earlier run left in the kernel stays until the replica is verified: it may
// be newer than the replica.
func (l *loop) syncPods(ctx context.Context) time.Duration {
	l.readChanges()
	if at := l.gone.nextOpening(); !at.IsZero() && !time.Now().Before(at) {
		l.unwritten = true
	}
	if verified := l.cfg.Kit.ReplicaVerified; l.unwritten && verified != nil && !verified() {
		return unverifiedPoll
	}
	if err := l.writeRules(ctx); err != nil {
		if ctx.Err() == nil {
			l.log.WarnContext(ctx, "cannot write network policy rules", "err", err, "retryAfter", retryAfter)
		}
		return retryAfter
	}
	if at := l.gone.nextOpening(); !at.IsZero() {
		return max(time.Until(at), time.Millisecond)
	}
	return 0
}

// writeRules writes what the index says now.
func (l *loop) writeRules(ctx context.Context) error {
	l.readChanges()
	if !l.unwritten {
		return nil
	}
	var rules filter.Ruleset
	if l.index != nil {
		rules = l.index.Rules()
		l.reportExcesses(l.index.Excesses())
		l.gone.extendRules(rules, l.index, time.Now())
	} else {
		l.gone = closedAddresses{}
	}
	l.closing.Store(len(l.gone.closed) > 0)
	err := l.cfg.Kernel.Apply(ctx, rules)
	l.reportWrite(err)
	if err != nil {
		return fmt.Errorf("write the rules of network policies: %w", err)
	}
	l.unwritten = false
	return nil
}

// announcePod notes the addresses of a pod that is about to run. The policies of its namespace are
// read again: events of the last ones may still be on their way.
func (l *loop) announcePod(pod *corev1.Pod) {
	l.announced[types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}] = pod
	l.dirty.Add(change{pods, types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}})
	of, _ := l.policies.NetworkPolicies(pod.Namespace).List(labels.Everything()) // an informer's lister does not fail
	for _, p := range of {
		l.dirty.Add(change{policies, types.NamespacedName{Namespace: p.Namespace, Name: p.Name}})
	}
}

// readChanges brings the index up to date with the objects that have changed.
func (l *loop) readChanges() {
	changed := l.dirty.Take()
	if l.index == nil {
		if !l.hasPolicies() {
			return
		}
		l.enabled.Store(true) // first, or a change between would be missed
		l.index = render.NewIndex(string(l.cfg.Kit.Peer))
		l.readEverything()
		return
	}
	for c := range changed {
		switch c.kind {
		case pods:
			l.readPod(c.key)
		case namespaces:
			if ns, err := l.namespaces.Get(c.key.Name); err == nil {
				l.index.SetNamespace(ns.Name, ns.Labels)
			}
		case policies:
			p, err := l.policies.NetworkPolicies(c.key.Namespace).Get(c.key.Name)
			if err != nil {
				p = nil
			}
			l.index.SetPolicy(c.key, p)
		}
		l.unwritten = true
	}
	if len(changed) > 0 && !l.index.HasPolicies() && !l.hasPolicies() {
		l.enabled.Store(false)
		l.index = nil
	}
}

func (l *loop) hasPolicies() bool {
	all, err := l.policies.List(labels.Everything())
	return err == nil && len(all) > 0
}

// readEverything fills a new index.
func (l *loop) readEverything() {
	l.unwritten = true
	allNamespaces, _ := l.namespaces.List(labels.Everything()) // an informer's lister does not fail
	for _, ns := range allNamespaces {
		l.index.SetNamespace(ns.Name, ns.Labels)
	}
	allPods, _ := l.pods.List(labels.Everything()) // an informer's lister does not fail
	for _, p := range allPods {
		l.readPod(types.NamespacedName{Namespace: p.Namespace, Name: p.Name})
	}
	allPolicies, _ := l.policies.List(labels.Everything()) // an informer's lister does not fail
	for _, p := range allPolicies {
		l.index.SetPolicy(types.NamespacedName{Namespace: p.Namespace, Name: p.Name}, p)
	}
}

// readPod notes a pod as the API has it, with the addresses that the kubelet has announced
// until they are there, too.
func (l *loop) readPod(key types.NamespacedName) {
	pod, err := l.pods.Pods(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		pod = nil
	}
	if own := l.announced[key]; own != nil {
		if pod == nil || pod.UID != own.UID || slices.Equal(pod.Status.PodIPs, own.Status.PodIPs) {
			delete(l.announced, key)
		} else {
			now := *pod
			now.Status.PodIPs = own.Status.PodIPs
			pod = &now
		}
	}
	l.index.SetPod(key, pod)
}
