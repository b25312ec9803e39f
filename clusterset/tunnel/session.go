package tunnel

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/yamux"
	"golang.org/x/sync/errgroup"
)

const (
	heartbeat = time.Second
	// Silence ends a session on which not one byte has come.
	Silence = 3 * time.Second

	// window bounds the bytes that are on their way in one stream. A larger one is faster on a long line,
	// and has the packets of all others wait longer behind a download on a slow one.
	window = 1 << 20
	// maxQueued bounds the packets that wait for room in the window, in bytes. Further ones are dropped, by
	// which the connections in the tunnel learn its speed.
	maxQueued  = 256 << 10
	maxStreams = 32
	maxAdvert  = 1 << 20
	// maxLinkedAdvert has room for MaxPeers.
	maxLinkedAdvert = 16 << 10
	maxPacket       = 1<<16 - 1
)

// Neighbor is the other end of a session, as the caller has authenticated it.
type Neighbor struct {
	// Link names its mesh; empty: it is a machine of the own one.
	Link string
	// Name is its name there. ID is anything by which the caller tells it from a later one of these names.
	Name, ID string
	// Ranges are those of all pods of a linked mesh, or those of a machine of the own one.
	Ranges []netip.Prefix
	// Worker says that it is of the own mesh and may speak only for its own pods.
	Worker bool
}

// session is one connection to a neighbor. It has a stream for adverts and heartbeats, one for packets,
// and one for each request.
type session struct {
	far Neighbor
	mux *yamux.Session

	advert *advert // the last one; the Router's lock guards it
	// Of the advert, for those that route without the lock.
	podCIDRs  atomic.Pointer[[]netip.Prefix]
	hasQuorum atomic.Bool

	queued chan struct{} // has a value if queue may have packets
	mu     sync.Mutex    // guards the field below
	queue  []byte        // packets, each behind its length
}

// Serve runs a session on conn until it breaks or ctx ends, and closes conn. dialed says which end this is.
func (r *Router) Serve(ctx context.Context, conn net.Conn, far Neighbor, dialed bool) error {
	cfg, begin := yamux.DefaultConfig(), yamux.Server
	// Its own pings would wait behind packets, and time out on a line that is only slow.
	cfg.EnableKeepAlive, cfg.MaxStreamWindowSize, cfg.AcceptBacklog, cfg.LogOutput = false, window, maxStreams, io.Discard
	cfg.StreamCloseTimeout, cfg.ConnectionWriteTimeout = Silence, time.Minute
	if dialed {
		begin = yamux.Client
	}
	mux, err := begin(&watchedConn{Conn: conn}, cfg)
	if err != nil {
		return errors.Join(fmt.Errorf("open session: %w", err), conn.Close())
	}
	g, ctx := errgroup.WithContext(ctx)
	defer mux.Close()
	defer context.AfterFunc(ctx, func() { _ = mux.Close() })()
	adverts, packets, err := openStreams(mux, dialed)
	if err != nil {
		return fmt.Errorf("open session: %w", err)
	}
	s := &session{far: far, mux: mux, queued: make(chan struct{}, 1)}
	if !r.addSession(s) {
		return errors.New("open session: too many sessions to that neighbor")
	}
	defer r.removeSession(s)
	g.Go(func() error { return r.sendAdverts(ctx, s, adverts) })
	g.Go(func() error { return r.receiveAdverts(ctx, s, adverts) })
	g.Go(func() error { return s.sendPackets(ctx, packets) })
	g.Go(func() error { return r.receivePackets(s, packets) })
	g.Go(func() error { return r.acceptRequests(ctx, s) })
	return g.Wait()
}

func openStreams(mux *yamux.Session, dialed bool) (adverts, packets net.Conn, err error) {
	next := mux.Accept
	if dialed {
		next = mux.Open
	}
	defer time.AfterFunc(Silence, func() { _ = mux.Close() }).Stop()
	if adverts, err = next(); err == nil {
		packets, err = next()
	}
	return adverts, packets, err
}

// watchedConn fails when nothing comes, and closes without TLS's last words, which wait for seconds if the
// other end is gone.
type watchedConn struct {
	net.Conn

	header []byte // of yamux's next frame, as far as it has come
	body   int    // bytes of the present frame that are yet to come
}

func (c *watchedConn) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(Silence)); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(b)
	if c.findPing(b[:n]) {
		return 0, errors.New("the neighbor has sent a ping")
	}
	return n, err
}

// findPing follows the frames (yamux's spec.md) and reports whether one is a ping. No peer sends any, and yamux
// answers each in a goroutine of its own, of which a neighbor that does not read could leave millions.
func (c *watchedConn) findPing(b []byte) bool {
	const headerSize, typeData, typePing = 12, 0, 2
	for len(b) > 0 {
		skipped := min(c.body, len(b))
		c.body, b = c.body-skipped, b[skipped:]
		taken := min(headerSize-len(c.header), len(b))
		if c.header, b = append(c.header, b[:taken]...), b[taken:]; len(c.header) < headerSize {
			break
		}
		switch c.header[1] {
		case typePing:
			return true
		case typeData:
			c.body = int(binary.BigEndian.Uint32(c.header[8:]))
		}
		c.header = c.header[:0]
	}
	return false
}

func (c *watchedConn) Close() error {
	if inner, ok := c.Conn.(interface{ NetConn() net.Conn }); ok {
		_ = inner.NetConn().Close() // the error below tells
	}
	return c.Conn.Close()
}

// sendAdverts sends this machine's advert whenever it changes, and an empty message as a heartbeat.
func (r *Router) sendAdverts(ctx context.Context, s *session, to io.Writer) error {
	tick := time.NewTicker(heartbeat)
	defer tick.Stop()
	var sent []byte
	for beat := false; ; {
		changed, t := r.Changed(), r.table.Load()
		now := t.toOwn
		if s.far.Link != "" {
			now = t.toLinked
		}
		var err error
		if !bytes.Equal(now, sent) {
			err, sent = writeFrame(to, now), now
		} else if beat {
			err = writeFrame(to, nil)
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			beat = false
		case <-tick.C:
			beat = true
		}
	}
}

// advertPause is the least time between two adverts that are taken from one neighbor: each has the table built anew.
const advertPause = 20 * time.Millisecond

func (r *Router) receiveAdverts(ctx context.Context, s *session, from io.Reader) error {
	limit := maxAdvert
	if s.far.Link != "" {
		limit = maxLinkedAdvert
	}
	for {
		raw, err := readFrame(from, limit)
		if err != nil {
			return err
		}
		if len(raw) > 0 && !s.far.Worker {
			var a advert
			if err := json.Unmarshal(raw, &a); err != nil {
				return fmt.Errorf("decode advert: %w", err)
			}
			if len(a.PodCIDRs) > 2 || s.far.Link != "" && len(a.Links) > 0 || a.Mesh != nil && !a.Mesh.isPlausible() {
				return errors.New("advert: it is too large")
			}
			s.podCIDRs.Store(&a.PodCIDRs)
			s.hasQuorum.Store(a.Mesh != nil && a.Mesh.Quorum)
			r.changeTable(func() { s.advert = &a })
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(advertPause):
		}
	}
}

// MaxPeers bounds [Summary.Peers].
const MaxPeers = 32

// isPlausible reports whether m is small enough to be kept, and passed on to the own mesh.
func (m *Summary) isPlausible() bool {
	for name, at := range m.Peers {
		if len(name) > 253 || at.Addr().Zone() != "" {
			return false
		}
	}
	return len(m.Peers) <= MaxPeers
}

// enqueuePacket copies a packet into the queue, or drops it. It never waits.
func (s *session) enqueuePacket(b []byte) {
	if s == nil {
		return
	}
	s.mu.Lock()
	if len(s.queue) < maxQueued {
		s.queue = append(binary.BigEndian.AppendUint16(s.queue, uint16(len(b))), b...)
	}
	s.mu.Unlock()
	select {
	case s.queued <- struct{}{}:
	default:
	}
}

func (s *session) sendPackets(ctx context.Context, to io.Writer) error {
	var batch []byte
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.queued:
		}
		s.mu.Lock()
		batch, s.queue = s.queue, batch[:0]
		s.mu.Unlock()
		if _, err := to.Write(batch); err != nil {
			return fmt.Errorf("send packets: %w", err)
		}
	}
}

func (r *Router) receivePackets(s *session, stream io.Reader) error {
	from := bufio.NewReaderSize(stream, 2+maxPacket)
	for {
		b, err := from.Peek(2)
		if err == nil {
			b, err = from.Peek(2 + int(binary.BigEndian.Uint16(b)))
		}
		if err != nil {
			return fmt.Errorf("receive packets: %w", err)
		}
		r.routeReceived(s.far, b[2:])
		_, _ = from.Discard(len(b)) // they are there
	}
}
