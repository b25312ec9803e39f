package network

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// The first byte of a probe's data. Its token follows.
const (
	probeOfOwnAccord byte = iota
	probePrompted
	probeForNeighbor // it measures nothing
)

// prober measures the direct paths to other peers with ICMP echo requests between
// addresses of the two pod ranges. Routes keep each pair of addresses on one way,
// whichever the pods take: the probe addresses on the link, the tunnel addresses in
// the tunnel.
type prober struct {
	netns   string
	recheck time.Duration
	log     *slog.Logger
	wake    chan struct{} // capacity 1: there are new paths

	mu       sync.Mutex                   // guards the fields below
	paths    map[netip.Addr]*measuredPath // by the other peer's probe address
	underlay []int                        // indexes of the interfaces that are no tunnels
}

type measuredPath struct {
	directPath
	measurement

	// tokens are those of the latest probes, by whether they go directly. Each probe has
	// a random one, so that only who has seen it can reply, and once.
	tokens map[bool]string
	// awaited has this round's tokens without a reply, and whether they went directly.
	awaited map[string]bool
}

// drawTokens makes the tokens of the probes that are due.
func (m *measuredPath) drawTokens() {
	if m.probes == 1 {
		m.awaited = map[string]bool{}
	}
	m.tokens = map[bool]string{true: rand.Text(), false: rand.Text()}
	for direct, token := range m.tokens {
		m.awaited[token] = direct
	}
}

// redeemToken reports whether a reply is the first to a probe of this round that went
// the same way.
func (m *measuredPath) redeemToken(token string, direct bool) bool {
	if went, ok := m.awaited[token]; !ok || went != direct {
		return false
	}
	delete(m.awaited, token)
	return true
}

func newProber(c Config) *prober {
	return &prober{netns: c.NetNS, recheck: c.Recheck, log: c.Log, wake: make(chan struct{}, 1)}
}

// listStates returns the state of each path that is being measured.
func (p *prober) listStates() map[directPath]pathState {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make(map[directPath]pathState, len(p.paths))
	for _, m := range p.paths {
		out[m.directPath] = m.pathState
	}
	return out
}

// setPaths replaces the paths, whose routes must be in the kernel. New ones begin in
// the given state and are measured at once.
func (p *prober) setPaths(paths map[directPath]pathState, links []link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.underlay = p.underlay[:0]
	for _, l := range links {
		p.underlay = append(p.underlay, l.index)
	}
	before := p.paths
	p.paths = make(map[netip.Addr]*measuredPath, len(paths))
	for path, state := range paths {
		m := before[path.to]
		if m == nil || m.directPath != path {
			m = &measuredPath{directPath: path, measurement: measurement{pathState: state, recheck: p.recheck}}
			select {
			case p.wake <- struct{}{}:
			default:
			}
		}
		p.paths[path.to] = m
	}
}

// run measures until ctx ends, and calls changed when the state of a path has. It has
// no socket and no timer until there is a path.
func (p *prober) run(ctx context.Context, changed func()) {
	var readers sync.WaitGroup
	defer readers.Wait()
	sockets, heard := map[bool]*echoSocket{}, make(chan echo)
	defer func() {
		for _, s := range sockets {
			_ = s.Close() // nothing is buffered
		}
	}()
	findSocket := func(is4 bool) (*echoSocket, error) {
		if s := sockets[is4]; s != nil {
			return s, nil
		}
		s, err := openEchoSocket(ctx, p.netns, is4)
		if err == nil {
			sockets[is4] = s
			readers.Go(func() { passEchoes(ctx, s, heard) })
		}
		return s, err
	}
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-heard:
			if isDue := p.noteEcho(ctx, e, changed); !isDue {
				continue
			}
		case <-due:
		case <-p.wake:
		}
		toProbe, next := p.advanceAll(changed)
		if due = nil; !next.IsZero() {
			due = time.After(time.Until(next))
		}
		for _, m := range toProbe {
			s, err := findSocket(m.to.Is4())
			if err != nil {
				p.log.WarnContext(ctx, "cannot probe whether pods can reach other peers' pods directly", "err", err)
				break
			}
			p.sendProbes(ctx, s, m)
		}
	}
}

// passEchoes sends what s receives to heard, until s is closed or ctx ends.
func passEchoes(ctx context.Context, s *echoSocket, heard chan<- echo) {
	for {
		e, err := s.receiveEcho()
		if err != nil {
			return
		}
		select {
		case heard <- e:
		case <-ctx.Done():
			return
		}
	}
}

// advanceAll returns copies of the paths that are to be probed now, and when the next
// is due; the zero time: there is none.
func (p *prober) advanceAll(changed func()) (toProbe []measuredPath, next time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for _, m := range p.paths {
		before := m.pathState
		if m.advance(now) {
			m.drawTokens()
			toProbe = append(toProbe, *m)
		}
		if m.pathState != before {
			changed()
		}
		if next.IsZero() || m.due.Before(next) {
			next = m.due
		}
	}
	return toProbe, next
}

// sendProbes sends one probe on each way that the path has. One that cannot be sent
// counts as lost.
func (p *prober) sendProbes(ctx context.Context, s *echoSocket, m measuredPath) {
	kind := probeOfOwnAccord
	if m.prompted {
		kind = probePrompted
	}
	send := func(from, to netip.Addr, kind byte, token string) {
		if err := s.sendRequest(from, to, append([]byte{kind}, token...)); err != nil {
			p.log.DebugContext(ctx, "cannot send probe", "peer", m.peer, "err", err)
		}
	}
	// An ARP request has the source address of the packet that causes it. With the
	// probe's it may be dropped as well, and all traffic to that machine would wait.
	if m.hasTunnel {
		send(m.from.Next(), m.to.Next(), kind, m.tokens[false])
	} else if m.via.Is4() {
		send(netip.Addr{}, m.via, probeForNeighbor, "")
	}
	send(m.from, m.to, kind, m.tokens[true])
}

// noteEcho passes e to the measurement that it belongs to, and reports whether that
// has become due.
func (p *prober) noteEcho(ctx context.Context, e echo, changed func()) (isDue bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	direct, probeAddress := slices.Contains(p.underlay, e.link), e.from
	if !direct {
		probeAddress = e.from.Prev()
	}
	m := p.paths[probeAddress]
	if m == nil || len(e.data) == 0 {
		return false
	}
	before := m.measurement
	switch {
	case e.isReply && m.redeemToken(string(e.data[1:]), direct):
		m.noteReply(direct)
	case !e.isReply && e.data[0] == probeOfOwnAccord:
		m.noteProbe(direct, time.Now())
	}
	if m.tunneled != before.tunneled {
		p.log.InfoContext(ctx, "route to a peer's pods changed", "peer", m.peer, "address", m.via, "tunnel", m.tunneled)
	}
	if m.pathState != before.pathState {
		changed()
	}
	return m.running && !before.running
}
