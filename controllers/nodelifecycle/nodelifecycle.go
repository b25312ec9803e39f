// Package nodelifecycle derives the conditions and taints of Nodes from the
// health of their peers, and evicts pods from nodes that are lost.
//
// Its invariant: a pod that must not run twice is deleted from a node that is out of reach only
// once that machine's guard has certainly ended it, and nothing is evicted while most nodes
// seem to be lost: then the fault is probably in this peer's view.
package nodelifecycle

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	coordlisters "k8s.io/client-go/listers/coordination/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

const (
	// evictionBurst is how many nodes may begin to evict their pods at once.
	evictionBurst = 3
	// leaseGracePeriod is the time after which a node that is no peer of the
	// mesh counts as lost if it does not renew its Lease.
	leaseGracePeriod = 40 * time.Second
)

// Options say when pods are evicted.
type Options struct {
	// EvictionRate limits how many nodes a second may begin to evict their pods.
	EvictionRate float64
	// MassLossShare is the share of nodes in trouble from which on none does: see [MassLoss].
	MassLossShare float64
	// KeepPods switches upstream's taint-eviction-controller off: nodes get their taints, and no
	// pod is deleted for them.
	KeepPods bool
}

// DefaultOptions returns what holds without flags.
func DefaultOptions() Options { return Options{EvictionRate: 0.5, MassLossShare: 0.55} }

// Controller reconciles Nodes.
type Controller struct {
	kit             component.Kit
	members         member.View
	fencing         Fencing
	options         Options
	nodes           corelisters.NodeLister
	leases          coordlisters.LeaseLister
	pods            *pods.Index
	expectations    *run.Expectations
	evictionLimiter *rate.Limiter // one token for each node that gets its first evicting taint
	massLossChanged chan struct{} // holds a value when the result of [MassLoss] has changed

	mu              sync.Mutex // guards the fields below
	leaseRenewals   map[string]renewal
	reports         map[string]report
	taintsFirstSeen map[string]map[string]time.Time // by node and taint key, for taints without a time
	presentSince    map[string]time.Time            // by node: since when this controller knows it as not lost
	massLoss        bool
	losses          map[string]loss
}

// renewal is the last version of a Lease and the local time at which it was
// seen: clocks of other machines are not compared.
type renewal struct {
	version string
	seen    time.Time
}

// report holds the time at which the conditions of a silent kubelet were
// written, for which health, and when the kubelet had last been seen alive.
type report struct {
	at, seen time.Time
	health   Health
}

// New takes its informers from kit; members is the membership of the mesh.
func New(kit component.Kit, members member.View, f Fencing, o Options) (run.Controller, error) {
	core := kit.Informers.Core().V1()
	leases := kit.Informers.Coordination().V1().Leases()
	index, err := pods.NewIndex(core.Pods().Informer())
	if err != nil {
		return run.Controller{}, err
	}
	c := &Controller{
		kit: kit, members: members, fencing: f, options: o,
		nodes: core.Nodes().Lister(), pods: index, leases: leases.Lister(),
		expectations: run.NewExpectations(core.Nodes().Informer()), evictionLimiter: rate.NewLimiter(rate.Limit(o.EvictionRate), evictionBurst), massLossChanged: make(chan struct{}, 1),
	}
	c.resetState()
	return run.Controller{
		Name: "node-lifecycle-controller",
		Reads: []run.Source{
			{Informer: core.Nodes().Informer()},
			{Informer: core.Pods().Informer(), Keys: c.keysOfPod, Changed: podChanged},
			{Informer: leases.Informer(), Keys: keysOfLease},
		},
		Writes:    []string{"nodes", "nodes/status", "pods", "pods/status"},
		Workers:   4,
		Reconcile: c.reconcile,
		Feed:      c.watchMembership,
		Reset:     c.resetState,
	}, nil
}

func (c *Controller) resetState() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leaseRenewals, c.reports, c.taintsFirstSeen, c.massLoss = map[string]renewal{}, map[string]report{}, map[string]map[string]time.Time{}, false
	c.losses, c.presentSince = map[string]loss{}, map[string]time.Time{}
	c.expectations.Reset()
}

// keysOfPod returns the pod's node, unless that is ready and evicts nothing: then its pods do not matter.
func (c *Controller) keysOfPod(obj any) []run.Key {
	p, ok := obj.(*corev1.Pod)
	if !ok {
		return nil
	}
	node, err := c.nodes.Get(p.Spec.NodeName)
	if err != nil || component.IsReady(node) && !slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Effect == corev1.TaintEffectNoExecute }) {
		return nil
	}
	return []run.Key{{Name: node.Name}}
}

// podChanged drops updates of a pod's status.
func podChanged(before, after any) bool {
	a, ok := before.(*corev1.Pod)
	b, ok2 := after.(*corev1.Pod)
	return !ok || !ok2 || a.Spec.NodeName != b.Spec.NodeName || (a.DeletionTimestamp == nil) != (b.DeletionTimestamp == nil) ||
		!equality.Semantic.DeepEqual(a.Spec.Tolerations, b.Spec.Tolerations)
}

func keysOfLease(obj any) []run.Key {
	l, ok := obj.(*coordinationv1.Lease)
	if !ok || l.Namespace != corev1.NamespaceNodeLease {
		return nil
	}
	return []run.Key{{Name: l.Name}}
}

// watchMembership adds the nodes of the peers that have changed or are in trouble to the queue, and all nodes
// when evictions stop or start again for all of them.
func (c *Controller) watchMembership(ctx context.Context, add func(run.Key)) error {
	var were []member.Peer
	for {
		changed := c.members.Changed()
		peers := c.members.Peers()
		for _, name := range listConcerned(were, peers, time.Now()) {
			add(run.Key{Name: string(name)})
		}
		were = peers
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-c.massLossChanged:
			all, _ := c.nodes.List(labels.Everything()) // a lister over a store never fails
			for _, key := range run.KeysOf(all) {
				add(key)
			}
		}
	}
}

// listConcerned returns the peers that have come, gone or changed their role, and those that are or were in trouble.
func listConcerned(were, are []member.Peer, now time.Time) (names []member.Name) {
	for _, both := range [][2][]member.Peer{{were, are}, {are, were}} {
		for i := range both[0] {
			p := &both[0][i]
			other := member.Find(both[1], string(p.Name))
			if other == nil || other.Worker != p.Worker || other.ServerID != p.ServerID || healthOf(p, now) != Reachable {
				names = append(names, p.Name)
			}
		}
	}
	return names
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	if !c.expectations.Satisfied(key) {
		return run.ExpectationsRetry, nil
	}
	node, err := c.nodes.Get(key.Name)
	if apierrors.IsNotFound(err) {
		c.forgetNode(key.Name)
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read node: %w", err)
	}
	now, peers := time.Now(), c.members.Peers()
	health, seen, after := c.checkHealth(node, peers, now)
	c.notePresence(node.Name, health, now)
	if health != Reachable && c.kit.ReplicaVerified != nil && !c.kit.ReplicaVerified() {
		return time.Second, nil
	}
	if health != Reachable {
		var wait time.Duration
		if node, health, wait, err = c.reportConditions(ctx, node, health, seen, now); err != nil {
			return 0, err
		}
		after = minPositive(after, wait)
	}
	if health == Lost {
		if err := c.markPodsNotReady(ctx, node); err != nil {
			return 0, err
		}
		var wait time.Duration
		if health, wait, err = c.fenceNode(ctx, node, peers); err != nil {
			return 0, err
		}
		after = minPositive(after, wait)
	} else if err := c.endLoss(ctx, node); err != nil {
		return 0, err
	}
	node, wait, err := c.updateTaints(ctx, node, peers, now)
	if err != nil {
		return 0, err
	}
	if readyStatus(node) != corev1.ConditionTrue && isTainted(node, corev1.TaintNodeOutOfService) {
		health = OutOfService
	}
	evictWait, err := c.evictPods(ctx, node, health, now)
	return minPositive(after, wait, evictWait), err
}

func (c *Controller) forgetNode(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.leaseRenewals, node)
	delete(c.reports, node)
	delete(c.taintsFirstSeen, node)
	delete(c.presentSince, node)
	delete(c.losses, node)
}

// checkHealth returns the health of a node's kubelet by the membership, or by
// the Lease if the node is no peer. It also returns when the kubelet was last
// seen alive, and after how long to check again.
func (c *Controller) checkHealth(node *corev1.Node, peers []member.Peer, now time.Time) (h Health, seen time.Time, after time.Duration) {
	if p := member.Find(peers, node.Name); p != nil {
		return healthOf(p, now), p.Seen, 0
	}
	lease, err := c.leases.Leases(corev1.NamespaceNodeLease).Get(node.Name)
	if err != nil {
		return Reachable, now, 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.leaseRenewals[node.Name]
	if !ok || r.version != lease.ResourceVersion {
		c.leaseRenewals[node.Name] = renewal{version: lease.ResourceVersion, seen: now}
		return Reachable, now, leaseGracePeriod + time.Second
	}
	if left := leaseGracePeriod - now.Sub(r.seen); left > 0 {
		return Reachable, r.seen, left + time.Second
	}
	return Lost, r.seen, 0
}

// reportConditions writes the conditions of a node whose kubelet was last seen
// alive at seen. If a kubelet overwrites them it is alive, whatever the probes
// say: then the node counts as reachable for one grace period.
func (c *Controller) reportConditions(ctx context.Context, node *corev1.Node, health Health, seen, now time.Time) (*corev1.Node, Health, time.Duration, error) {
	conditions, changed := Conditions(node.Status.Conditions, health, seen, now)
	if !changed {
		return node, health, 0, nil
	}
	c.mu.Lock()
	last, reported := c.reports[node.Name]
	c.mu.Unlock()
	if left := leaseGracePeriod - now.Sub(last.at); reported && last.seen.Equal(seen) && last.health == health && left > 0 {
		return node, Reachable, left, nil
	}
	up := node.DeepCopy()
	up.Status.Conditions = conditions
	got, err := c.kit.Client.CoreV1().Nodes().UpdateStatus(ctx, up, metav1.UpdateOptions{})
	if err != nil {
		return nil, health, 0, fmt.Errorf("report the state of node %s: %w", node.Name, err)
	}
	c.expectations.Updated(run.Key{Name: node.Name}, got)
	c.mu.Lock()
	c.reports[node.Name] = report{at: now, seen: seen, health: health}
	c.mu.Unlock()
	c.kit.Log.InfoContext(ctx, "node is not ready", "node", node.Name, "reason", findCondition(conditions, corev1.NodeReady).Reason)
	c.kit.Recorder.Eventf(node, nil, corev1.EventTypeNormal, "NodeNotReady", "NodeNotReady",
		"Node %s status is now: NodeNotReady", node.Name)
	return got, health, 0, nil
}

// roleLabels returns the role label that a peer's node must have, and the one that it had in the
// other role; both are "" for a node that is no peer.
func roleLabels(p *member.Peer) (now, before string) {
	switch {
	case p == nil:
		return "", ""
	case p.Worker:
		return member.WorkerLabel, member.ControlPlaneLabel
	}
	return member.ControlPlaneLabel, member.WorkerLabel
}

// updateTaints derives the node's taints from its conditions, and its role
// label from the membership. Taints that evict are removed while most nodes are
// in trouble, and added at a limited rate.
func (c *Controller) updateTaints(ctx context.Context, node *corev1.Node, peers []member.Peer, now time.Time) (*corev1.Node, time.Duration, error) {
	want := Taints(node, !c.checkMassLoss(node, peers, now), now)
	var wait time.Duration
	if !hasEvictingTaint(node.Spec.Taints) && hasEvictingTaint(want) {
		if r := c.evictionLimiter.ReserveN(now, 1); r.DelayFrom(now) > 0 {
			wait = r.DelayFrom(now)
			r.CancelAt(now)
			want = Taints(node, false, now)
		}
	}
	label, before := roleLabels(member.Find(peers, node.Name))
	if _, labelled := node.Labels[label]; labelled {
		label = ""
	}
	if label == "" && (equality.Semantic.DeepEqual(node.Spec.Taints, want) || (len(want) == 0 && len(node.Spec.Taints) == 0)) {
		return node, wait, nil
	}
	up := node.DeepCopy()
	up.Spec.Taints = want
	if label != "" {
		delete(up.Labels, before) // only now: users may have given it to a node that has both
		metav1.SetMetaDataLabel(&up.ObjectMeta, label, "")
	}
	got, err := c.kit.Client.CoreV1().Nodes().Update(ctx, up, metav1.UpdateOptions{})
	if err != nil {
		return node, 0, fmt.Errorf("taint or label node %s: %w", node.Name, err)
	}
	c.expectations.Updated(run.Key{Name: node.Name}, got)
	return got, wait, nil
}

// checkMassLoss returns [MassLoss], and has all nodes reconciled when evictions stop or start again: no event of
// their own would tell them. A node that is ready cannot have begun one, so the others are not looked at for it.
func (c *Controller) checkMassLoss(node *corev1.Node, peers []member.Peer, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.massLoss && component.IsReady(node) {
		return false
	}
	all, _ := c.nodes.List(labels.Everything()) // a lister over a store never fails
	lost := MassLoss(all, peers, c.options.MassLossShare, now)
	if c.massLoss == lost {
		return lost
	}
	c.massLoss = lost
	select {
	case c.massLossChanged <- struct{}{}:
	default:
	}
	return lost
}

// minPositive returns the shortest duration that is not zero.
func minPositive(all ...time.Duration) time.Duration {
	var best time.Duration
	for _, d := range all {
		if d > 0 && (best == 0 || d < best) {
			best = d
		}
	}
	return best
}
