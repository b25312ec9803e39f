package raftstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"skein.dev/skein/api/member"
)

// callHandler answers the calls of other peers. It must not keep payload.
type callHandler func(ctx context.Context, from member.ServerID, kind callKind, payload []byte) ([]byte, error)

// peerRPC is the peers' own protocol beside raft's. It has one connection to each
// peer that this one calls, and one from each that calls this one, with many calls
// in flight on each.
type peerRPC struct {
	network Network
	members *membership
	handle  callHandler
	log     *slog.Logger

	connections sync.WaitGroup // start adds to it with mu held, and only before closed is set

	mu     sync.Mutex // guards the fields below
	closed bool
	peers  map[member.ServerID]*rpcPeer
	open   map[*rpcConn]struct{}
}

// rpcPeer is the connection to one peer. Whoever has put something into dialLock may
// use the other fields, and dial. It is a channel, because others wait for it no
// longer than their own context lasts.
type rpcPeer struct {
	dialLock chan struct{}
	conn     *rpcConn
	retryAt  time.Time
}

const (
	dialTimeout = time.Second
	dialPause   = 50 * time.Millisecond // after a failed dial, none is tried
	staleAfter  = 2 * time.Second       // a connection without a reply for so long is replaced
)

func newPeerRPC(n Network, m *membership, h callHandler, log *slog.Logger) *peerRPC {
	return &peerRPC{
		network: n, members: m, handle: h, log: log,
		peers: map[member.ServerID]*rpcPeer{}, open: map[*rpcConn]struct{}{},
	}
}

// run serves other peers until ctx ends; no connection survives it.
func (l *peerRPC) run(ctx context.Context) error {
	if l.network.Listener == nil {
		<-ctx.Done()
		return nil
	}
	stop := context.AfterFunc(ctx, l.close)
	defer stop()
	defer l.connections.Wait()
	// Accept may return a connection after ctx has ended and before AfterFunc has
	// run: nothing may be started any more when the wait begins.
	defer l.close()
	for {
		c, err := l.network.Listener.Accept()
		if ctx.Err() != nil {
			if err == nil {
				_ = c.Close()
			}
			return nil
		}
		if err != nil {
			return fmt.Errorf("accept peer connections: %w", err)
		}
		if m := admitMember(c, l.members, l.log); m != nil {
			conn := newRPCConn(m)
			l.startConn(conn, func() { l.serveConn(ctx, conn, m.id) })
		}
	}
}

func (l *peerRPC) close() {
	l.mu.Lock()
	l.closed = true
	open := l.open
	l.open = map[*rpcConn]struct{}{}
	l.mu.Unlock()
	_ = l.network.Listener.Close()
	for c := range open {
		c.closeWith(errUnreachable)
	}
}

// startConn runs a connection's two goroutines, read and its writer. It returns
// false, and closes the connection, when run has ended or is about to.
func (l *peerRPC) startConn(c *rpcConn, read func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		c.closeWith(errUnreachable)
		return false
	}
	l.open[c] = struct{}{}
	l.connections.Go(c.writeFrames)
	l.connections.Go(func() {
		read()
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.open, c)
	})
	return true
}

// callPeer calls a peer and waits for its reply. An errUndelivered says that the peer
// has not received the call.
func (l *peerRPC) callPeer(ctx context.Context, to member.ServerID, kind callKind, payload []byte) ([]byte, error) {
	if !isCallAllowed(kind, l.members.self.ServerID, to) {
		return nil, errors.Join(errUndelivered, errRefused)
	}
	c, err := l.connectTo(ctx, to)
	if err != nil {
		return nil, errors.Join(errUndelivered, err)
	}
	return c.callAndWait(ctx, kind, payload)
}

// connectTo returns the connection to a peer, and dials if there is none.
func (l *peerRPC) connectTo(ctx context.Context, to member.ServerID) (*rpcConn, error) {
	if l.network.Dial == nil {
		return nil, fmt.Errorf("dial %s: %w", to, errUnreachable)
	}
	l.mu.Lock()
	p := l.peers[to]
	if p == nil {
		p = &rpcPeer{dialLock: make(chan struct{}, 1)}
		l.peers[to] = p
	}
	l.mu.Unlock()

	select {
	case p.dialLock <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("dial %s: %w", to, errors.Join(errUnreachable, ctx.Err()))
	}
	defer func() { <-p.dialLock }()
	if p.conn != nil && p.conn.isUsable() {
		return p.conn, nil
	}
	if time.Now().Before(p.retryAt) {
		return nil, fmt.Errorf("dial %s: %w", to, errUnreachable)
	}
	addr, ok := l.members.addressOf(to)
	if !ok {
		return nil, fmt.Errorf("dial %s: no address: %w", to, errUnreachable)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := l.network.Dial(ctx, to, addr)
	if err == nil {
		raw, err = verifyPeer(raw, to)
	}
	if err != nil {
		p.retryAt = time.Now().Add(dialPause)
		return nil, fmt.Errorf("dial %s: %w", to, errors.Join(errUnreachable, err))
	}
	conn := newRPCConn(raw)
	if !l.startConn(conn, conn.readReplies) {
		return nil, fmt.Errorf("dial %s: %w", to, errUnreachable)
	}
	p.conn = conn
	return conn, nil
}

// maxCallsServed bounds the calls of one peer that are served at a time.
const maxCallsServed = 64

// serveConn answers one peer's calls. Pings and reports are answered one after the
// other and at once: a read of the whole mesh may wait for them. The rest may wait for
// the log.
func (l *peerRPC) serveConn(ctx context.Context, c *rpcConn, from member.ServerID) {
	ctx, cancel := context.WithCancel(ctx)
	var calls sync.WaitGroup
	defer calls.Wait()
	defer cancel()
	slots := make(chan struct{}, maxCallsServed)
	for {
		f, err := c.nextFrame()
		if err != nil {
			return
		}
		reply := func() {
			payload, err := l.handle(ctx, from, f.kind, f.payload)
			c.sendFrame(ctx, frame{kind: f.kind | replyBit, number: f.number, payload: encodeReply(payload, err)})
		}
		if f.kind == callPing || f.kind == callReport {
			reply()
			continue
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		calls.Go(func() {
			reply()
			<-slots
		})
	}
}
