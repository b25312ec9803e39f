package daemon

import (
	"context"
	"net/netip"
	"slices"

	"skein.dev/skein/ingress"
	"skein.dev/skein/internal/host/heap"
	"skein.dev/skein/internal/mesh/apinames"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/internal/mesh/leave"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/link"
)

// listParts returns all components in start order; they stop in reverse. onStopped is called before the files are closed.
func (p *peer) listParts(onStopped func()) []Part {
	vip := apinames.VIPKeeper{Store: p.store, Own: p.own, Certificates: p.certs, Proxy: func(netip.Addr) {}, Wake: p.announcer.Wake, Log: p.log}
	if p.node != nil {
		vip.Proxy = p.node.proxyVIP
	}
	disks := roster.DiskTainter{FailingDisks: p.store.FailingDisks, Nodes: p.informers.Core().V1().Nodes().Lister(), Client: p.client, Log: p.log}
	goodbye := leave.NewGoodbye(p.pool, p.membership.IsLeaving)
	roleMetrics := func(ctx context.Context) error { return serveRoleMetrics(ctx, p.controlPlane, p.roles) }

	all := p.listFirstParts(goodbye, onStopped)
	if n := p.node; n != nil {
		all = slices.Insert(all, 1, Part{Name: "firewall", Run: n.firewall.keepOpen, Restart: true}) // before all that waits for other peers

		all = append(all, n.listNodeParts(p.recorder)...) // pods, and before them what they ask for at once
		all = append(all, Part{Name: "suspicions", Run: n.ingress.suspicions.Run, Restart: true})
		all = append(all, Part{Name: ingress.PartName, Run: n.ingress.Run, Restart: true}) // after pods: clients from outside ask them
	}
	if p.SchedulerConfig != "" {
		all = append(all, Part{Name: "scheduler-config", Run: p.whenAuthorized(p.publishSchedulerFile), Restart: true})
	}
	if p.ManifestsDir != "" {
		all = append(all, Part{Name: "manifests", Run: p.whenAuthorized(p.applyManifests), Restart: true})
	}
	all = append(all, p.roles.listParts(p.controlPlane)...) // last: leading is given up first
	all = append(all,
		Part{Name: "metrics", Run: roleMetrics}, // of scheduler and controllers
		Part{Name: "disks", Run: disks.Run, Restart: true},
		Part{Name: "backups", Run: p.backups.Run, Restart: true},
		Part{Name: "guard", Run: p.keepGuard, Restart: true},             // it keeps this daemon, and is kept by it
		Part{Name: "program", Run: p.upgrader.prover.Run, Restart: true}, // a new one that is tried: keeps it if all is well
		Part{Name: "certificates", Run: p.certs.Run, Restart: true},
		Part{Name: "vip", Run: p.whenFilled(vip.Run), Restart: true},              // before the announcer: it serves the address until that is given back
		Part{Name: "ease", Run: heap.KeepSmall(p.log, p.api.Rest), Restart: true}, // after the start: what that took goes back to the system
		Part{Name: "goodbye", Run: goodbye},                                       // while the others can still hear it
		// After goodbye: stopping, it gives addresses back before the others take them from a peer that is gone.
		Part{Name: "announcer", Run: p.announcer.Run, Restart: true},
	)
	return p.attachReporters(all)
}

// listFirstParts returns the start of listParts: the control plane and the protocols, which need no node.
func (p *peer) listFirstParts(goodbye func(context.Context) error, onStopped func()) []Part {
	sans := apinames.SANKeeper{
		Flag: p.TLSSANs, Store: p.store, Peers: p.peers, Own: p.own, Certificates: p.certs, Log: p.log.With("component", "certificates"),
	}
	finisher := leave.Finisher{
		Machine: p.machine, Own: p.own, Self: p.api.ClientConfig(selfUser), ConfigForPeer: p.certs.ConfigForPeer, ListPeers: p.membership.ListPeers,
		IsLeader: func() bool { return p.store.Status().Leader == p.store.ServerID() }, Log: p.log,
	}
	self := roster.Self{
		Machine: p.machine, Record: p.record, Store: p.store, Peers: p.peers, Uplink: p.uplink, Fingerprint: p.certs.Fingerprint,
		Found: func(ctx context.Context) error { return apinames.RecordFirstVIP(ctx, p.store, p.VIP) }, Log: p.log,
	}
	leases := func(ctx context.Context) error {
		return fence.Losses{Store: p.store}.ServeLeases(ctx, p.port.Listener(link.Lease), p.log.With("component", "leases"))
	}
	removal := func(ctx context.Context) error {
		return p.standing.Follow(ctx, p.store, p.pool, p.protocols.rotator.CatchUp)
	}
	giveKeys := func(ctx context.Context) error { return p.protocols.rotator.ServeKeys(ctx, p.port.Listener(link.Keys)) }
	relays := func(ctx context.Context) error {
		return serveRelays(ctx, p.port.Listener(link.Relay), p.linked.router, p.log)
	}
	keepOpen := func(ctx context.Context) error {
		<-ctx.Done()
		onStopped()
		closeInReverse(ctx, p.log, p.opened)
		return nil
	}

	return []Part{
		{Name: "files", Run: keepOpen},                                                // before all: closed when all others have ended
		{Name: "port", Run: p.port.Run},                                               // first: the others speak through it
		{Name: "witness", Run: p.protocols.witnesses.Run},                             // before the store, which needs its vote to hand over when it stops
		{Name: "store", Run: p.standing.WatchStore(p.store.Run)},                      // everything reads it
		{Name: "gossip", Run: p.pool.Run},                                             // membership and health: the store's voters and the data plane follow it
		{Name: "tls-san", Run: p.whenFilled(sans.FollowSetting), Restart: true},       // before the API, whose certificate it completes
		{Name: "api", Run: p.api.Run},                                                 // after the store: its clients are all below
		{Name: "leases", Run: leases},                                                 // watchdogs of all machines ask for them
		{Name: "membership", Run: p.membership.Run},                                   // after the API: reads Peers through it
		{Name: "workers", Run: p.protocols.workers.Run},                               // before the API stops: they go on with another peer
		{Name: "removal", Run: removal},                                               // ends the peer when the mesh has removed it
		{Name: "keys", Run: giveKeys},                                                 // to peers that have missed their replacement
		{Name: "rotation", Run: p.whenFilled(p.protocols.rotator.Run)},                // replaces the mesh's keys
		{Name: "leave", Run: finisher.FollowLeave},                                    // undoes a leave that was cut off
		{Name: "removals", Run: finisher.FollowRemovals},                              // undoes the removal of another peer that was cut off
		{Name: "addresses", Run: p.followAddresses},                                   // ends the peer when the machine has moved
		{Name: "goodbye", Run: goodbye},                                               // of a peer that stops before its replica is filled
		{Name: "programs", Run: p.upgrader.server.Run},                                // of skein, from other peers
		{Name: "informers", Run: p.whenFilled(p.runInformers), Ready: p.waitForNodes}, // all components read from them
		{Name: "records", Run: self.Run, Restart: true},                               // the first peer's own record and ranges
		{Name: "tls-san-flag", Run: sans.AddFlag, Restart: true},                      // after the API: reads Peers through it
		{Name: "router", Run: p.linked.router.Run, Restart: true},                     // packets for linked meshes; it outlives the parts that send them
		{Name: "relays", Run: relays},                                                 // other full peers' connections to the router
		{Name: "links", Run: p.linked.links.Run, Restart: true},                       // the connections to linked meshes
	}
}
