package nodegroup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/nodegroup/plan"
	"skein.dev/skein/controllers/nodegroup/provider"
	"skein.dev/skein/controllers/run"
)

const (
	listTimeout   = 30 * time.Second
	deleteTimeout = 10 * time.Minute
	revokeTimeout = 2 * time.Second
	// maxLists and maxCalls bound what runs at a time: each may be a process in the daemon's cgroup.
	maxLists, maxCalls = 8, 32
)

// inventory is what a provider has last said of a group.
type inventory struct {
	plan.Inventory
	problem string
	at      time.Time
	nodes   int // of the cluster then
}

func (c *Controller) findProvider(g *meshv1.NodeGroup) (provider.Provider, error) {
	p, err := provider.Find(c.Providers, g.Spec.Provider, cmp.Or(g.Spec.ID, g.Name))
	if err != nil {
		return nil, fmt.Errorf("on %s: %w", c.kit.Peer, err)
	}
	return p, nil
}

// observeGroups returns the groups with their calls and inventories. Providers are asked at the
// same time, and only if what they said may no longer be true.
func (c *Controller) observeGroups(ctx context.Context) []plan.Group {
	all := listOldestFirst[*meshv1.NodeGroup](c.groups)
	groups, fresh := make([]plan.Group, len(all)), make([]inventory, len(all))
	owners, nodes := map[[2]string]string{}, len(c.nodes.GetStore().ListKeys())
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	var asking sync.WaitGroup
	slots := make(chan struct{}, maxLists)
	for i, shared := range all {
		g := *shared
		g.APIVersion, g.Kind = meshv1.SchemeGroupVersion.String(), "NodeGroup" // events go by them
		c.mu.Lock()                                                            // before the provider is asked: its answer must not be older than a result
		groups[i] = plan.Group{NodeGroup: &g, Busy: maps.Clone(c.busy[g.UID]), Results: maps.Clone(c.results[g.UID])}
		c.mu.Unlock()
		source := [2]string{g.Spec.Provider, cmp.Or(g.Spec.ID, g.Name)}
		owners[source] = cmp.Or(owners[source], g.Name)
		switch fresh[i] = c.inventories[g.UID]; {
		case owners[source] != g.Name:
			fresh[i] = inventory{problem: "its machines already belong to the older group " + owners[source]}
		case time.Since(fresh[i].at) >= busyPeriod-leastPause || fresh[i].nodes != nodes || len(groups[i].Results) > 0 || g.Generation != g.Status.ObservedGeneration:
			slots <- struct{}{}
			asking.Go(func() {
				fresh[i] = c.listMachines(ctx, &g, nodes)
				<-slots
			})
		}
	}
	asking.Wait()
	clear(c.inventories)
	for i := range groups {
		c.inventories[groups[i].UID], groups[i].Inventory, groups[i].Problem = fresh[i], fresh[i].Inventory, fresh[i].problem
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.results, func(uid types.UID, _ map[string]plan.Result) bool { _, ok := c.inventories[uid]; return !ok })
	maps.DeleteFunc(c.busy, func(_ types.UID, names map[string]bool) bool { return len(names) == 0 })
	maps.DeleteFunc(c.departed, func(key machineKey, _ metav1.ObjectMeta) bool {
		return !slices.ContainsFunc(all, func(g *meshv1.NodeGroup) bool {
			return g.UID == key.group && slices.ContainsFunc(g.Status.Machines, func(m meshv1.Machine) bool { return m.Name == key.name })
		})
	})
	return groups
}

func (c *Controller) listMachines(ctx context.Context, g *meshv1.NodeGroup, nodes int) inventory {
	p, err := c.findProvider(g)
	var all plan.Inventory
	if err == nil {
		all, err = p.List(ctx)
	}
	if err != nil {
		return inventory{problem: fmt.Sprintf("%.1000s", err), at: time.Now(), nodes: nodes}
	}
	return inventory{Inventory: all, at: time.Now(), nodes: nodes}
}

// call is a call that is to be made for a group.
type call struct {
	plan.Call
	group *meshv1.NodeGroup
}

// beginCalls drops the results that are in the status now, and has the next calls made.
func (c *Controller) beginCalls(g plan.Group, calls []plan.Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g.Problem == "" { // else they were not looked at
		maps.DeleteFunc(c.results[g.UID], func(name string, _ plan.Result) bool { _, seen := g.Results[name]; return seen })
	}
	for _, next := range calls {
		if c.busy[g.UID] == nil {
			c.busy[g.UID] = map[string]bool{}
		}
		if !c.busy[g.UID][next.Machine.Name] {
			c.busy[g.UID][next.Machine.Name] = true
			c.calls.Add(&call{next, g.NodeGroup})
		}
	}
}

// makeCalls makes the calls beside the reconciles, for they take minutes. They end with the role.
func (c *Controller) makeCalls(ctx context.Context, add func(run.Key)) error {
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, maxCalls)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.calls.Wake():
		}
		for _, batch := range c.takeBatches() {
			select {
			case <-ctx.Done():
				return nil
			case slots <- struct{}{}:
			}
			running.Go(func() {
				err := c.makeCall(ctx, batch)
				<-slots
				c.recordResult(batch, err)
				add(run.Key{Name: allGroups})
			})
		}
	}
}

// takeBatches returns the calls that are due, those together that are made as one: all that ask a
// provider.Resizer for machines of the same group.
func (c *Controller) takeBatches() (batches [][]*call) {
	c.mu.Lock() // beginCalls has added all of a group, or none
	due := c.calls.Take()
	c.mu.Unlock()
	creations := map[types.UID][]*call{}
	for next := range due {
		if next.Verb == plan.Create {
			creations[next.group.UID] = append(creations[next.group.UID], next)
		} else {
			batches = append(batches, []*call{next})
		}
	}
	for _, all := range creations {
		p, _ := c.findProvider(all[0].group) // each call reports why there is none
		if _, ok := p.(provider.Resizer); ok {
			batches = append(batches, all)
		} else {
			batches = slices.AppendSeq(batches, slices.Chunk(all, 1))
		}
	}
	return batches
}

func (c *Controller) recordResult(batch []*call, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, made := range batch {
		uid, name := made.group.UID, made.Machine.Name
		if c.results[uid] == nil {
			c.results[uid] = map[string]plan.Result{}
		}
		c.results[uid][name] = plan.Result{Verb: made.Verb, Err: err}
		delete(c.busy[uid], name)
	}
}

func (c *Controller) makeCall(ctx context.Context, batch []*call) error {
	for _, one := range batch {
		c.kit.Log.InfoContext(ctx, "cluster autoscaler acts on a machine", "nodeGroup", one.group.Name, "machine", one.Machine.Name, "call", string(one.Verb))
	}
	g, m, verb := batch[0].group, batch[0].Machine, batch[0].Verb
	switch verb {
	case plan.Leave:
		c.rememberNode(g, m)
		return c.Mesh.Leave(ctx, plan.PeerName(&m))
	case plan.Forget:
		return c.Mesh.Forget(ctx, plan.PeerName(&m))
	default:
	}
	p, err := c.findProvider(g)
	if err != nil {
		return err
	}
	resizer, isResizer := p.(provider.Resizer)
	if isResizer {
		turn := c.findTurn(g.Spec.Provider)
		turn.Lock() // who has it ends with ctx, too
		defer turn.Unlock()
	}
	switch {
	case verb != plan.Create:
		return c.deleteMachine(ctx, p, g, m)
	case isResizer:
		return resizer.Grow(ctx, int32(len(batch)))
	case len(batch) > 1:
		return fmt.Errorf("provider %s changed its kind during the call", g.Spec.Provider)
	}
	return c.createMachine(ctx, p, g, m.Name)
}

func (c *Controller) findTurn(providerName string) *sync.Mutex {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.turns[providerName] == nil {
		c.turns[providerName] = &sync.Mutex{}
	}
	return c.turns[providerName]
}

// machineKey names a machine among those of all groups.
type machineKey struct {
	group types.UID
	name  string
}

// rememberNode keeps the labels and annotations of a machine's Node: some providers find the machine by them.
func (c *Controller) rememberNode(g *meshv1.NodeGroup, m meshv1.Machine) {
	obj, _, _ := c.nodes.GetStore().GetByKey(m.Node) // a store in memory does not fail
	if node, ok := obj.(*corev1.Node); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.departed[machineKey{g.UID, m.Name}] = metav1.ObjectMeta{Labels: node.Labels, Annotations: node.Annotations}
	}
}

func (c *Controller) deleteMachine(ctx context.Context, p provider.Provider, g *meshv1.NodeGroup, m meshv1.Machine) error {
	ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
	defer cancel()
	awaited := 0
	for _, other := range g.Status.Machines {
		if plan.IsAwaited(&other) {
			awaited++
		}
	}
	c.mu.Lock()
	node := c.departed[machineKey{g.UID, m.Name}]
	c.mu.Unlock()
	return p.Delete(ctx, m, awaited, node)
}

// createMachine has the provider make a machine. If that fails its token is revoked.
func (c *Controller) createMachine(ctx context.Context, p provider.Provider, g *meshv1.NodeGroup, name string) error {
	var revoke func(context.Context) error
	within, cancel := context.WithTimeout(ctx, g.Spec.ProvisionTimeout.Duration)
	defer cancel()
	err := p.Create(within, name, func(fullPeer bool) (token, address string, err error) {
		token, address, revoke, err = c.Mesh.Invite(within, fullPeer, g.Spec.ProvisionTimeout.Duration)
		return token, address, err
	})
	if err != nil && revoke != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeTimeout) // also if the role has moved
		defer cancel()
		return errors.Join(err, revoke(ctx))
	}
	return err
}
