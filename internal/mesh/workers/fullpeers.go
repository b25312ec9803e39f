package daemon

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
	"skein.dev/skein/link/presence"
	"skein.dev/skein/network"
)

// fullPeers are the full peers as a worker knows them: it keeps a connection to each, and
// lives by the reports of one, its home. It implements member.View.
//
// When the home dies, stops, or no longer follows a leader of the store, another becomes the
// home. While none answers, the last report holds: pods, DNS and rules stay as they are.
type fullPeers struct {
	name member.Name
	tls  func() *tls.Config // towards API servers
	feed *network.Feed
	// save keeps where the full peers are for the next start.
	save func([]identity.PeerAddress) error
	// moved is called with each new home. It must not block.
	moved func(member.ServerID)
	// authorities is told the hash of the mesh's authorities.
	authorities func(string)
	log         *slog.Logger

	mu      sync.Mutex // guards the fields below
	hello   presence.Hello
	all     map[member.ServerID]*fullPeer
	home    member.ServerID // "" before the first report
	peers   []member.Peer   // by the home's last report
	changed chan struct{}   // closed at the next change of home or peers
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

// newFullPeers begins with those that were last known.
func newFullPeers(known []identity.PeerAddress) *fullPeers {
	f := &fullPeers{all: map[member.ServerID]*fullPeer{}, changed: make(chan struct{})}
	for _, p := range known {
		f.all[p.ServerID] = &fullPeer{PeerAddress: p}
	}
	return f
}

// Peers implements member.View.
func (f *fullPeers) Peers() []member.Peer {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.peers)
}

// Changed implements member.View.
func (f *fullPeers) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

// findHome returns the home and its address; it waits until there is one, or ctx ends.
func (f *fullPeers) findHome(ctx context.Context) (member.ServerID, string, error) {
	for {
		f.mu.Lock()
		changed, p := f.changed, f.all[f.home]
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

// Run keeps the connections until ctx ends. It fails with errRemoved once the mesh says that
// it has no such worker any more.
func (f *fullPeers) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var links sync.WaitGroup
	defer links.Wait()
	defer cancel(nil)
	f.mu.Lock()
	f.follow = func(p *fullPeer) {
		own, forget := context.WithCancel(ctx)
		p.forget = forget
		links.Go(func() {
			if errors.Is(f.keepConnected(own, p), errRemoved) {
				cancel(errRemoved)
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
	if errors.Is(context.Cause(ctx), errRemoved) {
		return errRemoved
	}
	return nil
}

// The pauses between two attempts to connect to one full peer.
const (
	firstReconnect = 200 * time.Millisecond
	lastReconnect  = 5 * time.Second
)

// keepConnected connects to p again and again, until ctx ends or the worker was removed.
func (f *fullPeers) keepConnected(ctx context.Context, p *fullPeer) error {
	wait := firstReconnect
	for {
		began := time.Now()
		err := f.connectTo(ctx, p)
		if errors.Is(err, errRemoved) {
			return err
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // that is why it has ended
		}
		f.log.DebugContext(ctx, "no connection to a full peer", "peer", p.Name, "err", err)
		if wait = min(2*wait, lastReconnect); time.Since(began) > lastReconnect {
			wait = firstReconnect
		}
		if sleep.For(ctx, wait) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
	}
}

// connectTo runs one connection to p, from its greeting to its end.
func (f *fullPeers) connectTo(ctx context.Context, p *fullPeer) error {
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
	if now := f.currentHello(); now != hello { // changeHello did not find this session yet
		_ = session.Send(presence.Message{Hello: &now}) // else Run finds out
	}
	defer f.applyChange(ctx, func() { p.session, p.following = nil, false })
	return session.Run(ctx, func(m presence.Message) error {
		if m.Bye != "" {
			return presence.ErrHungUp
		}
		if r := m.Report; r != nil {
			f.authorities(r.Authorities)
			f.applyChange(ctx, func() { p.report, p.following = r.Apply(p.report), r.Following })
		}
		return nil
	})
}

func (f *fullPeers) currentHello() presence.Hello {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.hello
}

// dialPresence asks p to upgrade a request to a connection of package presence.
func (f *fullPeers) dialPresence(ctx context.Context, p *fullPeer) (net.Conn, error) {
	f.mu.Lock()
	address := p.Address
	f.mu.Unlock()
	return f.dialUpgraded(ctx, address, identity.WorkerPath, presence.Protocol)
}

// dialUpgraded asks the full peer at the address to upgrade a request for path to a connection of the protocol.
func (f *fullPeers) dialUpgraded(ctx context.Context, address, path, protocol string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, presence.Silence)
	defer cancel()
	conn, err := f.dialAddress(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	if err := askUpgrade(ctx, conn, "https://"+address+path, protocol); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	return conn, nil
}

// dialAddress connects to the API server there for requests in HTTP/1.1.
func (f *fullPeers) dialAddress(ctx context.Context, address string) (net.Conn, error) {
	cfg := f.tls()
	cfg.ServerName, cfg.NextProtos = "kubernetes", []string{"http/1.1"} // every API server has the name, and nobody else
	return (&tls.Dialer{Config: cfg}).DialContext(ctx, "tcp", address)
}

// dialByName connects to the full peer of that name.
func (f *fullPeers) dialByName(ctx context.Context, name string) (net.Conn, error) {
	address, err := f.findAddress(name)
	if err != nil {
		return nil, err
	}
	return f.dialAddress(ctx, address)
}

func (f *fullPeers) findAddress(name string) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.all {
		if string(p.Name) == name {
			return p.Address, nil
		}
	}
	return "", fmt.Errorf("find peer %s: %w", name, errUnknownPeer)
}

// listAnswering returns the names of the full peers that answer.
func (f *fullPeers) listAnswering() []string {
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

// askUpgrade returns nil if the server has switched protocols. It reads no byte beyond its
// reply.
func askUpgrade(ctx context.Context, conn net.Conn, url, protocol string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return fmt.Errorf("make request: %w", err)
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", protocol)
	if err := req.Write(conn); err != nil {
		return fmt.Errorf("send request: %w", err)
	}
	resp, err := http.ReadResponse(bufio.NewReaderSize(oneByteReader{conn}, 16), req) //nolint:bodyclose // readRefusal does; after 101 there is none
	if err != nil {
		return fmt.Errorf("read reply: %w", err)
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return nil
	}
	return readRefusal(resp)
}

// readRefusal returns the error that a full peer has sent to a worker.
func readRefusal(resp *http.Response) error {
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode == http.StatusGone {
		return errRemoved
	}
	refused := &link.RemoteError{Status: resp.StatusCode}
	if json.NewDecoder(io.LimitReader(resp.Body, maxJoinRequest)).Decode(refused) != nil || refused.Message == "" {
		refused.Message = resp.Status
	}
	return refused
}

// oneByteReader keeps a buffered reader from reading ahead.
type oneByteReader struct{ io.Reader }

func (r oneByteReader) Read(b []byte) (int, error) { return r.Reader.Read(b[:min(1, len(b))]) }

// applyChange applies a change to one of the full peers and draws the conclusions: the home, the
// machines of the mesh, and which full peers there are.
func (f *fullPeers) applyChange(ctx context.Context, apply func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	apply()
	if home := f.chooseHomeLocked(); home != f.home && home != "" && ctx.Err() == nil {
		f.home = home
		f.log.InfoContext(ctx, "the cluster's state is read through this full peer from now on", "peer", f.all[home].Name)
		defer f.moved(home)
	}
	if p := f.all[f.home]; p != nil && p.report != nil {
		f.applyReportLocked(ctx, p.report)
	}
	close(f.changed)
	f.changed = make(chan struct{})
}

// chooseHomeLocked returns the home for as long as it does its work, else the best other one:
// workers prefer different ones, so that they are spread. It is "" if none has reported.
func (f *fullPeers) chooseHomeLocked() member.ServerID {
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
		_, _ = io.WriteString(h, string(f.name)+" "+string(p.ServerID)) // cannot fail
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
func (f *fullPeers) applyReportLocked(ctx context.Context, report []presence.Peer) {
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
	f.feed.Set(hosts)
	f.setKnownLocked(ctx, full)
}

// setKnownLocked connects to full peers that are new, and forgets those that are gone.
func (f *fullPeers) setKnownLocked(ctx context.Context, full []identity.PeerAddress) {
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
	if err := f.save(full); err != nil {
		f.log.DebugContext(ctx, "addresses of the full peers were not saved yet", "err", err)
	}
}

// sayBye tells all full peers that this daemon stops and comes back, so that they do not take
// it for dead.
func (f *fullPeers) sayBye() { f.sendToAll(presence.Message{Bye: presence.Restarting}) }

// sayAuthorities tells all full peers which authorities the worker knows now.
func (f *fullPeers) sayAuthorities(hash string) {
	f.changeHello(func(h *presence.Hello) { h.Authorities = hash })
}

// changeHello changes what the worker says of itself, and tells all full peers.
func (f *fullPeers) changeHello(change func(*presence.Hello)) {
	f.mu.Lock()
	change(&f.hello)
	hello := f.hello
	f.mu.Unlock()
	f.sendToAll(presence.Message{Hello: &hello})
}

func (f *fullPeers) sendToAll(m presence.Message) {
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

// ownAPI is where the worker's own components reach the API: at its own port.
func ownAPI(port int) string { return "https://" + net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
