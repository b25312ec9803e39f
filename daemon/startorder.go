package daemon

import (
	"context"
	"slices"

	"skein.dev/skein/api/role"
	"skein.dev/skein/api/status"
	"skein.dev/skein/identity"
	"skein.dev/skein/ingress"
	"skein.dev/skein/internal/host/heap"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/link/presence"
)

const statusPath = status.Path

// listParts returns all components in start order; they stop in reverse.
func (p *peer) listParts() []Part {
	sans := newSANKeeper(p)
	all := []Part{
		{Name: "files", Run: p.keepOpen},                                // before all: closed when all others have ended
		{Name: "port", Run: p.port.Run},                                 // first: the others speak through it
		{Name: "witness", Run: p.witnesses.Run},                         // before the store, which needs its vote to hand over when it stops
		{Name: "store", Run: p.runStore},                                // everything reads it
		{Name: "gossip", Run: p.pool.Run},                               // membership and health: the store's voters and the data plane follow it
		{Name: "tls-san", Run: sans.followSetting, Restart: true},       // before the API, whose certificate it completes
		{Name: "api", Run: p.api.Run},                                   // after the store: its clients are all below
		{Name: "leases", Run: p.serveLeases},                            // watchdogs of all machines ask for them
		{Name: "membership", Run: p.membership.Run},                     // after the API: reads Peers through it
		{Name: "workers", Run: p.workers.Run},                           // before the API stops: they go on with another peer
		{Name: "removal", Run: p.followMembership},                      // ends the peer when the mesh has removed it
		{Name: "keys", Run: p.serveKeys},                                // to peers that have missed their replacement
		{Name: "rotation", Run: p.followRotation},                       // replaces the mesh's keys
		{Name: "leave", Run: p.followLeave},                             // undoes a leave that was cut off
		{Name: "removals", Run: p.followRemovals},                       // undoes the removal of another peer that was cut off
		{Name: "addresses", Run: p.followAddresses},                     // ends the peer when the machine has moved
		{Name: "goodbye", Run: p.sayGoodbye},                            // of a peer that stops before its replica is filled
		{Name: "programs", Run: p.programs.Run},                         // of skein, from other peers
		{Name: "informers", Run: p.runInformers, Ready: p.waitForNodes}, // all components read from them
		{Name: "records", Run: p.recordSelf, Restart: true},             // the first peer's own record and ranges
		{Name: "tls-san-flag", Run: sans.addFlag, Restart: true},        // after the API: reads Peers through it
		{Name: "router", Run: p.router.Run, Restart: true},              // packets for linked meshes; it outlives the parts that send them
		{Name: "relays", Run: p.serveRelays},                            // other full peers' connections to the router
		{Name: "links", Run: p.linked.Run, Restart: true},               // the connections to linked meshes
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
	if p.sched != nil { // last: leading is given up first
		all = append(all, Part{Name: "scheduler", Run: p.whenAuthorized(p.newRoleRunner(role.Scheduler, p.sched.Run).Run), Restart: true})
	}
	if p.control != nil {
		all = append(all, Part{Name: "controllers", Run: p.whenAuthorized(p.newRoleRunner(role.Controllers, p.control.Run).Run), Restart: true})
		all = append(all, Part{Name: "importer", Run: p.whenAuthorized(p.newRoleRunner(role.Controllers, p.runImporter).Run), Restart: true})
	}
	if p.cloud != nil {
		all = append(all, Part{Name: "cloud", Run: p.whenAuthorized(p.newRoleRunner(role.Controllers, p.runCloud).Run), Restart: true})
	}
	all = append(all,
		Part{Name: "metrics", Run: p.serveRoleMetrics}, // of scheduler and controllers
		Part{Name: "disks", Run: p.taintFailingDisks, Restart: true},
		Part{Name: "backups", Run: p.backups.Run, Restart: true},
		Part{Name: "guard", Run: p.keepGuard, Restart: true},      // it keeps this daemon, and is kept by it
		Part{Name: "program", Run: p.proveProgram, Restart: true}, // a new one that is tried: keeps it if all is well
		Part{Name: "certificates", Run: p.certs.Run, Restart: true},
		Part{Name: "vip", Run: p.followVIP, Restart: true},                        // before the announcer: it serves the address until that is given back
		Part{Name: "ease", Run: heap.KeepSmall(p.log, p.api.Rest), Restart: true}, // after the start: what that took goes back to the system
		Part{Name: "goodbye", Run: p.sayGoodbye},                                  // while the others can still hear it
		// After goodbye: stopping, it gives addresses back before the others take them from a peer that is gone.
		Part{Name: "announcer", Run: p.announcer.Run, Restart: true},
	)
	for i := range all {
		all[i].Report, all[i].Note = p.troubles.reporterFor(all[i].Name), p.failures.ReporterFor(all[i].Name)
	}
	return all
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

func (p *peer) runInformers(ctx context.Context) error {
	if p.waitForReplica(ctx) != nil {
		return nil //nolint:nilerr // ctx has ended
	}
	p.informers.StartWithContext(ctx)
	<-ctx.Done()
	p.informers.Shutdown()
	return nil
}

// recordSelf creates the Peer of the first peer, and keeps that of every peer up to date:
// its addresses and the roles that it declines may have changed since its last start.
func (p *peer) recordSelf(ctx context.Context) error {
	if p.record.First {
		parts.Retry(ctx, p.log, "write own record", p.tryRecordSelf)
		parts.Retry(ctx, p.log, "record the virtual address of the API", p.recordFirstVIP)
	}
	parts.Retry(ctx, p.log, "keep own record", func(ctx context.Context) error {
		return keepRecord(ctx, p.Config, string(p.record.Name), p.peers)
	})
	parts.Retry(ctx, p.log, "note that this peer is known", func(ctx context.Context) error {
		fingerprint, err := p.ownFingerprint()
		if err != nil {
			return err
		}
		return rememberPeer(ctx, p.store, p.record.Name, fingerprint)
	})
	p.uplink.follow(ctx, func(u presence.Uplink) {
		parts.Retry(ctx, p.log, "record own uplink", func(ctx context.Context) error {
			err := recordUplink(ctx, p.peers, p.record.Name, p.record.ServerID, u)
			if isUplinkRefused(err) {
				p.log.ErrorContext(ctx, "other peers do not learn how to reach this one's pods", "err", err)
				return nil
			}
			return err
		})
	})
	return nil
}

func (p *peer) tryRecordSelf(ctx context.Context) error {
	if !p.APIOnly() {
		if _, err := claimPodCIDRs(ctx, p.store, p.ClusterCIDRs, p.record.Name); err != nil {
			return err
		}
	}
	return recordSelf(ctx, p.Config, p.record, p.certs.currentPair(identity.UsePeer), p.peers)
}
