package announce

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/network/lb"
	"skein.dev/skein/network/neighbor"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/proxy/owner"
)

// planRelays returns the relays of the addresses that this peer has.
func (a *Announcer) planRelays(held []netip.Addr, responder *neighbor.Responder) []lb.Relay {
	places := map[netip.Addr]owner.Place{}
	for _, addr := range held {
		if link, network, ok := responder.FindNetwork(addr); ok {
			places[addr] = owner.Place{Link: link, Network: network}
		}
	}
	if len(places) == 0 {
		return nil
	}
	c, err := a.readCluster(a.cfg.Store.Local())
	if err != nil {
		return nil // an informer's lister does not fail
	}
	return c.PlanRelays(places)
}

// relayWriter keeps relays in the kernel. Its methods are for one goroutine.
type relayWriter struct {
	log  *slog.Logger
	wake func() // has replace called soon

	written   []lb.Relay
	failed    bool        // the last write
	lost      atomic.Bool // another program has removed them
	stopWatch func()      // nil while there are none
}

// successorWithin is how long routers may still send here after an address was given back.
const successorWithin = 250 * time.Millisecond

// waitForSuccessors gives the next owners a moment, also when ctx has ended, if there are relays of addresses
// that are no longer held.
func (w *relayWriter) waitForSuccessors(ctx context.Context, held []netip.Addr) {
	if slices.ContainsFunc(w.written, func(r lb.Relay) bool { return !slices.Contains(held, r.Addr) }) {
		_ = sleep.For(context.WithoutCancel(ctx), successorWithin) // that does not end
	}
}

// replace has the kernel have these relays and no others. What fails is tried again at the next
// call; until then only this machine's own pods are reached.
func (w *relayWriter) replace(ctx context.Context, want []lb.Relay) {
	if len(want) == 0 && w.stopWatch != nil {
		w.stopWatch()
		w.stopWatch = nil
	}
	if !w.lost.Swap(false) && !w.failed && slices.EqualFunc(want, w.written, lb.Relay.Equal) {
		return
	}
	err := nft.WriteRelays("", want)
	if err != nil && !w.failed {
		w.log.WarnContext(ctx, "cannot relay connections to the pods of other machines", "err", err)
	}
	if w.written, w.failed = want, err != nil; err == nil && len(want) > 0 && w.stopWatch == nil {
		w.stopWatch = w.startWatch(ctx)
	}
}

// startWatch has the relays written again when they are removed, as by a firewall's "flush ruleset".
func (w *relayWriter) startWatch(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		err := nft.WatchRelays(ctx, "", func() {
			w.lost.Store(true)
			w.wake()
		})
		if err != nil && ctx.Err() == nil {
			w.log.WarnContext(ctx, "cannot watch for removed relays", "err", err)
		}
	})
	return func() {
		cancel()
		watching.Wait()
	}
}
