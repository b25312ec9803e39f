package link

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/yamux"

	"skein.dev/skein/api/member"
)

// Tunnels carry links of several protocols, made from either end, inside one link to each of some
// machines. So a machine that dials needs no open port, and no address that stays. It is safe for
// concurrent use.
type Tunnels struct {
	queues map[Protocol]*queue

	mu   sync.Mutex // guards open
	open map[member.ServerID]*yamux.Session
}

// A tunnel is pinged every second, and closed when a ping or a write takes tunnelSilence.
const tunnelSilence = 4 * time.Second

// maxTunnelLinks bounds the links in one tunnel: each may buffer 256 KiB.
const maxTunnelLinks = 64

// NewTunnels returns tunnels for a machine without a port; others may make links of these protocols.
func NewTunnels(protocols ...Protocol) *Tunnels {
	t := &Tunnels{queues: map[Protocol]*queue{}, open: map[member.ServerID]*yamux.Session{}}
	for _, proto := range protocols {
		t.queues[proto] = newQueue(&net.TCPAddr{}, peerBacklog)
	}
	return t
}

// NewTunnels returns tunnels whose links of these protocols come out of the port's listeners.
func (p *Port) NewTunnels(protocols ...Protocol) *Tunnels {
	t := NewTunnels()
	for _, proto := range protocols {
		t.queues[proto] = p.peerQueues[proto]
	}
	return t
}

// Listener yields the links of one of the protocols. Each has the method RemoteServerID.
func (t *Tunnels) Listener(proto Protocol) net.Listener { return t.queues[proto] }

// Serve makes c the tunnel to its other end, in the place of an earlier one, until it breaks or ctx
// ends. Then it closes c. dialed says which end this is.
func (t *Tunnels) Serve(ctx context.Context, c *Conn, dialed bool) error {
	cfg, begin := yamux.DefaultConfig(), yamux.Server
	cfg.KeepAliveInterval, cfg.ConnectionWriteTimeout, cfg.StreamCloseTimeout, cfg.LogOutput = time.Second, tunnelSilence, tunnelSilence, io.Discard
	if dialed {
		begin = yamux.Client
	}
	s, err := begin(abruptConn{c}, cfg)
	if err != nil {
		return errors.Join(fmt.Errorf("open tunnel: %w", err), c.Close())
	}
	id := c.RemoteServerID()
	var routing sync.WaitGroup
	defer routing.Wait()
	defer t.addSession(id, s)()
	for s.NumStreams() <= maxTunnelLinks {
		stream, err := s.AcceptStreamWithContext(ctx)
		if err != nil {
			return fmt.Errorf("tunnel to %s: %w", id, err)
		}
		routing.Go(func() { t.routeLink(tunneledConn{stream, id}) })
	}
	return fmt.Errorf("tunnel to %s: it has too many links", id)
}

// addSession returns a function that closes s and forgets it.
func (t *Tunnels) addSession(id member.ServerID, s *yamux.Session) (remove func()) {
	t.mu.Lock()
	old := t.open[id]
	t.open[id] = s
	t.mu.Unlock()
	if old != nil {
		_ = old.Close() // its end may not have been noticed yet
	}
	return func() {
		_ = s.Close() // it cannot fail
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.open[id] == s {
			delete(t.open, id)
		}
	}
}

func (t *Tunnels) findSession(id member.ServerID) *yamux.Session {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open[id]
}

// routeLink reads the protocol that a link begins with, and hands it to its listener.
func (t *Tunnels) routeLink(c tunneledConn) {
	var proto Protocol
	err := errors.Join(c.SetReadDeadline(time.Now().Add(tunnelSilence)), readMessage(c, &proto), c.SetReadDeadline(time.Time{}))
	if q := t.queues[proto]; err != nil || q == nil || !q.pushConn(c) {
		_ = c.Close() // the other end finds out
	}
}

// Dial makes a link through the tunnel to id. It fails at once if there is none.
func (t *Tunnels) Dial(id member.ServerID, proto Protocol) (net.Conn, error) {
	s := t.findSession(id)
	if s == nil {
		return nil, fmt.Errorf("dial %s: it is not connected", id)
	}
	stream, err := s.OpenStream()
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", id, err)
	}
	c := tunneledConn{stream, id}
	if err := writeMessage(c, proto); err != nil {
		return nil, errors.Join(fmt.Errorf("dial %s: %w", id, err), c.Close())
	}
	return c, nil
}

// ListOpen returns the other ends of all tunnels, sorted.
func (t *Tunnels) ListOpen() []member.ServerID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.open))
}

// RemoteAddr returns the other end of the tunnel to id, nil if there is none.
func (t *Tunnels) RemoteAddr(id member.ServerID) net.Addr {
	if s := t.findSession(id); s != nil {
		return s.RemoteAddr()
	}
	return nil
}

// abruptConn closes without TLS's last words, which wait for seconds if the other end is gone.
type abruptConn struct{ *Conn }

// Close implements net.Conn.
func (c abruptConn) Close() error {
	err := c.NetConn().Close()
	_ = c.Conn.Close() // it only forgets the link now
	return err
}

// tunneledConn is a link in a tunnel.
type tunneledConn struct {
	*yamux.Stream

	remote member.ServerID
}

// RemoteServerID is the server id of the tunnel's other end.
func (c tunneledConn) RemoteServerID() member.ServerID { return c.remote }

// Write implements net.Conn. A link that has ended says so as one of TCP does.
func (c tunneledConn) Write(b []byte) (int, error) {
	n, err := c.Stream.Write(b)
	if errors.Is(err, yamux.ErrStreamClosed) || errors.Is(err, yamux.ErrConnectionReset) || errors.Is(err, yamux.ErrSessionShutdown) {
		err = net.ErrClosed
	}
	return n, err
}

// Close implements net.Conn. A stream's own ends only the writing.
func (c tunneledConn) Close() error {
	return errors.Join(c.SetReadDeadline(time.Now()), c.Stream.Close())
}
