package daemon

import (
	"context"
	"slices"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/ingress"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/heap"
	"skein.dev/skein/internal/mesh/apinames"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/internal/mesh/leave"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/link"
)

// listParts returns all components in start order; they stop in reverse.
func (p *peer) listParts() []Part {
	sans := apinames.SANKeeper{
		Flag: p.TLSSANs, Store: p.store, Peers: p.peers, Own: p.own, Certificates: p.certs, Log: p.log.With("component", "certificates"),
	}
	finisher := leave.Finisher{
		Machine: config.DescribeMachine(p.Config), Own: p.own, Self: p.api.ClientConfig(selfUser), ConfigForPeer: p.certs.ConfigForPeer, ListPeers: p.membership.ListPeers,
		IsLeader: func() bool { return p.store.Status().Leader == p.store.ServerID() }, Log: p.log,
	}
	self := roster.Self{
		Machine: config.DescribeMachine(p.Config), Record: p.record, Store: p.store, Peers: p.peers, Uplink: &p.uplink, Fingerprint: p.certs.Fingerprint,
		Found: func(ctx context.Context) error { return apinames.RecordFirstVIP(ctx, p.store, p.VIP) }, Log: p.log,
	}
	vip := apinames.VIPKeeper{Store: p.store, Own: p.own, Certificates: p.certs, Proxy: p.proxyVIP, Wake: p.announcer.Wake, Log: p.log}
	disks := roster.DiskTainter{FailingDisks: p.store.FailingDisks, Nodes: p.informers.Core().V1().Nodes().Lister(), Client: p.client, Log: p.log}
	goodbye := leave.NewGoodbye(p.pool, p.membership.IsLeaving)
	leases := func(ctx context.Context) error {
		return fence.Losses{Store: p.store}.ServeLeases(ctx, p.port.Listener(link.Lease), p.log.With("component", "leases"))
	}
	removal := func(ctx context.Context) error { return p.standing.Follow(ctx, p.store, p.pool, p.rotator.CatchUp) }
	giveKeys := func(ctx context.Context) error { return p.rotator.ServeKeys(ctx, p.port.Listener(link.Keys)) }
	relays := func(ctx context.Context) error { return serveRelays(ctx, p.port.Listener(link.Relay), p.router, p.log) }

	all := []Part{
		{Name: "files", Run: p.keepOpen},                                              // before all: closed when all others have ended
		{Name: "port", Run: p.port.Run},                                               // first: the others speak through it
		{Name: "witness", Run: p.witnesses.Run},                                       // before the store, which needs its vote to hand over when it stops
		{Name: "store", Run: p.standing.WatchStore(p.store.Run)},                      // everything reads it
		{Name: "gossip", Run: p.pool.Run},                                             // membership and health: the store's voters and the data plane follow it
		{Name: "tls-san", Run: p.whenFilled(sans.FollowSetting), Restart: true},       // before the API, whose certificate it completes
		{Name: "api", Run: p.api.Run},                                                 // after the store: its clients are all below
		{Name: "leases", Run: leases},                                                 // watchdogs of all machines ask for them
		{Name: "membership", Run: p.membership.Run},                                   // after the API: reads Peers through it
		{Name: "workers", Run: p.workers.Run},                                         // before the API stops: they go on with another peer
		{Name: "removal", Run: removal},                                               // ends the peer when the mesh has removed it
		{Name: "keys", Run: giveKeys},                                                 // to peers that have missed their replacement
		{Name: "rotation", Run: p.whenFilled(p.rotator.Run)},                          // replaces the mesh's keys
		{Name: "leave", Run: finisher.FollowLeave},                                    // undoes a leave that was cut off
		{Name: "removals", Run: finisher.FollowRemovals},                              // undoes the removal of another peer that was cut off
		{Name: "addresses", Run: p.followAddresses},                                   // ends the peer when the machine has moved
		{Name: "goodbye", Run: goodbye},                                               // of a peer that stops before its replica is filled
		{Name: "programs", Run: p.programs.Run},                                       // of skein, from other peers
		{Name: "informers", Run: p.whenFilled(p.runInformers), Ready: p.waitForNodes}, // all components read from them
		{Name: "records", Run: self.Run, Restart: true},                               // the first peer's own record and ranges
		{Name: "tls-san-flag", Run: sans.AddFlag, Restart: true},                      // after the API: reads Peers through it
		{Name: "router", Run: p.router.Run, Restart: true},                            // packets for linked meshes; it outlives the parts that send them
		{Name: "relays", Run: relays},                                                 // other full peers' connections to the router
		{Name: "links", Run: p.linked.Run, Restart: true},                             // the connections to linked meshes
	}
	if !p.APIOnly() {
		all = slices.Insert(all, 1, Part{Name: "firewall", Run: p.firewall.run, Restart: true}) // before all that waits for other peers

		all = append(all, p.nodeParts()...) // pods, and before them what they ask for at once
		all = append(all, Part{Name: "suspicions", Run: p.suspicions.Run, Restart: true})
		all = append(all, Part{Name: ingress.PartName, Run: p.ingress.Run, Restart: true}) // after pods: clients from outside ask them
	}
	if p.SchedulerConfig != "" {
		all = append(all, Part{Name: "scheduler-config", Run: p.whenAuthorized(p.publishSchedulerFile), Restart: true})
	}
	if p.ManifestsDir != "" {
		all = append(all, Part{Name: "manifests", Run: p.whenAuthorized(p.applyManifests), Restart: true})
	}
	all = append(all, p.listRoleParts()...) // last: leading is given up first
	all = append(all,
		Part{Name: "metrics", Run: p.serveRoleMetrics}, // of scheduler and controllers
		Part{Name: "disks", Run: disks.Run, Restart: true},
		Part{Name: "backups", Run: p.backups.Run, Restart: true},
		Part{Name: "guard", Run: p.keepGuard, Restart: true},    // it keeps this daemon, and is kept by it
		Part{Name: "program", Run: p.prover.Run, Restart: true}, // a new one that is tried: keeps it if all is well
		Part{Name: "certificates", Run: p.certs.Run, Restart: true},
		Part{Name: "vip", Run: p.whenFilled(vip.Run), Restart: true},              // before the announcer: it serves the address until that is given back
		Part{Name: "ease", Run: heap.KeepSmall(p.log, p.api.Rest), Restart: true}, // after the start: what that took goes back to the system
		Part{Name: "goodbye", Run: goodbye},                                       // while the others can still hear it
		// After goodbye: stopping, it gives addresses back before the others take them from a peer that is gone.
		Part{Name: "announcer", Run: p.announcer.Run, Restart: true},
	)
	for i := range all {
		all[i].Report, all[i].Note = p.troubles.reporterFor(all[i].Name), p.failures.ReporterFor(all[i].Name)
	}
	return all
}

// whenFilled delays run until the replica has what the cluster has. That of a peer that
// joins, or has lost its data, is empty at first: no Service, no pod and no peer
// would be the truth for all that read it.
func (p *peer) whenFilled(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for p.replicaWasEmpty && !p.store.Verified() {
			if sleep.For(ctx, 50*time.Millisecond) != nil {
				return nil //nolint:nilerr // ctx has ended
			}
		}
		return run(ctx)
	}
}

// whenAuthorized delays run until the API has the RBAC rules of its user: in a new
// cluster roles are assigned before the first permissions are written.
func (p *peer) whenAuthorized(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if p.api.Ready(ctx) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
		return run(ctx)
	}
}

func (n *node) runInformers(ctx context.Context) error {
	n.informers.StartWithContext(ctx)
	<-ctx.Done()
	n.informers.Shutdown()
	return nil
}
