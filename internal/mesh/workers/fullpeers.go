package workers

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/internal/lib/change"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/network"
)

// FullPeersConfig says who the worker is, and whom [FullPeers] tell what they learn.
type FullPeersConfig struct {
	Name  member.Name
	Known []identity.PeerAddress // the full peers as they were last known
	Hello presence.Hello         // what the worker says of itself at first
	TLS   func() *tls.Config     // towards API servers
	Feed  *network.Feed
	// Save keeps where the full peers are for the next start.
	Save func([]identity.PeerAddress) error
	// Moved is called with each new home. It must not block.
	Moved func(member.ServerID)
	// Authorities is told the hash of the mesh's authorities.
	Authorities func(string)
	Log         *slog.Logger
}

// FullPeers are the full peers as a worker knows them: it keeps a connection to each, and
// lives by the reports of one, its home. It implements member.View.
//
// When the home dies, stops, or no longer follows a leader of the store, another becomes the
// home. While none answers, the last report holds: pods, DNS and rules stay as they are.
type FullPeers struct {
	config FullPeersConfig

	mu      sync.Mutex // guards the fields below
	hello   presence.Hello
	all     map[member.ServerID]*fullPeer
	home    member.ServerID // "" before the first report
	peers   []member.Peer   // by the home's last report
	changed change.Signal   // of home or peers
	follow  func(*fullPeer) // starts to keep the connection; nil while Run does not run
}

// fullPeer is one of them, and what it said last.
type fullPeer struct {
	identity.PeerAddress

	forget    context.CancelFunc // ends the connection for good
	session   *presence.Session  // nil: there is none
	following bool               // it follows a leader of the store
	report    []presence.Peer    // nil: it has not reported since it was connected
}

// NewFullPeers begins with those that were last known.
func NewFullPeers(c FullPeersConfig) *FullPeers {
	f := &FullPeers{config: c, hello: c.Hello, all: map[member.ServerID]*fullPeer{}}
	for _, p := range c.Known {
		f.all[p.ServerID] = &fullPeer{PeerAddress: p}
	}
	return f
}

// Peers implements member.View.
func (f *FullPeers) Peers() []member.Peer {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.peers)
}

// Changed implements member.View.
func (f *FullPeers) Changed() <-chan struct{} {
	return f.changed.Next()
}

// FindHome returns the home and its address; it waits until there is one, or ctx ends.
func (f *FullPeers) FindHome(ctx context.Context) (member.ServerID, string, error) {
	for {
		f.mu.Lock()
		changed, p := f.changed.Next(), f.all[f.home]
		if p != nil && p.session != nil {
			defer f.mu.Unlock()
			return p.ServerID, p.Address, nil
		}
		f.mu.Unlock()
		select {
		case <-ctx.Done():
			return "", "", fmt.Errorf("no full peer answers: %w", ctx.Err())
		case <-changed:
		}
	}
}

// Run keeps the connections until ctx ends. It fails with roster.ErrRemoved once the mesh says that
// it has no such worker any more.
func (f *FullPeers) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var links sync.WaitGroup
	defer links.Wait()
	defer cancel(nil)
	f.mu.Lock()
	f.follow = func(p *fullPeer) {
		own, forget := context.WithCancel(ctx)
		p.forget = forget
		links.Go(func() {
			if errors.Is(f.keepConnected(own, p), roster.ErrRemoved) {
				cancel(roster.ErrRemoved)
			}
		})
	}
	for _, p := range f.all {
		f.follow(p)
	}
	f.mu.Unlock()
	<-ctx.Done()
	f.mu.Lock()
	f.follow = nil
	f.mu.Unlock()
	if errors.Is(context.Cause(ctx), roster.ErrRemoved) {
		return roster.ErrRemoved
	}
	return nil
}

// The pauses between two attempts to connect to one full peer.
const (
	firstReconnect = 200 * time.Millisecond
	lastReconnect  = 5 * time.Second
)

// keepConnected connects to p again and again, until ctx ends or the worker was removed.
func (f *FullPeers) keepConnected(ctx context.Context, p *fullPeer) error {
	pause := backoff.New(firstReconnect, lastReconnect)
	for {
		began := time.Now()
		err := f.connectTo(ctx, p)
		if errors.Is(err, roster.ErrRemoved) {
			return err
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // that is why it has ended
		}
		f.config.Log.DebugContext(ctx, "no connection to a full peer", "peer", p.Name, "err", err)
		if time.Since(began) > lastReconnect {
			pause.Reset()
		}
		if pause.Wait(ctx) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
	}
}

// connectTo runs one connection to p, from its greeting to its end.
func (f *FullPeers) connectTo(ctx context.Context, p *fullPeer) error {
	conn, err := f.dialPresence(ctx, p)
	if err != nil {
		return err
	}
	session := presence.NewSession(conn, 0)
	hello := f.currentHello()
	if err := session.Send(presence.Message{Hello: &hello}); err != nil {
		_ = conn.Close()
		return err
	}
	f.applyChange(ctx, func() { p.session, p.report = session, nil })
	if now := f.currentHello(); now != hello { // ChangeHello did not find this session yet
		_ = session.Send(presence.Message{Hello: &now}) // else Run finds out
	}
	defer f.applyChange(ctx, func() { p.session, p.following = nil, false })
	return session.Run(ctx, func(m presence.Message) error {
		if m.Bye != "" {
			return presence.ErrHungUp
		}
		if r := m.Report; r != nil {
			f.config.Authorities(r.Authorities)
			f.applyChange(ctx, func() { p.report, p.following = r.Apply(p.report), r.Following })
		}
		return nil
	})
}

func (f *FullPeers) currentHello() presence.Hello {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.hello
}

// ListAnswering returns the names of the full peers that answer.
func (f *FullPeers) ListAnswering() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []string
	for _, p := range f.all {
		if p.session != nil {
			out = append(out, string(p.Name))
		}
	}
	return out
}

// applyChange applies a change to one of the full peers and draws the conclusions: the home, the
// machines of the mesh, and which full peers there are.
func (f *FullPeers) applyChange(ctx context.Context, apply func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	apply()
	if home := f.chooseHomeLocked(); home != f.home && home != "" && ctx.Err() == nil {
		f.home = home
		f.config.Log.InfoContext(ctx, "now reading the cluster's state through this full peer", "peer", f.all[home].Name)
		defer f.config.Moved(home)
	}
	if p := f.all[f.home]; p != nil && p.report != nil {
		f.applyReportLocked(ctx, p.report)
	}
	f.changed.Notify()
}

// chooseHomeLocked returns the home for as long as it does its work, else the best other one:
// workers prefer different ones, so that they are spread. It is "" if none has reported.
func (f *FullPeers) chooseHomeLocked() member.ServerID {
	rank := func(p *fullPeer) int {
		switch {
		case p.session == nil || p.report == nil:
			return 0
		case !p.following:
			return 1
		}
		return 2
	}
	prefer := func(p *fullPeer) uint64 {
		h := fnv.New64a()
		_, _ = io.WriteString(h, string(f.config.Name)+" "+string(p.ServerID)) // cannot fail
		return h.Sum64()
	}
	if len(f.all) == 0 {
		return ""
	}
	best := slices.MaxFunc(slices.Collect(maps.Values(f.all)), func(a, b *fullPeer) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(prefer(a), prefer(b)))
	})
	if now := f.all[f.home]; now != nil && rank(now) == rank(best) {
		return f.home
	}
	if rank(best) == 0 {
		return ""
	}
	return best.ServerID
}

// applyReportLocked passes the home's report on. Of the full peers this worker knows by itself
// who answers.
func (f *FullPeers) applyReportLocked(ctx context.Context, report []presence.Peer) {
	var hosts []network.Peer
	var full []identity.PeerAddress
	f.peers = nil
	for _, p := range report {
		if len(p.Addresses) == 0 {
			continue
		}
		if own := f.all[p.ServerID]; own != nil && own.session != nil {
			p.State = member.Alive
		}
		f.peers = append(f.peers, member.Peer{
			Name: p.Name, ServerID: p.ServerID, Addresses: p.Addresses, Zone: p.Zone, Version: p.Version, Worker: p.Worker, State: p.State,
		})
		if len(p.PodCIDRs) > 0 {
			hosts = append(hosts, network.Peer{
				Name: p.Name, Worker: p.Worker, Addresses: p.Addresses, PodCIDRs: p.PodCIDRs, MTU: int(p.Uplink.MTU), WireGuardKey: p.Uplink.WireGuardKey,
				Lost: !p.Worker && (p.State == member.Dead || p.State == member.Left),
			})
		}
		if !p.Worker {
			at := netip.AddrPortFrom(p.Addresses[0], p.Port).String()
			full = append(full, identity.PeerAddress{Name: p.Name, ServerID: p.ServerID, Address: at, Fingerprint: p.Fingerprint})
		}
	}
	f.config.Feed.Set(hosts)
	f.setKnownLocked(ctx, full)
}

// setKnownLocked connects to full peers that are new, and forgets those that are gone.
func (f *FullPeers) setKnownLocked(ctx context.Context, full []identity.PeerAddress) {
	if len(full) == 0 {
		return // it has no records yet
	}
	for id, p := range f.all {
		if !slices.ContainsFunc(full, func(a identity.PeerAddress) bool { return a.ServerID == id }) {
			delete(f.all, id)
			if p.forget != nil {
				p.forget()
			}
		}
	}
	for _, a := range full {
		if p := f.all[a.ServerID]; p != nil {
			p.PeerAddress = a
			continue
		}
		p := &fullPeer{PeerAddress: a}
		f.all[a.ServerID] = p
		if f.follow != nil {
			f.follow(p)
		}
	}
	if err := f.config.Save(full); err != nil {
		f.config.Log.DebugContext(ctx, "cannot save the full peers' addresses yet", "err", err)
	}
}

// SayBye tells all full peers that this daemon stops and comes back, so that they do not take
// it for dead.
func (f *FullPeers) SayBye() { f.sendToAll(presence.Message{Bye: presence.Restarting}) }

// SayAuthorities tells all full peers which authorities the worker knows now.
func (f *FullPeers) SayAuthorities(hash string) {
	f.ChangeHello(func(h *presence.Hello) { h.Authorities = hash })
}

// ChangeHello changes what the worker says of itself, and tells all full peers.
func (f *FullPeers) ChangeHello(change func(*presence.Hello)) {
	f.mu.Lock()
	change(&f.hello)
	hello := f.hello
	f.mu.Unlock()
	f.sendToAll(presence.Message{Hello: &hello})
}

func (f *FullPeers) sendToAll(m presence.Message) {
	f.mu.Lock()
	var sessions []*presence.Session
	for _, p := range f.all {
		if p.session != nil {
			sessions = append(sessions, p.session)
		}
	}
	f.mu.Unlock()
	var all sync.WaitGroup
	for _, s := range sessions {
		all.Go(func() { _ = s.Send(m) }) // it may have gone itself
	}
	all.Wait()
}
