package dataplane

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

const (
	// headerTimeout bounds a TLS handshake and, again, a request's header.
	headerTimeout = 10 * time.Second
	// maxHeader bounds the bytes of a request's header, as nginx does, and maxStreams the requests of a connection.
	maxHeader, maxStreams = 32 << 10, 100
	// acceptAgain is the pause after an error of a socket, such as the want of files.
	acceptAgain = 100 * time.Millisecond
)

// socket is a port of the machine on which the server listens.
type socket struct {
	// port is what clients take it for. It may be replaced by one with the same protocol.
	port atomic.Pointer[servedPort]
	// close takes no more clients. Requests that have begun have a moment to finish.
	close func()
}

// servedPort is a port with the backends of its rules.
type servedPort struct {
	*route.Port

	targets  targets
	settings route.Settings
}

// openSocket serves a port on sockets of the daemon's, whose files it closes. Its goroutines are in
// s.running.
func (s *server) openSocket(ctx context.Context, files []*os.File, port *servedPort) (*socket, error) {
	sock := &socket{}
	sock.port.Store(port)
	open := s.openStreams
	if port.Protocol() == route.UDP {
		open = s.openDatagrams
	}
	err := open(ctx, files, sock)
	for _, f := range files {
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return nil, fmt.Errorf("serve port %d: %w", port.Number, err)
	}
	return sock, nil
}

func (s *server) openStreams(ctx context.Context, files []*os.File, sock *socket) error {
	l, err := net.FileListener(files[0])
	if err != nil {
		return err
	}
	if s.cfg.Limit != nil {
		l = s.cfg.Limit(l)
	}
	ctx, cancel := context.WithCancel(ctx)
	srv := &http.Server{
		Handler:           http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.serveRequest(w, r, sock.port.Load()) }),
		BaseContext:       func(net.Listener) context.Context { return ctx }, // it ends WebSockets, which Shutdown does not know
		ConnContext:       func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
		ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader, Protocols: &http.Protocols{},
		HTTP2:    &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReadFrameSize: 16 << 10}, // else any client has a buffer of 1 MiB
		ErrorLog: slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	srv.Protocols.SetHTTP1(true)
	srv.Protocols.SetHTTP2(true)
	srv.Protocols.SetUnencryptedHTTP2(true) // for gRPC
	requests := &handOver{addr: l.Addr(), conns: make(chan net.Conn), closed: make(chan struct{})}
	serve := requests.giveConn
	switch protocol := sock.port.Load().Protocol(); {
	case protocol.HasTLS():
		config := &tls.Config{GetConfigForClient: s.chooseTLS} // it has the keys of session tickets
		serve = func(conn net.Conn) { s.serveTLS(ctx, &greeting{Conn: conn, port: sock.port.Load()}, config, requests) }
	case protocol == route.TCP:
		serve = func(conn net.Conn) {
			port := sock.port.Load()
			s.relayStream(ctx, conn, stream{port.Listeners[0], port.targets, ""})
		}
	}
	s.running.Go(func() { _ = srv.Serve(requests) }) // it ends when that is closed
	relayed := make(chan struct{})                   // closed once the connections have ended that srv does not have
	s.running.Go(func() {
		var conns sync.WaitGroup
		defer func() { conns.Wait(); close(relayed) }()
		for {
			conn, err := l.Accept()
			if err == nil {
				conns.Go(func() { s.serveConn(ctx, conn, sock.port.Load(), serve) })
			} else if errors.Is(err, net.ErrClosed) || sleep.For(ctx, acceptAgain) != nil {
				return
			}
		}
	})
	sock.close = func() {
		_ = l.Close() // nothing is lost
		s.running.Go(func() {
			defer cancel()
			grace, end := context.WithTimeout(ctx, feed.ShutdownGrace)
			defer end()
			if srv.Shutdown(grace) != nil {
				_ = srv.Close() // connections that are still busy
			}
			_ = requests.Close()
			select {
			case <-relayed:
			case <-grace.Done():
			}
		})
	}
	return nil
}

// serveConn has a connection served once its client is known.
func (s *server) serveConn(ctx context.Context, conn net.Conn, port *servedPort, serve func(net.Conn)) {
	client, err := acceptProxy(ctx, conn, &port.settings.Proxies)
	if err != nil {
		s.log.DebugContext(ctx, "connection from a proxy failed", "proxy", conn.RemoteAddr(), "err", err)
		_ = conn.Close() // nothing is lost
		return
	}
	serve(client)
}

// connKey has a request's connection in its context.
type connKey struct{}

// serveRequest counts a request of HTTP/2 like a connection, and has it answered.
func (s *server) serveRequest(w http.ResponseWriter, r *http.Request, port *servedPort) {
	conn, ok := r.Context().Value(connKey{}).(net.Conn)
	if !ok || r.ProtoMajor == 1 {
		s.handler.serveRequest(w, r, port)
		return
	}
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn() // closing that waits for nobody
	}
	defer s.cfg.Admit(conn)()
	rec := &recorder{ResponseWriter: w}
	s.handler.serveRequest(rec, r, port)
	if rec.bytes > 0 { // while it counts: a client that opens no window would keep the rest waiting for ever
		_ = http.NewResponseController(w).Flush() // fails if the client has gone
	}
}

func (s *server) openDatagrams(ctx context.Context, files []*os.File, sock *socket) error {
	ctx, cancel := context.WithCancel(ctx)
	var conns []net.PacketConn
	sock.close = func() {
		cancel()
		for _, c := range conns {
			_ = c.Close() // nothing is lost
		}
	}
	for _, f := range files {
		conn, err := net.FilePacketConn(f)
		if err != nil {
			sock.close()
			return err
		}
		conns = append(conns, conn)
		s.running.Go(func() { s.serveDatagrams(ctx, conn.(*net.UDPConn), sock) }) // the daemon opens no other kind
	}
	return nil
}

// handOver is a net.Listener of connections that have been accepted elsewhere.
type handOver struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (h *handOver) giveConn(conn net.Conn) {
	select {
	case h.conns <- conn:
	case <-h.closed:
		_ = conn.Close() // nobody serves it
	}
}

// Accept implements net.Listener.
func (h *handOver) Accept() (net.Conn, error) {
	select {
	case conn := <-h.conns:
		return conn, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h *handOver) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}

// Addr implements net.Listener.
func (h *handOver) Addr() net.Addr { return h.addr }
