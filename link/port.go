package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/link/stage"
)

// Config configures a Port.
type Config struct {
	// Address is host:port; empty means port 6443 on all addresses.
	Address string
	Credentials
	// Protocols are those that are served here; others of the mesh are
	// refused. Empty means Raft, Peer and Gossip.
	Protocols []Protocol
	// Foreign has protocols with a TLS of their own, by their ALPN names, which begin with "skein-". Each
	// function does the handshake of one connection, within the bounds of peers' handshakes, and keeps the
	// connection unless it fails.
	Foreign map[string]func(context.Context, net.Conn) error
	// Timeout bounds the greeting of a connection and, again, the handshake
	// of a peer; 0 means 5 s.
	Timeout time.Duration
	// Greetings is how many connections may be in their greeting at a time;
	// beyond it the oldest of the busiest address is closed. 0 means 1024.
	Greetings int
	// Clients bounds the connections that API yields; nil means
	// NewClients(0, 0).
	Clients *Clients
	// Log may be nil.
	Log *slog.Logger
}

// maxBulkBytesInFlight bounds what a connection for images or programs has on its way, so that
// the messages of raft and gossip do not queue for long behind it on a slow line.
const maxBulkBytesInFlight = 256 << 10

const (
	apiBacklog     = 1024
	peerBacklog    = 128
	peerHandshakes = 256
)

// Port is the open port. Its listeners yield connections while Run runs.
type Port struct {
	cfg           Config
	listener      net.Listener
	apiQueue      *queue
	peerQueues    map[Protocol]*queue
	protocolNames []string
	inGreeting    *stage.Stage
	inHandshake   *stage.Stage
}

// Open binds the port. Connections wait in the kernel until Run.
func Open(ctx context.Context, cfg Config) (*Port, error) {
	if err := cfg.checkFields(); err != nil {
		return nil, err
	}
	if cfg.Address == "" {
		cfg.Address = fmt.Sprintf(":%d", DefaultPort)
	}
	if len(cfg.Protocols) == 0 {
		cfg.Protocols = []Protocol{Raft, Peer, Gossip}
	}
	if cfg.Timeout == 0 {
		cfg.Timeout = 5 * time.Second
	}
	if cfg.Greetings == 0 {
		cfg.Greetings = 1024
	}
	if cfg.Clients == nil {
		cfg.Clients = NewClients(0, 0)
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, "tcp", cfg.Address)
	if err != nil {
		return nil, listenError("tcp", cfg.Address, err)
	}
	return newPort(cfg, ln), nil
}

func newPort(cfg Config, ln net.Listener) *Port {
	p := &Port{
		cfg: cfg, listener: ln,
		apiQueue:    newQueue(ln.Addr(), apiBacklog),
		peerQueues:  make(map[Protocol]*queue),
		inGreeting:  stage.New(cfg.Greetings),
		inHandshake: stage.New(peerHandshakes),
	}
	for _, proto := range cfg.Protocols {
		p.peerQueues[proto] = newQueue(ln.Addr(), peerBacklog)
		p.protocolNames = append(p.protocolNames, string(proto))
	}
	return p
}

// Addr returns the address that the port listens on.
func (p *Port) Addr() net.Addr { return p.listener.Addr() }

// API yields the connections of API clients before their TLS handshake: what
// the client has sent so far is read again. Closing it refuses such clients.
func (p *Port) API() net.Listener { return p.apiQueue }

// Listener yields the established links of proto, each a *Conn. It panics if
// proto is not among the port's protocols, which is a mistake in the wiring.
func (p *Port) Listener(proto Protocol) net.Listener {
	q, ok := p.peerQueues[proto]
	if !ok {
		panic("link: protocol " + string(proto) + " is not served by this port")
	}
	return q
}

// Close closes the port and all its listeners; established connections live on.
func (p *Port) Close() error {
	err := p.listener.Close()
	_ = p.apiQueue.Close() // a queue's Close cannot fail
	for _, q := range p.peerQueues {
		_ = q.Close()
	}
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("close port: %w", err)
	}
	return nil
}

// Run accepts connections until ctx ends, then closes the port. Connections
// still in their greeting or handshake are closed.
func (p *Port) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	stop := context.AfterFunc(ctx, func() { _ = p.Close() })
	defer stop()
	err := p.acceptConns(ctx, &wg)
	cancel()
	_ = p.Close()
	p.inGreeting.CloseAll()
	p.inHandshake.CloseAll()
	wg.Wait()
	return err
}

func (p *Port) acceptConns(ctx context.Context, wg *sync.WaitGroup) error {
	for {
		c, err := p.listener.Accept()
		if err == nil {
			// Here and not in the goroutine, so that connections are in order of
			// arrival: when there are too many, the oldest greeting is dropped.
			leave := p.inGreeting.Enter(c)
			wg.Go(func() { p.routeConn(ctx, c, leave) })
			continue
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the listener was closed because ctx has ended
		}
		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("accept on %s: %w", p.listener.Addr(), err)
		}
		// Out of files or the client is gone already: both pass.
		p.cfg.Log.WarnContext(ctx, "accept connection", "err", err)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// routeConn reads the TLS greeting of one connection and hands it to the API server
// or to a peer protocol. leave takes the connection out of the greeting stage.
func (p *Port) routeConn(ctx context.Context, c net.Conn, leave func()) {
	offered, replay, err := peekClientHello(c, time.Now().Add(p.cfg.Timeout))
	leave()
	if err != nil {
		_ = c.Close()
		return
	}
	if !isPeerProtocol(offered) {
		p.serveClient(ctx, replay)
		return
	}
	if tcp, ok := c.(*net.TCPConn); ok && slices.Contains(offered, string(Images)) {
		_ = tcp.SetWriteBuffer(maxBulkBytesInFlight) // else the others wait longer
	}
	leave = p.inHandshake.Enter(c)
	defer leave()
	serve := p.servePeer
	if foreign := p.cfg.Foreign[offered[0]]; foreign != nil {
		serve = foreign
	}
	if err := serve(ctx, replay); err != nil {
		_ = c.Close()
		if ctx.Err() == nil {
			p.cfg.Log.DebugContext(ctx, "peer link refused", "remote", c.RemoteAddr(), "err", err)
		}
	}
}

func (p *Port) serveClient(ctx context.Context, c net.Conn) {
	counted, ok := p.cfg.Clients.admitConn(c)
	if !ok {
		p.cfg.Log.WarnContext(ctx, "too many api clients", "remote", c.RemoteAddr())
		_ = c.Close()
		return
	}
	if !p.apiQueue.pushConn(counted) {
		p.cfg.Log.WarnContext(ctx, "api backlog is full", "remote", c.RemoteAddr())
		_ = counted.Close()
	}
}

func (p *Port) servePeer(ctx context.Context, c net.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, p.cfg.Timeout)
	defer cancel()
	t := tls.Server(c, p.cfg.tlsConfig(p.protocolNames))
	if err := t.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("handshake: %w", err)
	}
	q, ok := p.peerQueues[Protocol(t.ConnectionState().NegotiatedProtocol)]
	if !ok {
		return errors.New("handshake: no protocol was negotiated")
	}
	conn, err := p.cfg.replyToHello(ctx, t)
	if err != nil {
		return err
	}
	if !q.pushConn(conn) {
		return errors.New("backlog is full")
	}
	return nil
}
