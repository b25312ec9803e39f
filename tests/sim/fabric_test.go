package sim_test

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/raftstore"
)

// fabric is a network. Like TCP it delays and holds back bytes but neither loses
// nor reorders them; what cannot get through is held until the peers are connected
// again.
type fabric struct {
	mu      sync.Mutex // guards the fields below
	rng     *rand.Rand
	latency time.Duration
	ports   map[string]*simListener // by address
	blocked map[[2]member.ServerID]bool
	changed chan struct{}
}

func newFabric(rng *rand.Rand) *fabric {
	return &fabric{
		rng: rng, latency: 200 * time.Microsecond, ports: map[string]*simListener{},
		blocked: map[[2]member.ServerID]bool{}, changed: make(chan struct{}),
	}
}

func (f *fabric) raiseLocked() {
	close(f.changed)
	f.changed = make(chan struct{})
}

// split cuts each peer in one side off from all in the other, both ways or one.
func (f *fabric) split(side, rest []member.ServerID, oneWay bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, a := range side {
		for _, b := range rest {
			f.blocked[[2]member.ServerID{a, b}] = true
			f.blocked[[2]member.ServerID{b, a}] = !oneWay
		}
	}
	f.raiseLocked()
}

func (f *fabric) heal() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.blocked)
	f.raiseLocked()
}

func (f *fabric) setLatency(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.latency = d
}

// network has the listeners and connections of one start of a peer.
type network struct {
	fabric     *fabric
	id         member.ServerID
	gate       *processGate
	poweredOff atomic.Bool // the machine has no power: its peers hear nothing, not even that a connection ends
	mu         sync.Mutex  // guards the fields below
	dead       bool
	ports      []*simListener
	conns      []*simConn
}

func (n *network) endpoint(addr, kind string) raftstore.Network {
	p := &simListener{addr: addr + kind, owner: n, backlog: make(chan *simConn, 64), closed: make(chan struct{})}
	n.fabric.mu.Lock()
	n.fabric.ports[p.addr] = p
	n.fabric.raiseLocked()
	n.fabric.mu.Unlock()
	n.ports = append(n.ports, p)
	return raftstore.Network{Listener: p, Dial: func(ctx context.Context, id member.ServerID, at string) (net.Conn, error) {
		return n.dial(ctx, id, at+kind)
	}}
}

// unplug takes the machine's power: its connections stay open, and silent.
func (n *network) unplug() { n.poweredOff.Store(true) }

func (n *network) shutDown() {
	n.poweredOff.Store(false) // a machine that is back knows nothing of old connections and says so
	n.mu.Lock()
	n.dead = true
	conns := slices.Clone(n.conns)
	n.mu.Unlock()
	for _, p := range n.ports {
		_ = p.Close()
	}
	for _, c := range conns {
		_ = c.Close()
		c.hangUp()
	}
}

// dropConns ends all connections; new ones may be made.
func (n *network) dropConns() {
	n.mu.Lock()
	conns := slices.Clone(n.conns)
	n.mu.Unlock()
	for _, c := range conns {
		_ = c.Close()
	}
}

func (n *network) isDown() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dead
}

func (n *network) addConn(c *simConn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.dead {
		_ = c.Close()
	}
	if !n.poweredOff.Load() { // else shutDown has yet to tell the other ends
		n.conns = slices.DeleteFunc(n.conns, func(c *simConn) bool { return c.gone() })
	}
	n.conns = append(n.conns, c)
}

func (n *network) dial(ctx context.Context, id member.ServerID, addr string) (net.Conn, error) {
	f := n.fabric
	defer n.gate.waitOpen()
	for {
		n.gate.waitOpen()
		f.mu.Lock()
		changed, p := f.changed, f.ports[addr]
		blocked := f.blocked[[2]member.ServerID{n.id, id}] || f.blocked[[2]member.ServerID{id, n.id}] ||
			p != nil && (p.owner.poweredOff.Load() || p.owner.gate.isShut())
		f.mu.Unlock()
		if blocked { // like a SYN that is dropped, or a TLS greeting without an answer
			select {
			case <-ctx.Done():
				return nil, ctx.Err()
			case <-changed:
				continue
			}
		}
		if p == nil || p.isClosed() {
			return nil, errors.New("connection refused")
		}
		ours, theirs := newSimConn(f, n, p.owner), newSimConn(f, p.owner, n)
		ours.peer, theirs.peer = theirs, ours
		select {
		case p.backlog <- theirs:
		default:
			return nil, errors.New("connection refused: backlog")
		}
		n.addConn(ours)
		p.owner.addConn(theirs)
		return ours, nil
	}
}

// simListener implements [net.Listener].
type simListener struct {
	addr    string
	owner   *network
	backlog chan *simConn
	closed  chan struct{}
	once    sync.Once
}

type simAddr string

func (simAddr) Network() string  { return "sim" }
func (a simAddr) String() string { return string(a) }

func (p *simListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.backlog:
		p.owner.gate.waitOpen()
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}
func (p *simListener) Addr() net.Addr { return simAddr(p.addr) }
func (p *simListener) Close() error   { p.once.Do(func() { close(p.closed) }); return nil }
func (p *simListener) isClosed() bool {
	select {
	case <-p.closed:
		return true
	default:
		return false
	}
}

// simConn is one end of a connection. What was written to the other end waits
// there until its delay has passed and the way is open.
type simConn struct {
	fabric *fabric
	own    *network
	self   member.ServerID
	far    member.ServerID
	peer   *simConn

	mu       sync.Mutex // guards the fields below
	in       []packet
	news     chan struct{}
	closed   bool // by us
	eof      bool // by them
	deadline time.Time
}

type packet struct {
	at time.Time
	b  []byte
}

func newSimConn(f *fabric, own, far *network) *simConn {
	return &simConn{fabric: f, own: own, self: own.id, far: far.id, news: make(chan struct{})}
}

func (w *simConn) RemoteServerID() member.ServerID { return w.far }

func (w *simConn) raiseLocked() {
	close(w.news)
	w.news = make(chan struct{})
}

func (w *simConn) Write(b []byte) (int, error) {
	w.own.gate.waitOpen()
	w.checkSecret(b)
	w.mu.Lock()
	closed := w.closed || w.eof
	w.mu.Unlock()
	if closed {
		return 0, io.ErrClosedPipe
	}
	w.fabric.mu.Lock()
	delay := w.fabric.latency/2 + time.Duration(w.fabric.rng.Int64N(int64(w.fabric.latency)))
	w.fabric.mu.Unlock()
	p := w.peer
	if w.own.poweredOff.Load() || p.own.poweredOff.Load() {
		return len(b), nil // lost on the way
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	at := time.Now().Add(delay)
	if n := len(p.in); n > 0 && p.in[n-1].at.After(at) {
		at = p.in[n-1].at
	}
	p.in = append(p.in, packet{at: at, b: append([]byte(nil), b...)})
	p.raiseLocked()
	return len(b), nil
}

func (w *simConn) Read(b []byte) (int, error) {
	for {
		w.own.gate.waitOpen()
		w.fabric.mu.Lock()
		blocked, changed := w.fabric.blocked[[2]member.ServerID{w.far, w.self}], w.fabric.changed
		w.fabric.mu.Unlock()
		w.mu.Lock()
		now := time.Now()
		pause := time.Hour
		switch {
		case w.closed:
			w.mu.Unlock()
			return 0, net.ErrClosed
		case !w.deadline.IsZero() && !now.Before(w.deadline):
			w.mu.Unlock()
			return 0, os.ErrDeadlineExceeded
		case blocked:
		case len(w.in) > 0 && !w.in[0].at.After(now):
			n := copy(b, w.in[0].b)
			if w.in[0].b = w.in[0].b[n:]; len(w.in[0].b) == 0 {
				w.in = w.in[1:]
			}
			w.mu.Unlock()
			return n, nil
		case len(w.in) > 0:
			pause = w.in[0].at.Sub(now)
		case w.eof:
			w.mu.Unlock()
			return 0, io.EOF
		}
		if !w.deadline.IsZero() {
			pause = min(pause, w.deadline.Sub(now))
		}
		news := w.news
		w.mu.Unlock()
		timer := time.NewTimer(pause)
		select {
		case <-news:
		case <-changed:
		case <-timer.C:
		}
		timer.Stop()
	}
}

func (w *simConn) Close() error {
	w.mu.Lock()
	if w.closed {
		w.mu.Unlock()
		return nil
	}
	w.closed = true
	w.raiseLocked()
	w.mu.Unlock()
	switch {
	case w.own.poweredOff.Load():
	case w.own.gate.isShut(): // the caller may hold a lock, so it does not wait here
		go func() {
			w.own.gate.waitOpen()
			w.hangUp()
		}()
	default:
		w.hangUp()
	}
	return nil
}

// hangUp tells the other end that this one is closed.
func (w *simConn) hangUp() {
	w.peer.mu.Lock()
	defer w.peer.mu.Unlock()
	if !w.peer.eof {
		w.peer.eof = true
		w.peer.raiseLocked()
	}
}

func (w *simConn) gone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.closed
}

func (w *simConn) LocalAddr() net.Addr  { return simAddr(w.self) }
func (w *simConn) RemoteAddr() net.Addr { return simAddr(w.far) }

func (w *simConn) SetDeadline(t time.Time) error { return w.SetReadDeadline(t) }

func (w *simConn) SetReadDeadline(t time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.deadline = t
	w.raiseLocked()
	return nil
}

func (w *simConn) SetWriteDeadline(time.Time) error { return nil } // it never blocks
