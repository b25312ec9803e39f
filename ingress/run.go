package ingress

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/route"
)

// source is a set of objects that is read as a whole when one of them changes.
type source int

const (
	ingressSource source = iota
	gatewaySource
	secretSource // the Secrets that Ingresses name
)

const (
	retryAfter = 10 * time.Second
	// withdrawWithin bounds the time in which a peer that stops takes itself out of the Services of
	// Gateways, and withdrawPause is how long it serves on until all kernels know.
	withdrawWithin, withdrawPause = time.Second, 250 * time.Millisecond
)

// Run serves until ctx ends. Requests that have begun then have a moment to finish. It fails if
// one data plane after the other does.
func (s *Server) Run(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), s.synced...) {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	var helpers sync.WaitGroup
	p := &plan{
		kinds:    &gatewayKinds{client: s.cfg.Dynamic, definitions: s.cfg.Definitions, watches: map[string]*kindWatch{}, changed: func() { s.unread.Add(gatewaySource) }},
		gateways: served{complete: s.cfg.Definitions == nil},
	}
	defer func() {
		cancel()
		helpers.Wait()
		s.stopServing(context.WithoutCancel(ctx), p.served)
	}()
	helpers.Go(func() { s.publishState(ctx) })
	if s.cfg.Definitions != nil {
		helpers.Go(func() {
			if cache.WaitForCacheSync(ctx.Done(), s.cfg.Definitions.HasSynced) {
				s.unread.Add(gatewaySource)
			}
		})
	}
	s.unread.Add(ingressSource)
	if err := s.followObjects(ctx, p, &helpers); ctx.Err() == nil {
		return err
	}
	return nil
}

// plan is what the objects ask of this peer, as far as they have been read.
type plan struct {
	kinds     *gatewayKinds
	ingresses ingressPlan
	gateways  served
	backends  map[feed.BackendKey]bool
	served    served           // once the data plane has state
	state     feed.State       // for the data plane
	again     <-chan time.Time // when ports are tried again that could not be opened
}

// followObjects brings the sockets and the data plane up to date whenever something changes, until ctx ends.
func (s *Server) followObjects(ctx context.Context, p *plan, helpers *sync.WaitGroup) error {
	for ctx.Err() == nil {
		began, unread := time.Now(), s.unread.Take()
		var members <-chan struct{}
		var err error
		if len(unread) > 0 {
			err = s.readObjects(ctx, p, unread, helpers)
		}
		if err == nil {
			p.state.Backends, err = s.resolveBackends(p.backends, p.state.Backends)
		}
		if s.cfg.View != nil {
			members, p.state.Machines = s.cfg.View.Changed(), listDeadAndSuspect(s.cfg.View)
		}
		took := time.Since(began)
		if err == nil {
			err = s.feedDataPlane(ctx, p.state)
		}
		if err != nil {
			return err
		}
		if len(unread) > 0 {
			s.open.Store(len(s.machinePorts) > 0) // only now has the data plane closed them
			s.served.Store(new(p.served))
			s.unpublished.Add(struct{}{})
		}
		_ = sleep.For(ctx, took) // objects that never stop changing get half a core
		select {
		case <-ctx.Done():
		case <-s.unread.Wake():
		case <-s.stale.Wake():
		case <-members:
		case <-s.child.failure():
		case <-p.again:
			p.again = nil
			s.unread.Add(ingressSource)
		}
	}
	return nil
}

func listDeadAndSuspect(view member.View) map[member.Name]member.State {
	out := map[member.Name]member.State{}
	for _, p := range view.Peers() {
		if p.State == member.Dead || p.State == member.Suspect {
			out[p.Name] = p.State
		}
	}
	return out
}

// readObjects reads what has changed into p, and opens and closes the sockets.
func (s *Server) readObjects(ctx context.Context, p *plan, unread map[source]struct{}, helpers *sync.WaitGroup) error {
	if _, ok := unread[ingressSource]; ok {
		p.ingresses = s.readIngresses()
		s.programMachinePorts(ctx, p.ingresses.onMachines)
	}
	if _, ok := unread[gatewaySource]; ok && s.cfg.Definitions.HasSynced() {
		if err := p.kinds.followDefinitions(ctx, helpers); err != nil {
			return err
		}
		if err := s.readGateways(p.kinds, &p.gateways); err != nil {
			return err
		}
	}
	p.served = p.gateways
	p.served.gateways, p.served.updates = slices.Concat(p.ingresses.classes, p.gateways.gateways), slices.Concat(p.ingresses.updates, p.gateways.updates)
	p.served.onMachine, p.served.newIngresses = len(s.machinePorts) > 0, p.ingresses.waiting
	var open bool
	p.served.ports, open = s.programGateways(ctx, p.served.gateways)
	if p.again == nil && (!open || s.refused != "") {
		p.again = time.After(retryAfter)
	}
	ports := feed.ListIngressPorts(p.ingresses.onMachines)[:1] // both have the one table
	for _, g := range p.served.gateways {
		ports = append(ports, g.Ports...)
	}
	secrets, err := s.readSecrets(p.ingresses.secrets)
	p.backends = listBackends(ports)
	p.state.Objects, p.state.Sockets = mergeMaps(p.ingresses.objects, p.gateways.objects, secrets), mergeMaps(s.machinePorts, s.sockets)
	return err
}

// mergeMaps returns a new map, in which the last value of a key counts.
func mergeMaps[K comparable, V any](all ...map[K]V) map[K]V {
	out := map[K]V{}
	for _, m := range all {
		maps.Copy(out, m)
	}
	return out
}

// readSecrets returns those of Ingresses, and has them followed.
func (s *Server) readSecrets(names map[types.NamespacedName]bool) (map[feed.Key]gateway.Object, error) {
	if len(names) > 0 {
		if err := s.secrets.watchChanges(); err != nil {
			return nil, err
		}
	}
	s.secrets.forgetReads()
	for name := range names {
		s.secrets.findObject(feed.Key{Kind: feed.KindSecret, NamespacedName: name})
	}
	return s.secrets.listReads(), nil
}

// readGateways translates the objects of the Gateway API into to, which stays as it is while some are
// not known.
func (s *Server) readGateways(kinds *gatewayKinds, to *served) error {
	all, complete := kinds.listObjects()
	if !complete {
		return nil
	}
	if len(all) > 0 {
		if err := s.references.watchChanges(); err != nil {
			return err
		}
	}
	s.references.forgetReads()
	plan := gateway.Translate(all, &s.reader, time.Now())
	*to = served{gateways: plan.Gateways, updates: plan.Updates, complete: true, needsClass: plan.NeedsClass && kinds.watches["gatewayclasses"] != nil}
	to.objects = s.references.listReads()
	for _, obj := range all {
		to.objects[feed.NewKey(obj)] = obj
	}
	return nil
}

// programMachinePorts opens the machine's own ports of HTTP and HTTPS if a table needs them: both, or none.
func (s *Server) programMachinePorts(ctx context.Context, table *route.Table) {
	if table.IsEmpty() || s.givesWay() {
		s.closeMachinePorts()
		s.refused = ""
		return
	}
	s.open.Store(true) // first: nobody is to take them for another program's
	for _, port := range feed.ListIngressPorts(table) {
		key := feed.NewPortKey(nil, port)
		if s.machinePorts[key] != nil {
			continue
		}
		sock, err := s.openSocket(ctx, port.Number, port)
		if err != nil {
			s.log.WarnContext(ctx, "cannot serve ingresses", "err", err, "retryAfter", retryAfter)
			s.closeMachinePorts()
			s.refused = err.Error()
			s.readIngresses() // tells
			return
		}
		s.machinePorts[key] = sock
	}
	s.refused = ""
}

func (s *Server) closeMachinePorts() {
	for _, sock := range s.machinePorts {
		closeSocket(sock)
	}
	clear(s.machinePorts)
}

// stopServing sends the clients of Gateways to other peers, closes all sockets and waits for the data plane's end.
// It goes by the plan, which no data plane may have served: a daemon that crashed has left this peer listed.
func (s *Server) stopServing(ctx context.Context, state served) {
	s.served.Store(nil)
	if len(s.sockets) > 0 {
		limited, cancel := context.WithTimeout(ctx, withdrawWithin)
		defer cancel()
		for _, g := range state.gateways {
			if err := s.writeSlices(limited, g, state.ports, false); err != nil {
				s.log.DebugContext(ctx, "cannot withdraw from a gateway", "err", err)
			}
		}
		_ = sleep.For(ctx, withdrawPause) // ctx does not end
	}
	s.closeMachinePorts()
	s.programGateways(ctx, nil)
	s.retireChild()
	s.open.Store(false)
	s.children.Wait()
}
