package ingress

import (
	"context"
	"slices"
	"sync"
	"time"

	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/ingress/gateway"
	"skein.dev/skein/ingress/route"
)

// source is a set of objects that is read as a whole when one of them changes.
type source int

const (
	ingressSource source = iota
	gatewaySource
)

const (
	retryAfter = 10 * time.Second
	// withdrawWithin bounds the time in which a peer that stops takes itself out of the Services of
	// Gateways, and withdrawPause is how long it serves on until all kernels know.
	withdrawWithin, withdrawPause = time.Second, 250 * time.Millisecond
)

// Run serves until ctx ends. Requests that have begun then have a moment to finish.
func (s *Server) Run(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), s.synced...) {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	var helpers sync.WaitGroup
	defer func() {
		cancel()
		helpers.Wait()
		s.stopServing(context.WithoutCancel(ctx))
	}()
	if s.cfg.View != nil {
		helpers.Go(func() { s.backends.machines.followMembers(ctx, s.cfg.View) })
	}
	helpers.Go(func() { s.backends.mirrors.sendCopies(ctx, s.backends) })
	helpers.Go(func() { s.publishState(ctx) })
	if s.cfg.AccessLog != nil { // it is not waited for: its disk may hang
		go s.handler.lines.writeLines(ctx, s.cfg.AccessLog, s.log)
	}
	if s.cfg.Definitions != nil {
		helpers.Go(func() {
			if cache.WaitForCacheSync(ctx.Done(), s.cfg.Definitions.HasSynced) {
				s.unread.Add(gatewaySource)
			}
		})
	}
	s.unread.Add(ingressSource)
	return s.followObjects(ctx, &helpers)
}

// followObjects brings the sockets up to date whenever objects change, until ctx ends.
func (s *Server) followObjects(ctx context.Context, helpers *sync.WaitGroup) error {
	kinds := &gatewayKinds{
		client: s.cfg.Dynamic, definitions: s.cfg.Definitions, watches: map[string]*kindWatch{},
		changed: func() { s.unread.Add(gatewaySource) }, deleted: s.cfg.Metrics.forgetOwner,
	}
	var ingresses ingressPlan
	gateways := served{complete: s.cfg.Definitions == nil}
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.unread.Wake():
		case <-again:
			again = nil
			s.unread.Add(ingressSource)
		}
		began, unread := time.Now(), s.unread.Take()
		if _, ok := unread[ingressSource]; ok {
			ingresses = s.readIngresses()
			s.programMachinePorts(ctx, ingresses.onMachines)
		}
		if _, ok := unread[gatewaySource]; ok && s.cfg.Definitions.HasSynced() {
			if err := kinds.followDefinitions(ctx, helpers); err != nil {
				return err
			}
			if err := s.readGateways(kinds, &gateways); err != nil {
				return err
			}
		}
		state := gateways
		state.gateways, state.updates = slices.Concat(ingresses.classes, gateways.gateways), slices.Concat(ingresses.updates, gateways.updates)
		var open bool
		state.ports, open = s.programGateways(ctx, state.gateways)
		if again == nil && (!open || s.refused != "") {
			again = time.After(retryAfter)
		}
		s.served.Store(&state)
		s.unpublished.Add(struct{}{})
		_ = sleep.For(ctx, time.Since(began)) // objects that never stop changing get half a core
	}
}

// readGateways translates the objects of the Gateway API into to, which stays as it is while some are
// not known.
func (s *Server) readGateways(kinds *gatewayKinds, to *served) error {
	all, complete := kinds.listObjects()
	if !complete {
		return nil
	}
	if len(all) > 0 {
		if err := s.references.watchChanges(kinds.changed); err != nil {
			return err
		}
	}
	s.references.forgetReads()
	plan := gateway.Translate(all, s.references, time.Now())
	*to = served{gateways: plan.Gateways, updates: plan.Updates, complete: true, needsClass: plan.NeedsClass && kinds.watches["gatewayclasses"] != nil}
	s.backends.pods.keepTransports(plan.TLSKeys)
	s.backends.outside.keepTransports(plan.TLSKeys)
	return nil
}

// programMachinePorts serves a table on the machine's own ports of HTTP and HTTPS: on both, or on none.
func (s *Server) programMachinePorts(ctx context.Context, table *route.Table) {
	if table.IsEmpty() || s.givesWay() {
		s.closeMachinePorts()
		s.refused = ""
		return
	}
	s.open.Store(true) // first: nobody is to take them for another program's
	for i, port := range listIngressPorts(table) {
		if i < len(s.machinePorts) {
			s.machinePorts[i].port.Store(port)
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
		s.machinePorts = append(s.machinePorts, sock)
	}
	s.refused = ""
}

func (s *Server) closeMachinePorts() {
	for _, sock := range s.machinePorts {
		sock.close()
	}
	s.machinePorts = nil
	s.open.Store(false)
}

// stopServing sends the clients of Gateways to other peers, closes all sockets and waits for their end.
func (s *Server) stopServing(ctx context.Context) {
	if state := s.served.Swap(nil); state != nil && len(s.sockets) > 0 {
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
	s.running.Wait()
}
