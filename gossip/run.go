package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"skein.dev/skein/api/member"
	"skein.dev/skein/gossip/view"
)

const (
	probeInterval = 500 * time.Millisecond
	streamTimeout = 3 * time.Second
)

// Run gossips until ctx ends and then closes Packets and Streams. It tells the others
// nothing: call Announce before for a stop on purpose.
func (p *Pool) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer cancel()
	cfg := p.cfg
	cfg.Packets = callReader{p.cfg.Packets, p, make(callNumbers)}
	tr := newTransport(ctx, cfg)
	list, err := memberlist.Create(p.memberlistConfig(tr))
	if err != nil {
		_ = tr.Shutdown() // the first error counts
		return fmt.Errorf("start gossip: %w", err)
	}
	p.setMemberlist(list)
	defer func() {
		p.setMemberlist(nil)
		if err := list.Shutdown(); err != nil {
			p.cfg.Log.WarnContext(ctx, "stop gossip", "err", err)
		}
	}()
	work.Go(func() { p.findMissingPeers(ctx) })
	p.runMachine(ctx, &work)
	return nil
}

// memberlistConfig tunes memberlist. Its verdicts only start probes here, so it may
// judge fast: with SuspicionMult 2 it awaits no confirmations, which small
// meshes could not give in time (with four peers both survivors would have to
// confirm within a window that is otherwise six times longer). A peer that
// falls silent is suspected within 1.5 to 4 s for up to five peers, and given
// up one second later.
func (p *Pool) memberlistConfig(tr *transport) *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = string(p.cfg.Self.Name)
	c.Label = p.cfg.Mesh
	c.Transport = tr
	c.AdvertisePort = int(p.cfg.Self.Port)
	c.BindPort = int(p.cfg.Self.Port)
	c.Keyring = p.ring
	c.Logger = slog.NewLogLogger(p.cfg.Log.Handler(), slog.LevelDebug)
	c.TCPTimeout = streamTimeout
	c.ProbeInterval = probeInterval
	c.ProbeTimeout = 250 * time.Millisecond
	c.SuspicionMult = 2
	c.SuspicionMaxTimeoutMult = 1
	c.AwarenessMaxMultiplier = 3
	c.EnableCompression = false // a packet has some hundred bytes, and each would cost a table of 64 KiB
	c.PushPullInterval = 30 * time.Second
	c.DeadNodeReclaimTime = time.Second // a peer may come back with another address
	c.Delegate = delegate{p}
	c.Events = delegate{p}
	c.Alive = delegate{p}
	return c
}

// runMachine feeds events and timers to the machine and carries out its plans.
func (p *Pool) runMachine(ctx context.Context, work *sync.WaitGroup) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		next := p.stepMachine(ctx, work)
		if next.IsZero() {
			timer.Stop()
		} else {
			timer.Reset(time.Until(next))
		}
		select {
		case <-ctx.Done():
			return
		case <-p.eventQueued:
		case <-timer.C:
		}
	}
}

func (p *Pool) stepMachine(ctx context.Context, work *sync.WaitGroup) (next time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	events := append(p.inbox, view.Ticked{})
	p.inbox = nil
	changed := false
	for _, ev := range events {
		plan := p.machine.Step(ev, time.Now())
		changed = changed || plan.Changed
		for _, m := range plan.Probe {
			work.Go(func() { p.probePeer(ctx, m) })
		}
		for _, m := range plan.Rejoin {
			work.Go(func() { p.rejoinPeer(ctx, m) })
		}
	}
	if changed {
		p.publishLocked(ctx)
	}
	if p.misses = p.machine.Missing(); p.misses {
		select {
		case p.peerMissing <- struct{}{}:
		default:
		}
	}
	return p.machine.Next()
}

func (p *Pool) publishLocked(ctx context.Context) {
	old := make(map[member.Name]member.State)
	for _, o := range p.peers {
		old[o.Name] = o.State
	}
	p.peers, p.reachable = p.machine.Peers(), p.machine.Reachable()
	for _, n := range p.peers {
		if old[n.Name] != n.State {
			p.cfg.Log.InfoContext(ctx, "peer changed", "peer", n.Name, "from", old[n.Name], "to", n.State)
		}
	}
	p.changed.Notify()
}

// probePeer asks daemon and guard at once, so that a machine that swallows
// packets costs one time-out, not two.
func (p *Pool) probePeer(ctx context.Context, m view.Probe) {
	pctx, cancel := context.WithTimeout(ctx, p.cfg.ProbeTimeout)
	defer cancel()
	result := view.Probed{Name: m.Name, Round: m.Round}
	var both sync.WaitGroup
	both.Go(func() {
		crashing, err := p.cfg.Prober.ProbeGuard(pctx, m.Member)
		result.Guard, result.Crashing = err == nil, crashing
	})
	both.Go(func() {
		err := p.cfg.Prober.ProbeDaemon(pctx, m.Member)
		result.Daemon, result.Refused = err == nil, errors.Is(err, syscall.ECONNREFUSED)
		if err != nil {
			p.cfg.Log.DebugContext(ctx, "probe daemon", "peer", m.Name, "err", err)
		}
	})
	both.Wait()
	if ctx.Err() == nil {
		p.queueEvent(result)
	}
}

func (p *Pool) rejoinPeer(ctx context.Context, m Member) {
	list := p.currentMemberlist()
	if list == nil || len(m.Addresses) == 0 {
		return
	}
	addr := netip.AddrPortFrom(m.Addresses[0], m.Port).String()
	if _, err := list.Join([]string{string(m.Name) + "/" + addr}); err != nil {
		p.cfg.Log.DebugContext(ctx, "rejoin peer", "peer", m.Name, "err", err)
	}
}

func (p *Pool) setMemberlist(l *memberlist.Memberlist) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.list = l
}

func (p *Pool) currentMemberlist() *memberlist.Memberlist {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.list
}
