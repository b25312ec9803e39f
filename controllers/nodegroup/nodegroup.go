// Package nodegroup implements the cluster autoscaler: it adds machines to NodeGroups when pods
// find no room, and takes those away that are not needed. Package plan decides, package
// provider has the machines.
//
// Its invariant: nothing is asked of a provider or of the mesh before it is in the group's
// status, by a write that is fenced and fails if the status is not the one decided on.
package nodegroup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/mesh/informer"
	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/nodegroup/plan"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
	"skein.dev/skein/controllers/scale"
)

const (
	// leastPause is between two decisions: pods that come together are decided on together.
	leastPause = 2 * time.Second
	// busyPeriod is between two decisions while a machine comes, goes or is not needed, idlePeriod otherwise.
	busyPeriod, idlePeriod = 10 * time.Second, time.Minute
)

// Mesh lets machines in and out.
type Mesh interface {
	// Invite makes a join token for one machine that is good for ttl. revoke makes it worthless.
	Invite(ctx context.Context, fullPeer bool, ttl time.Duration) (token, address string, revoke func(context.Context) error, err error)
	// CheckRemovals returns a function that says why the mesh cannot do without a peer, as things are now.
	CheckRemovals(ctx context.Context) func(name string) error
	// Leave takes a peer that answers out of the mesh in order. It fails if the mesh cannot do
	// without the peer, and does nothing else to one that does not answer or is not there.
	Leave(ctx context.Context, name string) error
	// Forget removes what the mesh has of a peer whose machine is off. It fails if the peer answers.
	Forget(ctx context.Context, name string) error
}

// Config has what the autoscaler needs beyond the API.
type Config struct {
	Mesh Mesh
	// Providers is the directory of providers; see package provider.
	Providers string
	// NewSimulation returns a cluster without nodes and pods that follows the scheduler's rules.
	NewSimulation func() plan.Simulation
}

// Controller reconciles all NodeGroups at once, for a pod may be helped by any.
type Controller struct {
	Config
	kit                                         component.Kit
	groups, nodes, pods, sets, budgets, volumes cache.SharedIndexInformer
	calls                                       *component.Dirty[*call] // that are to be made

	// Only the one reconcile touches these.
	decided     time.Time
	inventories map[types.UID]inventory
	told        map[types.UID]string // why no group grows for a pod
	unready     map[spell]time.Time  // when each was first seen

	mu      sync.Mutex // guards the fields below
	busy    map[types.UID]map[string]bool
	results map[types.UID]map[string]plan.Result
	// departed has the Nodes of machines that leave, by group and machine: a Node is gone before its machine is deleted.
	departed map[machineKey]metav1.ObjectMeta
	turns    map[string]*sync.Mutex // of the providers that take one call at a time
}

// New takes its informers from kit.
func New(kit component.Kit, cfg Config) (run.Controller, error) {
	core := kit.Informers.Core().V1()
	c := &Controller{
		Config: cfg, kit: kit, groups: informer.For(kit.Informers, "nodegroups", &meshv1.NodeGroup{}, &meshv1.NodeGroupList{}),
		nodes: core.Nodes().Informer(), pods: core.Pods().Informer(), volumes: core.PersistentVolumes().Informer(),
		sets: kit.Informers.Apps().V1().DaemonSets().Informer(), budgets: kit.Informers.Policy().V1().PodDisruptionBudgets().Informer(),
		calls: component.NewDirty[*call](),
	}
	c.forgetAll()
	all := run.SingleKey(allGroups)
	whileUsed := func(obj any) []run.Key {
		if pod, ok := obj.(*corev1.Pod); ok && !plan.IsWaiting(pod) || len(c.groups.GetStore().ListKeys()) == 0 {
			return nil
		}
		return all(obj)
	}
	return run.Controller{
		Name: "cluster-autoscaler-controller",
		Reads: []run.Source{
			{Informer: c.groups, Keys: all},
			{Informer: c.nodes, Keys: whileUsed, Changed: func(before, after any) bool {
				a, b := before.(*corev1.Node), after.(*corev1.Node)
				return component.IsReady(a) != component.IsReady(b) || !maps.Equal(a.Labels, b.Labels) || !equality.Semantic.DeepEqual(a.Spec, b.Spec)
			}},
			{Informer: c.pods, Keys: whileUsed},
			{Informer: c.sets, Keys: run.NoKeys},
			{Informer: c.budgets, Keys: run.NoKeys},
			{Informer: c.volumes, Keys: run.NoKeys},
		},
		Writes: []string{"nodegroups.mesh.skein.dev/status", "nodes", "pods/eviction"}, Workers: 1, Timeout: listTimeout + 30*time.Second,
		Reconcile: c.reconcile, Feed: c.makeCalls, Reset: c.forgetAll,
	}, nil
}

// allGroups is the name in the one key.
const allGroups = "all groups"

func (c *Controller) forgetAll() {
	c.calls.Take()
	c.decided, c.inventories, c.told, c.unready = time.Time{}, map[types.UID]inventory{}, nil, nil
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy, c.results = map[types.UID]map[string]bool{}, map[types.UID]map[string]plan.Result{}
	c.departed, c.turns = map[machineKey]metav1.ObjectMeta{}, map[string]*sync.Mutex{}
}

// listOldestFirst returns an informer's objects.
func listOldestFirst[T metav1.Object](inf cache.SharedIndexInformer) []T {
	var all []T
	for _, obj := range inf.GetStore().List() {
		if o, ok := obj.(T); ok {
			all = append(all, o)
		}
	}
	slices.SortFunc(all, func(a, b T) int {
		return cmp.Or(a.GetCreationTimestamp().Compare(b.GetCreationTimestamp().Time), cmp.Compare(a.GetName(), b.GetName()))
	})
	return all
}

func (c *Controller) reconcile(ctx context.Context, _ run.Key) (time.Duration, error) {
	if wait := leastPause - time.Since(c.decided); wait > 0 {
		return wait, nil
	}
	cluster := c.observeCluster(ctx)
	next := plan.Decide(cluster)
	c.decided = time.Now()
	var errs []error
	var after time.Duration
	for i, g := range cluster.Groups {
		errs = append(errs, c.carryOut(ctx, g, next.Groups[i]))
		if after != busyPeriod {
			after = choosePeriod(&next.Groups[i].Status)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return 0, err // taints follow a status that is written
	}
	for _, n := range next.Nodes {
		if _, err := c.kit.Client.CoreV1().Nodes().Update(ctx, n, metav1.UpdateOptions{}); err != nil && !apierrors.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("write labels and taints of node %s: %w", n.Name, err))
		}
	}
	told := map[types.UID]string{}
	for pod, why := range next.Unhelped {
		if told[pod.UID] = why; c.told[pod.UID] != why {
			c.kit.Recorder.Eventf(pod, nil, corev1.EventTypeNormal, "NotTriggerScaleUp", "ScaleUp", "%s", why)
		}
	}
	c.told = told
	return after, errors.Join(errs...)
}

func choosePeriod(s *meshv1.NodeGroupStatus) time.Duration {
	if slices.ContainsFunc(s.Machines, func(m meshv1.Machine) bool {
		return m.UnneededSince != nil || m.Phase != meshv1.MachineReady && m.Phase != meshv1.MachineUnready && m.Phase != meshv1.MachineUnregistered
	}) {
		return busyPeriod
	}
	return idlePeriod
}

func (c *Controller) observeCluster(ctx context.Context) plan.Cluster {
	groups := c.observeGroups(ctx) // first: providers may take a while
	c.timeUnreadyMachines(groups)
	checkRemovals := sync.OnceValue(func() func(string) error { return c.Mesh.CheckRemovals(ctx) })
	cluster := plan.Cluster{
		Groups: groups, Nodes: listOldestFirst[*corev1.Node](c.nodes), NewSimulation: c.NewSimulation, Now: time.Now(),
		CheckQuorum: func(node string) error { return checkRemovals()(node) }, Suffix: func() string { return rand.String(5) },
		CheckSnapshots: newSnapshotCheck(ctx, c.kit.Client.CoreV1().RESTClient()),
	}
	if len(groups) > 0 {
		for _, obj := range c.pods.GetStore().List() {
			cluster.Pods = append(cluster.Pods, obj.(*corev1.Pod))
		}
		cluster.DaemonSets, cluster.Budgets = listOldestFirst[*appsv1.DaemonSet](c.sets), listOldestFirst[*policyv1.PodDisruptionBudget](c.budgets)
		cluster.Volumes = listOldestFirst[*corev1.PersistentVolume](c.volumes)
	}
	return cluster
}

// spell is one stretch of time in which a machine is Unready.
type spell struct {
	group   types.UID
	machine string
	since   int64
}

// timeUnreadyMachines sets UnreadyFor, by the monotonic clock. It begins anew with the role, and
// after a provider's failure, during which phases stand still.
func (c *Controller) timeUnreadyMachines(groups []plan.Group) {
	seen, now := map[spell]time.Time{}, time.Now()
	for i, g := range groups {
		groups[i].UnreadyFor = map[string]time.Duration{}
		for _, m := range g.Status.Machines {
			if key := (spell{g.UID, m.Name, m.Since.Unix()}); m.Phase == meshv1.MachineUnready && g.Problem == "" {
				seen[key] = cmp.Or(c.unready[key], now)
				groups[i].UnreadyFor[m.Name] = now.Sub(seen[key])
			}
		}
	}
	c.unready = seen
}

// carryOut writes a group's status and then does what it says.
func (c *Controller) carryOut(ctx context.Context, g plan.Group, next *plan.GroupPlan) error {
	// Also if it is the same: the write fails if the informer is behind.
	if len(next.Calls) > 0 || !equality.Semantic.DeepEqual(g.Status, next.Status) {
		if err := writeStatus(ctx, c.kit.Client.CoreV1().RESTClient(), g.NodeGroup, next.Status); err != nil {
			return fmt.Errorf("write status of node group %s: %w", g.Name, err)
		}
	}
	c.beginCalls(g, next.Calls)
	for _, e := range next.Events {
		kind := corev1.EventTypeNormal
		if e.Warning {
			kind = corev1.EventTypeWarning
		}
		c.kit.Recorder.Eventf(e.About, nil, kind, e.Reason, "Autoscale", "%s", e.Message)
	}
	for _, pod := range next.Evict {
		switch err := pods.Evict(ctx, c.kit.Client, pod); {
		case err == nil:
			c.kit.Recorder.Eventf(pod, nil, corev1.EventTypeNormal, "ScaleDown", "Evict", "deleting pod for node scale down")
		case !apierrors.IsTooManyRequests(err) && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err): // a budget holds it for now
			c.kit.Recorder.Eventf(pod, nil, corev1.EventTypeWarning, "ScaleDownFailed", "Evict", "%v", err)
		}
	}
	return nil
}

func writeStatus(ctx context.Context, api rest.Interface, g *meshv1.NodeGroup, status meshv1.NodeGroupStatus) error {
	next := *g
	next.Status = status
	body, err := json.Marshal(&next)
	if err != nil {
		return fmt.Errorf("encode: %w", err)
	}
	return scale.GetJSON(ctx, api.Put().AbsPath("/apis", g.APIVersion, "nodegroups", g.Name, "status").SetHeader("Content-Type", "application/json").Body(body), &struct{}{})
}
