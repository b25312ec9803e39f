package link

import (
	"net"
	"net/netip"
	"sync"
)

// queue is a net.Listener fed by the port. The addresses of its connections take turns: a busy
// server accepts slowly, and one client's burst must not make all others time out behind it.
type queue struct {
	addr    net.Addr
	backlog int

	mu       sync.Mutex // guards the fields below
	changed  sync.Cond
	bySource map[netip.Addr][]net.Conn
	turns    []netip.Addr // the keys of bySource; the first is next
	count    int
	isClosed bool
}

func newQueue(addr net.Addr, backlog int) *queue {
	q := &queue{addr: addr, backlog: backlog, bySource: map[netip.Addr][]net.Conn{}}
	q.changed.L = &q.mu
	return q
}

// pushConn reports false if the queue is full or closed; c is then still the caller's.
func (q *queue) pushConn(c net.Conn) bool {
	var source netip.Addr // all that is not TCP counts as one
	if at, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		source = at.AddrPort().Addr()
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isClosed || q.count == q.backlog {
		return false
	}
	if len(q.bySource[source]) == 0 {
		q.turns = append(q.turns, source)
	}
	q.bySource[source] = append(q.bySource[source], c)
	q.count++
	q.changed.Signal()
	return true
}

// Accept implements net.Listener. It returns the oldest connection of the address whose turn it is.
func (q *queue) Accept() (net.Conn, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.count == 0 {
		if q.isClosed {
			return nil, net.ErrClosed
		}
		q.changed.Wait()
	}
	source := q.turns[0]
	waiting := q.bySource[source]
	q.turns, q.count = q.turns[1:], q.count-1
	if len(waiting) == 1 {
		delete(q.bySource, source)
	} else {
		q.bySource[source], q.turns = waiting[1:], append(q.turns, source)
	}
	return waiting[0], nil
}

// Close implements net.Listener; it closes the connections that are still in the queue.
func (q *queue) Close() error {
	q.mu.Lock()
	left := q.bySource
	q.bySource, q.turns, q.count, q.isClosed = nil, nil, 0, true
	q.changed.Broadcast()
	q.mu.Unlock()
	for _, waiting := range left {
		for _, c := range waiting {
			_ = c.Close() // nobody has written to it
		}
	}
	return nil
}

// Addr implements net.Listener.
func (q *queue) Addr() net.Addr { return q.addr }
