package raftstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/fsm"
)

// committer puts the requests of all peers into the log while this peer leads.
// What arrives while entries are in flight shares the next entry. It has no
// goroutine of its own that would have to be woken: enqueue starts an entry, and
// the end of an entry starts the next one.
type committer struct {
	raftEnded chan struct{} // closed once raft has shut down
	raft      *raft.Raft
	state     func() *fsm.State
	clock     *meshClock
	running   sync.WaitGroup // of entries on their way

	mu          sync.Mutex // guards the fields below
	queue       []submission
	queuedBytes int
	inFlight    int
	closed      bool
}

type submission struct {
	items []fsm.Item
	size  int
	done  func(error) // called once; must not block
}

const (
	maxEntriesInFlight = 3        // entries of ours in raft at a time
	maxQueuedBytes     = 64 << 20 // then the leader is overloaded
)

// enqueueItems calls done when the items are applied on this peer, which leads. With
// errNotLeader or ErrOverloaded they are not in the log.
func (c *committer) enqueueItems(items []fsm.Item, done func(error)) {
	sub := submission{items: items, done: done}
	for _, it := range items {
		sub.size += len(it)
	}
	c.mu.Lock()
	var refuse error
	if c.closed {
		refuse = store.ErrClosed
	} else if c.queuedBytes > maxQueuedBytes {
		refuse = store.ErrOverloaded
	}
	if refuse != nil {
		c.mu.Unlock()
		done(refuse)
		return
	}
	c.queue = append(c.queue, sub)
	c.queuedBytes += sub.size
	c.mu.Unlock()
	c.startEntries()
}

// close refuses new items and ends those that wait. Entries in flight end when
// raft does.
func (c *committer) close() {
	c.mu.Lock()
	c.closed = true
	queue := c.queue
	c.queue = nil
	c.mu.Unlock()
	for _, sub := range queue {
		sub.done(store.ErrClosed)
	}
}

// commitAndWait is enqueue for a caller that can wait.
func (c *committer) commitAndWait(ctx context.Context, items []fsm.Item) error {
	done := make(chan error, 1)
	c.enqueueItems(items, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("commit: %w", errors.Join(store.ErrUnknown, ctx.Err()))
	}
}

// takeBatch takes the items of the next entry from the queue, if one may start.
// The caller must call running.Done when that entry has ended.
func (c *committer) takeBatch() []submission {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.inFlight >= maxEntriesInFlight || len(c.queue) == 0 {
		return nil
	}
	size, n := 0, 0
	for n < len(c.queue) && (n == 0 || size+c.queue[n].size <= fsm.MaxBatch) {
		size += c.queue[n].size
		n++
	}
	batch := append([]submission(nil), c.queue[:n]...)
	clear(c.queue[:n])
	c.queue = c.queue[n:]
	c.queuedBytes -= size
	c.inFlight++
	c.running.Add(1) // here, where closed is known to be false: Close waits once it is true
	return batch
}

// startEntries starts entries until enough are in flight.
func (c *committer) startEntries() {
	for {
		batch := c.takeBatch()
		if batch == nil {
			return
		}
		var items []fsm.Item
		for _, sub := range batch {
			items = append(items, sub.items...)
		}
		entry := fsm.Encode(c.state().Level, c.clock.now(), items...)
		go func() { // raft takes the entry when its disk is done with the last one
			defer c.running.Done()
			f := c.raft.Apply(entry, 5*time.Second)
			err := waitForFuture(f, c.raftEnded)
			if err == nil {
				if a, ok := f.Response().(fsm.Applied); ok {
					err = a.Err
				}
			}
			err = translateRaftError(err)
			for _, sub := range batch {
				sub.done(err)
			}
			c.mu.Lock()
			c.inFlight--
			c.mu.Unlock()
			c.startEntries()
		}()
	}
}

// translateRaftError returns the error of the store's contract for one of raft's.
func translateRaftError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("commit: %w", errNotLeader)
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("commit: %w", store.ErrOverloaded)
	case errors.Is(err, raft.ErrRaftShutdown):
		return fmt.Errorf("commit: %w", errors.Join(store.ErrClosed, store.ErrUnknown))
	case isNoSpace(err):
		return fmt.Errorf("commit: %w", store.ErrNoSpace)
	default:
		return fmt.Errorf("commit: %w: %w", store.ErrUnknown, err)
	}
}

// meshClock is the time that the leader writes into entries. Each peer continues
// it with its own monotonic clock, so that a new leader goes on where the last one
// was, and no step of a wall clock makes a key expire.
type meshClock struct{ last atomic.Pointer[instant] }

// instant is one moment by the mesh's clock and by this peer's.
type instant struct {
	mesh  int64
	local time.Time
}

// advanceTo sets the clock to the time of an applied entry, unless it is later.
func (c *meshClock) advanceTo(mesh int64) {
	if c.last.Load() == nil || mesh > c.now() {
		c.last.Store(&instant{mesh, time.Now()})
	}
}

func (c *meshClock) now() int64 {
	last := c.last.Load()
	return last.mesh + int64(time.Since(last.local))
}

// localTime converts a time of the mesh's clock to this peer's.
func (c *meshClock) localTime(mesh int64) time.Time {
	return time.Now().Add(time.Duration(mesh - c.now()))
}

// forwardToLeader has the leader commit items of this peer.
func (s *Store) forwardToLeader(ctx context.Context, leader member.ServerID, items []fsm.Item) error {
	size := 0
	for _, it := range items {
		size += len(it) + binary.MaxVarintLen32
	}
	payload := make([]byte, 0, size)
	for _, it := range items {
		payload = append(binary.AppendUvarint(payload, uint64(len(it))), it...)
	}
	_, err := s.peerRPC.callPeer(ctx, leader, callPropose, payload)
	return err
}

// commitForPeer commits the items of another peer. They must carry its own id: no
// peer can write in the name of another.
func (s *Store) commitForPeer(ctx context.Context, from member.ServerID, payload []byte) error {
	var items []fsm.Item
	for len(payload) > 0 {
		n, w := binary.Uvarint(payload)
		if w <= 0 || n > uint64(len(payload)-w) {
			return fmt.Errorf("%w: malformed proposal", errRefused)
		}
		it := fsm.Item(payload[w : w+int(n)])
		payload = payload[w+int(n):]
		id, err := fsm.RequestOf(it)
		if err != nil || id.Peer != string(from) {
			return fmt.Errorf("%w: proposal of %q from %q", errRefused, id.Peer, from)
		}
		items = append(items, it)
	}
	if s.leader.leaderID() != s.cfg.ServerID {
		return errNotLeader
	}
	return s.committer.commitAndWait(ctx, items)
}
