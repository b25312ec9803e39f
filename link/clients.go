package link

import (
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"skein.dev/skein/api/duplex"
	"skein.dev/skein/link/stage"
)

// defaultStrangers bounds the connections of clients that are not authenticated yet.
// Each costs some 50 KiB.
const defaultStrangers = 512

// maxOfUser bounds the connections of one authenticated user that are safe from
// being closed, if that is no more than half of all clients'.
const maxOfUser = 1000

// Clients bounds the connections of API clients, on all ports that serve them,
// so that memory and open files are left for everything else. A client is a
// stranger until [Clients.Know] is told that one of its requests was
// authenticated. When there are too many strangers, a new one pushes out the oldest
// of the address that has most connections. Known clients are never pushed out.
// Since any pod has a token that makes it known, each user has only so many known
// connections, and is a stranger with the rest.
type Clients struct {
	maxOpen         int64
	openConns       atomic.Int64
	strangers       *stage.Stage
	unauthenticated sync.Map // remote address → *client

	admitting sync.Mutex // held while one becomes a stranger: before that it is not pushed out

	mu          sync.Mutex           // guards the fields below, and user and counted of each client
	connsByUser map[string]int       // known connections by user
	open        map[*clientConn]bool // all connections
	spent       map[*clientConn]int  // bytes of strangers; nil for good: they have no budget
	spentByAll  int
}

// NewClients returns bounds for so many strangers, and for so many clients in
// all; 0 means 512, and three quarters of the files the process may open.
func NewClients(strangers, all int) *Clients {
	if strangers == 0 {
		strangers = defaultStrangers
	}
	if all == 0 {
		all = maxClientConns()
	}
	return &Clients{maxOpen: int64(all), strangers: stage.New(strangers), connsByUser: make(map[string]int), open: make(map[*clientConn]bool)}
}

// maxClientConns leaves a quarter of the process's files for peers, the log
// and pods.
func maxClientConns() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil || limit.Cur > 1<<20 {
		return 1 << 20
	}
	return int(limit.Cur / 4 * 3)
}

// Know notes that the client at the address has been authenticated as user; "" stands
// for a user without a bound. It is cheap enough to be called at each request.
func (c *Clients) Know(remoteAddr, user string) {
	if found, ok := c.unauthenticated.Load(remoteAddr); ok {
		one := found.(*clientConn) //nolint:forcetypeassert // nothing else is in it
		if c.reserveUserSlot(one, user) {
			c.unauthenticated.CompareAndDelete(remoteAddr, one)
			one.leaveStrangers()
		}
	}
}

// reserveUserSlot counts one among the known connections of user, if there is room.
func (c *Clients) reserveUserSlot(one *clientConn, user string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if one.counted.Load() || user != "" && int64(c.connsByUser[user]) >= min(maxOfUser, c.maxOpen/2) {
		return false
	}
	if user != "" {
		c.connsByUser[user]++
	}
	one.user = user
	c.markCountedLocked(one)
	return true
}

// releaseUserSlot takes one out of the known connections of its user.
func (c *Clients) releaseUserSlot(one *clientConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.markCountedLocked(one)
	delete(c.open, one)
	if one.user == "" {
		return
	}
	if c.connsByUser[one.user]--; c.connsByUser[one.user] == 0 {
		delete(c.connsByUser, one.user)
	}
}

// clientConn is the connection of an API client.
type clientConn struct {
	net.Conn
	limits         *Clients
	leaveStrangers func() // out of the strangers
	once           sync.Once
	source         netip.Prefix
	user           string      // the user whose known connections include it; "": none
	counted        atomic.Bool // it is known, or closed: no user is to count it any more
}

// admitConn counts conn, or refuses it: then there are no files left for clients. A stranger that
// is pushed out makes room for it.
func (c *Clients) admitConn(conn net.Conn) (net.Conn, bool) {
	one := &clientConn{Conn: conn, limits: c, source: c.strangers.SourcePrefix(conn.RemoteAddr())}
	c.openConns.Add(1)
	c.admitting.Lock()
	one.leaveStrangers = c.strangers.Enter(one)
	c.admitting.Unlock()
	c.unauthenticated.Store(conn.RemoteAddr().String(), one)
	if c.openConns.Load() > c.maxOpen {
		_ = one.Close() // it is gone, one way or the other
		return nil, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !one.counted.Load() { // else it has been pushed out meanwhile
		c.open[one] = true
	}
	return one, true
}

// CloseAll closes the connections of all clients. Those whose credentials are still good
// connect again.
func (c *Clients) CloseAll() {
	c.mu.Lock()
	all := slices.Collect(maps.Keys(c.open))
	c.mu.Unlock()
	for _, one := range all {
		_ = one.Close() // whoever serves it finds out
	}
}

// Close implements net.Conn.
func (c *clientConn) Close() error {
	c.once.Do(func() {
		c.limits.unauthenticated.CompareAndDelete(c.RemoteAddr().String(), c)
		c.leaveStrangers()
		c.limits.releaseUserSlot(c)
		c.limits.openConns.Add(-1)
	})
	return c.Conn.Close()
}

// CloseWrite passes on the end of data.
func (c *clientConn) CloseWrite() error { return duplex.CloseWrite(c.Conn) }

// Limit returns l with the bounds on what it accepts.
func (c *Clients) Limit(l net.Listener) net.Listener { return &limitedListener{l, c} }

type limitedListener struct {
	net.Listener
	clients *Clients
}

// Accept implements net.Listener.
func (l *limitedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if counted, ok := l.clients.admitConn(conn); ok {
			return counted, nil
		}
	}
}
