package nodegroup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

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
			fresh[i] = inventory{problem: "its machines are those of the older group " + owners[source]}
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
		for next := range c.calls.Take() {
			select {
			case <-ctx.Done():
				return nil
			case slots <- struct{}{}:
			}
			running.Go(func() {
				err := c.makeCall(ctx, next)
				<-slots
				c.mu.Lock()
				defer c.mu.Unlock()
				uid, name := next.group.UID, next.Machine.Name
				if c.results[uid] == nil {
					c.results[uid] = map[string]plan.Result{}
				}
				c.results[uid][name] = plan.Result{Verb: next.Verb, Err: err}
				delete(c.busy[uid], name)
				add(run.Key{Name: allGroups})
			})
		}
	}
}

func (c *Controller) makeCall(ctx context.Context, next *call) error {
	m := next.Machine
	c.kit.Log.InfoContext(ctx, "cluster autoscaler acts on a machine", "nodeGroup", next.group.Name, "machine", m.Name, "call", string(next.Verb))
	peer := plan.PeerName(&m)
	switch next.Verb {
	case plan.Leave:
		return c.Mesh.Leave(ctx, peer)
	case plan.Forget:
		return c.Mesh.Forget(ctx, peer)
	case plan.Create:
		return c.createMachine(ctx, next.group, m.Name)
	default:
		p, err := c.findProvider(next.group)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
		defer cancel()
		awaited := 0
		for _, other := range next.group.Status.Machines {
			if plan.IsAwaited(&other) {
				awaited++
			}
		}
		return p.Delete(ctx, m, awaited)
	}
}

// createMachine has the provider make a machine. If that fails its token is revoked.
func (c *Controller) createMachine(ctx context.Context, g *meshv1.NodeGroup, name string) error {
	p, err := c.findProvider(g)
	if err != nil {
		return err
	}
	var revoke func(context.Context) error
	within, cancel := context.WithTimeout(ctx, g.Spec.ProvisionTimeout.Duration)
	defer cancel()
	err = p.Create(within, name, func(fullPeer bool) (token, address string, err error) {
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
