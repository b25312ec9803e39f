package workers

import (
	"context"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/link/presence"
)

// keepUplink records each uplink that the worker tells of, until ctx ends. All full peers
// do; one is the first.
func (s *Server) keepUplink(ctx context.Context, worker *v1alpha1.Peer, told <-chan presence.Uplink) {
	warned := false
	paceUplinks(ctx, told, func(u presence.Uplink) (done bool) {
		err := roster.RecordUplink(ctx, s.Peers, member.Name(worker.Name), member.ServerID(worker.Spec.ServerID), u)
		if roster.IsUplinkRefused(err) && !warned {
			warned = true
			s.Log.WarnContext(ctx, "rejected the uplink that a worker reported", "worker", worker.Name, "err", err)
		}
		return err == nil || roster.IsUplinkRefused(err)
	})
}

// paceUplinks calls record with the latest uplink, each second until that is done, and so
// on until ctx ends. The pause before the next uplink doubles up to a minute: each may cost
// a write, and a reconcile on every machine.
func paceUplinks(ctx context.Context, told <-chan presence.Uplink, record func(presence.Uplink) (done bool)) {
	pause := backoff.New(time.Second, time.Minute)
	for {
		var u presence.Uplink
		for u == (presence.Uplink{}) {
			select {
			case <-ctx.Done():
				return
			case u = <-told:
			}
		}
		for !record(u) {
			if sleep.For(ctx, time.Second) != nil {
				return
			}
			select {
			case u = <-told:
			default:
			}
		}
		if sleep.For(ctx, pause.NextExact()) != nil {
			return
		}
	}
}
