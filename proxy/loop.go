package proxy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/proxy/render"
)

// syncLoop is the state of a running Proxy. Only the goroutine of Run uses it.
type syncLoop struct {
	*Proxy
	peerState    render.Place
	linkedRanges []netip.Prefix
	claims       render.Claims
	budget       render.Budget
	// written has the services that were written to the kernel.
	written map[lb.Front]lb.Service
	// refused has the fronts that the kernel refused; they are tried again.
	refused map[lb.Front]error
	// adopted are the fronts that were in the kernel at the start. They are not
	// changed until the replica is verified.
	adopted         map[lb.Front]bool
	replicaVerified bool
	hostPortsKnown  bool // Config.Ports has been set
	fullSync        bool // sync all services, and read the kernel's state first
	retryDelay      *backoff.Backoff
	// unreaped has the new TCP fronts whose earlier connections are still to be deleted, not before reapAt.
	unreaped []lb.Service
	reapAt   time.Time
	health   *healthChecks
	reports  refusalReports
	ports    listeners
}

func newSyncLoop(p *Proxy) *syncLoop {
	return &syncLoop{
		Proxy: p, fullSync: true, retryDelay: backoff.New(minRetry, maxRetry), health: newHealthChecks(p.cfg, p.log, p.monitor.isHealthy), reports: newRefusalReports(),
		ports: listeners{heard: map[lb.Port]time.Time{}, named: map[string]bool{}},
	}
}

// syncOnce syncs what has changed and returns when to be called again without an
// event; 0: never.
func (l *syncLoop) syncOnce(ctx context.Context) time.Duration {
	l.setPeerState(l.readPeerState())
	l.compareListeners()
	if verified := l.cfg.Kit.ReplicaVerified == nil || l.cfg.Kit.ReplicaVerified(); verified && !l.replicaVerified {
		l.replicaVerified, l.fullSync = true, true
	}
	if _, known := l.hostPorts(); known && !l.hostPortsKnown {
		l.hostPortsKnown, l.fullSync = true, true // now a front that no service has can be removed
	}
	began := time.Now()
	err := l.syncDirty(ctx)
	if ctx.Err() != nil {
		return 0
	}
	l.monitor.recordSync(began, err != nil)
	if err != nil {
		l.log.WarnContext(ctx, "syncing services failed", "err", err, "retryAfter", l.retryDelay.Current())
		l.fullSync = true
		select {
		case <-l.dirty.Wake(): // by what this sync has marked itself
		default:
		}
	}
	wait, reap := l.chooseNextSync(err != nil), l.reapNewFronts(ctx)
	if reap > 0 && (wait == 0 || reap < wait) {
		return reap
	}
	return wait
}

// reapPause is the least time between two readings of all connections for new TCP fronts. A client
// repeats its SYN after a second.
const reapPause = 500 * time.Millisecond

// reapNewFronts deletes the connections that began before their fronts, or returns in how long it will.
func (l *syncLoop) reapNewFronts(ctx context.Context) time.Duration {
	if len(l.unreaped) == 0 {
		return 0
	}
	if wait := time.Until(l.reapAt); wait > 0 {
		return wait
	}
	if err := l.cfg.Backend.Reap(ctx, l.unreaped); err != nil { // the fronts work all the same
		l.log.WarnContext(ctx, "connections opened before their service existed may hang", "err", err)
	}
	l.unreaped, l.reapAt = nil, time.Now().Add(reapPause)
	return 0
}

// chooseNextSync returns when to sync again without an event; 0: never.
func (l *syncLoop) chooseNextSync(failed bool) time.Duration {
	if failed || len(l.refused) > 0 {
		return l.retryDelay.Next()
	}
	l.retryDelay.Reset()
	if !l.replicaVerified {
		return unverifiedPoll
	}
	if len(l.ports.named) > 0 {
		return listenersPoll
	}
	return 0
}

// readPeerState returns this peer's place in the cluster and the health of the
// others.
func (l *syncLoop) readPeerState() render.Place {
	at := render.Place{Peer: l.cfg.Kit.Peer, Own: l.cfg.Own, Dead: map[member.Name]bool{}, Reserved: l.cfg.Reserved}
	at.Reserved.Machines, at.Reserved.VIP = map[netip.Addr]bool{}, l.readVIP().Front.Addr
	at.Reserved.Ranges = slices.Concat(at.Reserved.Ranges, l.serviceRanges(), l.linkedRanges)
	if node, err := l.speaker.Nodes.Get(string(at.Peer)); err == nil {
		at.Zone = node.Labels[corev1.LabelTopologyZone]
	}
	if l.cfg.View == nil {
		return at
	}
	for _, m := range l.cfg.View.Peers() {
		for _, a := range m.Addresses {
			at.Reserved.Machines[a] = true
		}
		if m.Name != at.Peer && m.State == member.Dead {
			at.Dead[m.Name] = true
		}
	}
	return at
}

// serviceRanges returns the ranges of all ServiceCIDR objects, sorted.
func (l *syncLoop) serviceRanges() []netip.Prefix {
	var out []netip.Prefix
	all, err := l.serviceCIDRs.List(labels.Everything())
	if err != nil {
		return nil // an informer's lister does not fail
	}
	for _, r := range all {
		for _, text := range r.Spec.CIDRs {
			if p, err := netip.ParsePrefix(text); err == nil {
				out = append(out, p)
			}
		}
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return out
}

// setPeerState has those services synced again that the difference to the former state concerns.
func (l *syncLoop) setPeerState(now render.Place) {
	was := l.peerState
	now.Reserved.Listening = was.Reserved.Listening
	if l.peerState = now; was.Peer != now.Peer || was.Zone != now.Zone {
		l.markAllDirty()
		return
	}
	if !maps.Equal(was.Reserved.Machines, now.Reserved.Machines) || !slices.Equal(was.Reserved.Ranges, now.Reserved.Ranges) || was.Reserved.VIP != now.Reserved.VIP {
		for key := range l.ports.named {
			l.dirty.Add(key)
		}
		l.dirty.Add(hostPortsKey)
	}
	if maps.Equal(was.Dead, now.Dead) {
		return
	}
	l.dirty.Add(hostPortsKey)
	hasChanged := func(e discoveryv1.Endpoint) bool {
		return e.NodeName != nil && was.Dead[member.Name(*e.NodeName)] != now.Dead[member.Name(*e.NodeName)]
	}
	for _, obj := range l.slices.List() { // an index by node would cost more with each change of a slice
		if s, ok := obj.(*discoveryv1.EndpointSlice); ok && slices.ContainsFunc(s.Endpoints, hasChanged) {
			l.markDirty(component.ServiceKey(s))
		}
	}
}

// markAllDirty has every service synced again.
func (l *syncLoop) markAllDirty() {
	all, err := l.services.List(labels.Everything())
	if err != nil {
		l.fullSync = true
		return
	}
	for _, s := range all {
		l.dirty.Add(s.Namespace + "/" + s.Name)
	}
	l.dirty.Add(hostPortsKey)
}

// syncDirty writes the services that have changed to the kernel, or all if a
// full sync is due.
func (l *syncLoop) syncDirty(ctx context.Context) error {
	touched := map[lb.Front]bool{}
	if l.fullSync {
		if err := l.prepareFullSync(ctx, touched); err != nil {
			return err
		}
	}
	for f := range l.refused {
		touched[f] = true
	}
	changed := map[string]bool{}
	for key := range l.takeDirty() {
		want, refused, err := l.renderService(ctx, key)
		if err != nil {
			return err // a full sync follows
		}
		l.reports.setRefusals(key, refused)
		changed[key] = true
		for _, f := range l.claims.Put(key, want) {
			touched[f] = true
			for _, rival := range l.claims.Rivals(f) {
				changed[rival] = true
			}
			if key != hostPortsKey && f.Addr.IsUnspecified() {
				l.dirty.Add(hostPortsKey) // host ports depend on node ports
			}
		}
	}
	if err := l.applyChange(ctx, l.diffFronts(touched), changed); err != nil {
		return err
	}
	l.fullSync = false
	l.reportRefusals(ctx, changed)
	return nil
}

// takeDirty returns the keys that have changed, and those that therefore fit into the budget of their
// namespace, or no longer do.
func (l *syncLoop) takeDirty() map[string]struct{} {
	keys := l.dirty.Take()
	for key := range keys {
		namespace, name, _ := strings.Cut(key, "/")
		svc, _ := l.services.Services(namespace).Get(name) // it fails only if there is none
		eps, _ := component.Slices(l.slices, key)          // renderService fails alike
		l.budget.Put(key, svc, eps)
	}
	for _, key := range l.budget.Settle() {
		keys[key] = struct{}{}
	}
	return keys
}

// prepareFullSync forgets what was written, marks all services, and adds the
// fronts in the kernel to touched.
func (l *syncLoop) prepareFullSync(ctx context.Context, touched map[lb.Front]bool) error {
	l.cfg.Backend.Forget()
	list, err := l.cfg.Backend.Fronts(ctx)
	if err != nil {
		return fmt.Errorf("list services in the kernel: %w", err)
	}
	found := make(map[lb.Front]bool, len(list))
	for _, f := range list {
		found[f] = true
		touched[f] = l.hostPortsKnown
	}
	// Only the first time are fronts adopted: later ones are this run's own.
	if l.adopted == nil {
		l.adopted = maps.Clone(found)
	}
	// A front that another program has removed need not be kept.
	maps.DeleteFunc(l.adopted, func(f lb.Front, _ bool) bool { return !found[f] })
	l.written, l.claims, l.refused = map[lb.Front]lb.Service{}, render.Claims{}, map[lb.Front]error{}
	all, err := l.services.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list services: %w", err)
	}
	for _, s := range all {
		l.dirty.Add(s.Namespace + "/" + s.Name)
	}
	l.dirty.Add(hostPortsKey)
	return nil
}

// diffFronts returns what must be changed in the kernel for the touched fronts.
func (l *syncLoop) diffFronts(touched map[lb.Front]bool) lb.Change {
	var ch lb.Change
	for f, remove := range touched {
		owner, claimed := l.claims.Owner(f)
		old, written := l.written[f]
		switch {
		case claimed && l.adopted[f] && !l.replicaVerified:
		case claimed && (!written || !old.Equal(owner.Service)):
			ch.Set = append(ch.Set, owner.Service)
		case !claimed && remove && l.replicaVerified:
			ch.Remove = append(ch.Remove, f)
		}
	}
	// Sorted, so that transactions are reproducible.
	slices.SortFunc(ch.Set, func(a, b lb.Service) int { return a.Front.Compare(b.Front) })
	slices.SortFunc(ch.Remove, lb.Front.Compare)
	return ch
}

// renderService returns the fronts that a service, or hostPortsKey for the
// machine's ports, claims, and those that it must not have.
func (l *syncLoop) renderService(ctx context.Context, key string) ([]render.Claim, []render.Refusal, error) {
	if key == hostPortsKey {
		ports, _ := l.hostPorts()
		at := l.peerState
		if delete(l.ports.named, key); len(ports) > 0 {
			l.ports.named[key] = true
			at.Reserved.Listening = l.readListeners(time.Now())
		}
		want, refused := render.HostPorts(ports, at, &l.claims)
		if vip := l.readVIP(); len(vip.Backends) > 0 {
			want = append(want, render.Claim{Service: vip, By: render.ClusterAddress})
		}
		return want, refused, nil
	}
	namespace, name, _ := strings.Cut(key, "/")
	svc, err := l.services.Services(namespace).Get(name)
	if apierrors.IsNotFound(err) {
		delete(l.ports.named, key)
		l.health.updateHealthCheck(ctx, key, render.Health{}, false)
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, fmt.Errorf("get service %s: %w", key, err)
	}
	eps, err := component.Slices(l.slices, key)
	if err != nil {
		return nil, nil, err
	}
	at := l.peerState
	if delete(l.ports.named, key); namesAddresses(svc) {
		l.ports.named[key] = true
		at.Reserved.Listening = l.readListeners(time.Now())
	}
	l.budget.Put(key, svc, eps) // they may have grown since takeDirty
	for _, other := range l.budget.Settle() {
		l.dirty.Add(other)
	}
	at.Over, at.Adopted = l.budget.FindExcess(key), l.adopted
	check, has := render.HealthOf(svc, eps, at)
	l.health.updateHealthCheck(ctx, key, check, has)
	want, refused := render.Service(svc, eps, at)
	return want, refused, nil
}

// applyChange makes a change and notes what the kernel has now. It adds to
// changed the services whose front the kernel refuses now, or no longer.
func (l *syncLoop) applyChange(ctx context.Context, ch lb.Change, changed map[string]bool) error {
	if len(ch.Set) == 0 && len(ch.Remove) == 0 {
		return nil
	}
	err := l.cfg.Backend.Apply(ctx, ch)
	refused := map[lb.Front]error{}
	if some := (*lb.RefusedError)(nil); errors.As(err, &some) {
		for _, r := range some.Services {
			refused[r.Front] = r.Err
		}
	} else if err != nil {
		return fmt.Errorf("apply services: %w", err)
	}
	var reap []lb.Service
	var left []lb.Front // fronts that still have a former service
	for _, f := range ch.Remove {
		delete(l.written, f)
		delete(l.refused, f)
		reap = append(reap, lb.Service{Front: f})
	}
	for _, s := range ch.Set {
		before, now := l.refused[s.Front], refused[s.Front]
		if (before == nil) != (now == nil) {
			for _, key := range l.claims.Rivals(s.Front) {
				changed[key] = true
			}
		}
		if now != nil {
			if old, had := l.written[s.Front]; had && old.Name != s.Name {
				left = append(left, s.Front)
			}
			delete(l.written, s.Front)
			l.refused[s.Front] = now
			continue
		}
		if _, had := l.written[s.Front]; !had && s.Front.Protocol == lb.TCP && !s.Front.Addr.IsUnspecified() {
			l.unreaped = append(l.unreaped, s)
		}
		delete(l.refused, s.Front)
		l.written[s.Front] = s
		reap = append(reap, s)
	}
	if len(left) > 0 {
		if err := l.cfg.Backend.Apply(ctx, lb.Change{Remove: left}); err != nil {
			return fmt.Errorf("remove what refused services replace: %w", err)
		}
	}
	l.log.DebugContext(ctx, "services applied", "set", len(ch.Set), "removed", len(ch.Remove), "refused", len(refused))
	reap = slices.DeleteFunc(reap, func(s lb.Service) bool { return s.Front.Protocol != lb.UDP })
	if len(reap) == 0 {
		return nil
	}
	if err := l.cfg.Backend.Reap(ctx, reap); err != nil {
		return fmt.Errorf("delete old flows: %w", err)
	}
	return nil
}

// hostPorts returns the host ports of this machine's pods. Without Config.Ports
// it is known that there are none.
func (l *syncLoop) hostPorts() (ports []lb.Service, known bool) {
	if l.cfg.Ports == nil {
		return nil, true
	}
	return l.cfg.Ports.Services()
}

// hostPortsChanged returns a channel that is closed at the next change, nil
// without Config.Ports.
func (l *syncLoop) hostPortsChanged() <-chan struct{} {
	if l.cfg.Ports == nil {
		return nil
	}
	return l.cfg.Ports.Changed()
}
