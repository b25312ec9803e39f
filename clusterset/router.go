package clusterset

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/clusterset/merge"
	"skein.dev/skein/clusterset/tunnel"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/tun"
)

// RouterConfig configures a Router. All fields are required but PodCIDRs and Worker.
type RouterConfig struct {
	Kit component.Kit
	// PodCIDRs are the machine's own. One that has none only passes on what others send.
	PodCIDRs []netip.Prefix
	Worker   bool
	// Machines returns those of the mesh; on a worker the full peers are enough.
	Machines func() []tunnel.Neighbor
	// Dial connects to a full peer, which hands its end to [Router.Admit].
	Dial func(ctx context.Context, name string) (net.Conn, error)
	// Report is told why the machine's pods do not reach linked meshes, and nil when they do.
	Report func(error)
}

// Router connects one machine's pods to those of linked meshes. While the mesh has no link it has no
// connection, no interface and no timer.
type Router struct {
	cfg              RouterConfig
	tunnel           *tunnel.Router
	answer           func(ctx context.Context, link string, stream net.Conn) // set by NewLinks
	slices, services cache.SharedIndexInformer
	derivedChanged   chan struct{}

	mu    sync.Mutex                      // guards the field below
	spawn func(net.Conn, tunnel.Neighbor) // nil while Run does not run
}

// derivedIndex has derived Services and their EndpointSlices under "", and the slices under each node of their endpoints.
const derivedIndex = "clusterset/derived"

// NewRouter takes its informer from the kit.
func NewRouter(cfg RouterConfig) (*Router, error) {
	r := &Router{cfg: cfg, slices: cfg.Kit.Informers.Discovery().V1().EndpointSlices().Informer(), derivedChanged: make(chan struct{}, 1)}
	r.services = cfg.Kit.Informers.Core().V1().Services().Informer()
	r.tunnel = tunnel.New(tunnel.Config{
		Name: string(cfg.Kit.Peer), PodCIDRs: cfg.PodCIDRs, Worker: cfg.Worker,
		Answer: func(ctx context.Context, link string, stream net.Conn) { r.answer(ctx, link, stream) },
	})
	index := cache.Indexers{derivedIndex: indexDerived}
	if err := errors.Join(r.slices.AddIndexers(index), r.services.AddIndexers(index)); err != nil {
		return nil, fmt.Errorf("index imported endpoints: %w", err)
	}
	return r, nil
}

func indexDerived(obj any) ([]string, error) {
	if svc, ok := obj.(*corev1.Service); ok && svc.Labels[merge.ManagedByLabel] == merge.ManagedBy {
		return []string{""}, nil
	}
	s, ok := obj.(*discoveryv1.EndpointSlice)
	if !ok || s.Labels[discoveryv1.LabelManagedBy] != merge.ManagedBy {
		return nil, nil
	}
	keys := []string{""}
	for _, e := range s.Endpoints {
		keys = append(keys, ptr.Deref(e.NodeName, ""))
	}
	return keys, nil
}

// Run keeps the sessions to the mesh's full peers, and the machine's interface, while the mesh has links.
// It returns nil when ctx ends.
func (r *Router) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var sessions sync.WaitGroup
	defer sessions.Wait()
	defer cancel()
	r.setSpawn(func(conn net.Conn, far tunnel.Neighbor) {
		sessions.Go(func() { r.serveSession(ctx, conn, far, false) })
	})
	defer r.setSpawn(nil)
	watching := &handlers{}
	defer watching.removeAll()
	for _, informer := range []cache.SharedIndexInformer{r.slices, r.services} {
		watching.add(informer, func(o metav1.Object) {
			if keys, _ := indexDerived(o); keys != nil {
				wakeLoop(r.derivedChanged)
			}
		})
	}
	if watching.err != nil {
		return watching.err
	}
	for cleaned := false; ctx.Err() == nil; {
		changed := r.tunnel.Changed()
		var again <-chan time.Time
		switch linked, known := r.isLinked(); {
		case linked:
			r.runLinked(ctx)
			cleaned = false
			continue
		case !known:
			again = time.After(time.Second)
		case !cleaned && len(r.cfg.PodCIDRs) > 0:
			if err := tun.Clean(); err != nil {
				return err
			}
			cleaned = true
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-r.derivedChanged:
		case <-again:
		}
	}
	return nil
}

// isLinked reports whether the machine has anything to carry. A worker cannot read the record of links, and
// goes by what is imported.
func (r *Router) isLinked() (linked, known bool) {
	verified := r.cfg.Kit.ReplicaVerified == nil || r.cfg.Kit.ReplicaVerified()
	if r.cfg.Worker {
		derived, _ := r.services.GetIndexer().IndexKeys(derivedIndex, "") // the index is there
		return len(derived) > 0, verified && r.services.HasSynced()
	}
	routes, known := r.tunnel.Routes()
	return len(routes) > 0, verified && known
}

// runLinked returns when ctx ends or the mesh has no link any more.
func (r *Router) runLinked(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	defer r.tunnel.CloseIf(func(far tunnel.Neighbor) bool { return far.Link == "" })
	if len(r.cfg.PodCIDRs) > 0 {
		running.Go(func() { r.keepDevice(ctx) })
	}
	dials := newDialer(&running)
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	r.updateExported()
	for linked := true; linked && ctx.Err() == nil; linked, _ = r.isLinked() {
		machines, want := map[string]tunnel.Neighbor{}, map[string]func(context.Context){}
		for _, m := range r.cfg.Machines() {
			machines[m.Name] = m
			if !m.Worker && (r.cfg.Worker || m.Name > string(r.cfg.Kit.Peer)) { // of two full peers one dials
				want[m.Name+"/"+m.ID] = func(ctx context.Context) { r.dialOwn(ctx, m) }
			}
		}
		dials.keepRunning(ctx, want)
		r.tunnel.CloseIf(func(far tunnel.Neighbor) bool {
			now, ok := machines[far.Name]
			return far.Link == "" && (!ok || now.ID != far.ID || now.Worker != far.Worker || !slices.Equal(now.Ranges, far.Ranges))
		})
		select {
		case <-ctx.Done():
		case <-tick.C:
		case <-r.derivedChanged:
			r.updateExported()
		}
	}
}

func (r *Router) dialOwn(ctx context.Context, m tunnel.Neighbor) {
	conn, err := r.cfg.Dial(ctx, m.Name)
	if err != nil {
		r.cfg.Kit.Log.DebugContext(ctx, "no connection to a full peer", "peer", m.Name, "err", err)
		return
	}
	if now, ok := r.findMachine(m.Name); ok { // its ranges may be newer than the dialer
		m = now
	}
	r.serveSession(ctx, conn, m, true)
}

func (r *Router) findMachine(name string) (tunnel.Neighbor, bool) {
	for _, m := range r.cfg.Machines() {
		if m.Name == name {
			return m, true
		}
	}
	return tunnel.Neighbor{}, false
}

func (r *Router) serveSession(ctx context.Context, conn net.Conn, far tunnel.Neighbor, dialed bool) {
	err := r.tunnel.Serve(ctx, conn, far, dialed)
	r.cfg.Kit.Log.DebugContext(ctx, "session has ended", "link", far.Link, "peer", far.Name, "err", err)
}

// Admit takes the connection that a machine of the own mesh has dialed, which the caller has authenticated as
// the one with that name and id. It does not wait. After an error the caller closes conn.
func (r *Router) Admit(conn net.Conn, name, id string) error {
	m, ok := r.findMachine(name)
	if linked, _ := r.isLinked(); !ok || m.ID != id || !linked {
		return errors.New("admit machine: it is not a known member, or the cluster has no links")
	}
	return r.spawnSession(conn, m)
}

func (r *Router) setSpawn(spawn func(net.Conn, tunnel.Neighbor)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.spawn = spawn
}

func (r *Router) spawnSession(conn net.Conn, far tunnel.Neighbor) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.spawn == nil {
		return errors.New("start session: the router is not running")
	}
	r.spawn(conn, far)
	return nil
}

// updateExported opens the endpoints of this machine that are in derived EndpointSlices.
func (r *Router) updateExported() {
	here, exported := string(r.cfg.Kit.Peer), map[tunnel.Endpoint]bool{}
	all, _ := r.slices.GetIndexer().ByIndex(derivedIndex, here) // the index is there
	for _, obj := range all {
		s := obj.(*discoveryv1.EndpointSlice) // no other is in the index
		for _, e := range s.Endpoints {
			if ptr.Deref(e.NodeName, "") != here || len(e.Addresses) == 0 {
				continue
			}
			a, err := netip.ParseAddr(e.Addresses[0])
			if err != nil || slices.ContainsFunc(r.cfg.PodCIDRs, func(p netip.Prefix) bool { return a == tun.FindAddress(p) }) {
				continue // the machine's own programs are never exported
			}
			for _, p := range s.Ports {
				if protocol, ok := lb.ParseProtocol(ptr.Deref(p.Protocol, corev1.ProtocolTCP)); ok && p.Port != nil {
					exported[tunnel.Endpoint{At: netip.AddrPortFrom(a, uint16(*p.Port)), Protocol: uint8(protocol)}] = true
				}
			}
		}
	}
	r.tunnel.SetExported(exported)
}

// devicePause is between two attempts to make the interface, and between two writes of its routes: the
// kernel drops them when somebody sets it down.
const devicePause = 10 * time.Second

// keepDevice carries the machine's packets until ctx ends. Without an interface the machine is still a
// gateway for others, so that is reported and ends nothing.
func (r *Router) keepDevice(ctx context.Context) {
	for {
		began := time.Now()
		err := r.carryPackets(ctx)
		if ctx.Err() != nil {
			r.cfg.Report(nil)
			return
		}
		r.cfg.Kit.Log.WarnContext(ctx, "pods on this machine cannot reach linked clusters", "err", err)
		r.cfg.Report(fmt.Errorf("pods cannot reach linked clusters: %w", err))
		_ = sleep.For(ctx, max(time.Second, devicePause-time.Since(began))) // the next round sees ctx
	}
}

func (r *Router) carryPackets(ctx context.Context) error {
	device, err := tun.Open(r.cfg.PodCIDRs)
	if err != nil {
		return err
	}
	var carrying sync.WaitGroup
	defer carrying.Wait()
	defer device.Close()
	failed := make(chan error, 1)
	carrying.Go(func() { failed <- r.tunnel.Carry(device) })
	tick := time.NewTicker(devicePause)
	defer tick.Stop()
	var written []netip.Prefix
	for {
		changed := r.tunnel.Changed()
		ranges, known := r.listRanges()
		if known && !slices.Equal(ranges, written) {
			if err := device.SetRoutes(ranges); err != nil {
				return err
			}
			written = ranges
			r.cfg.Report(nil)
		}
		select {
		case <-ctx.Done():
			return nil
		case err := <-failed:
			return err
		case <-changed:
		case <-tick.C:
			written = nil
		}
	}
}

// WatchRanges returns the pod ranges of the linked meshes, and a channel that is closed when they may have changed.
func (r *Router) WatchRanges() ([]netip.Prefix, <-chan struct{}) {
	changed := r.tunnel.Changed()
	ranges, _ := r.listRanges()
	return ranges, changed
}

func (r *Router) listRanges() (ranges []netip.Prefix, known bool) {
	routes, known := r.tunnel.Routes()
	for _, name := range slices.Sorted(maps.Keys(routes)) {
		ranges = append(ranges, routes[name].Ranges...)
	}
	return ranges, known
}
