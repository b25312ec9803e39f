package gossip

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"skein.dev/skein/api/member"
	"skein.dev/skein/gossip/view"
)

// The announcements of a daemon that is about to stop.
const (
	Leaving    = view.Leaving    // for good: others show it as Left at once
	Restarting = view.Restarting // to come back: others show it as Restarting at once
)

// stopNotice tells another peer why this daemon stops. Each peer gets it over a stream
// of its own: by gossip it could arrive after the news that this peer is gone.
type stopNotice struct {
	Name member.Name       `json:"name"`
	Boot string            `json:"boot"`
	What view.Announcement `json:"what"`
}

// Announce tells all live peers why this daemon is about to stop and returns
// when they know, or are out of reach, or ctx ends. Run must be running and
// must end soon after.
func (p *Pool) Announce(ctx context.Context, what view.Announcement) error {
	list := p.currentMemberlist()
	if list == nil {
		return nil
	}
	msg, err := json.Marshal(stopNotice{Name: p.cfg.Self.Name, Boot: p.cfg.Self.Boot, What: what})
	if err != nil {
		return fmt.Errorf("encode notice: %w", err)
	}
	var sends sync.WaitGroup
	for _, to := range p.listReachableNodes() {
		sends.Go(func() {
			if err := list.SendReliable(&to, msg); err != nil {
				p.cfg.Log.DebugContext(ctx, "announce", "peer", to.Name, "err", err)
			}
		})
	}
	done := make(chan struct{})
	go func() {
		sends.Wait() // each send is bounded by the stream time-out
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		return fmt.Errorf("announce %s: %w", what, ctx.Err())
	}
	if what == Leaving {
		if err := list.Leave(time.Second); err != nil {
			return fmt.Errorf("announce %s: %w", what, err)
		}
	}
	return nil
}

// listReachableNodes returns the peers that get a notice: all that are not known to be
// gone. They are read from the view, because memberlist writes to the nodes that it
// lists.
func (p *Pool) listReachableNodes() []memberlist.Node {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []memberlist.Node
	for _, m := range p.reachable {
		out = append(out, memberlist.Node{Name: string(m.Name), Addr: m.Addresses[0].AsSlice(), Port: m.Port})
	}
	return out
}

// delegate is memberlist's way to this pool. Its methods are called with
// memberlist's locks held and only queue.
type delegate struct{ p *Pool }

// NodeMeta implements memberlist.Delegate.
func (d delegate) NodeMeta(limit int) []byte {
	data, err := encodeMeta(d.p.cfg.Self)
	if err != nil || len(data) > limit {
		return nil // New has checked it
	}
	return data
}

// NotifyMsg implements memberlist.Delegate.
func (d delegate) NotifyMsg(data []byte) {
	var n stopNotice
	if json.Unmarshal(data, &n) != nil {
		return
	}
	switch n.What {
	case view.Leaving, view.Restarting:
		d.p.queueEvent(view.Announced{Name: n.Name, Boot: n.Boot, What: n.What})
	}
}

// GetBroadcasts implements memberlist.Delegate.
func (delegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState implements memberlist.Delegate.
func (delegate) LocalState(bool) []byte { return nil }

// MergeRemoteState implements memberlist.Delegate.
func (delegate) MergeRemoteState([]byte, bool) {}

// NotifyAlive implements memberlist.AliveDelegate. It rejects nodes whose metadata are
// not a peer's.
func (delegate) NotifyAlive(n *memberlist.Node) error {
	_, err := decodeMeta(n)
	return err
}

// NotifyJoin implements memberlist.EventDelegate.
func (d delegate) NotifyJoin(n *memberlist.Node) {
	if m, err := decodeMeta(n); err == nil {
		d.p.queueEvent(view.Joined{Member: m})
	}
}

// NotifyUpdate implements memberlist.EventDelegate.
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.NotifyJoin(n) }

// NotifyLeave implements memberlist.EventDelegate.
func (d delegate) NotifyLeave(n *memberlist.Node) {
	lost := view.Lost{Name: member.Name(n.Name)}
	if m, err := decodeMeta(n); err == nil {
		lost.Boot = m.Boot
	}
	d.p.queueEvent(lost)
}
