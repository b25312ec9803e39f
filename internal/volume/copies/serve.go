package copies

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/qsd"
)

// service is a copy's gate.
type service struct {
	cfg   Config
	locks []*os.File // of the gate's directory and the copy's

	admitting chan struct{} // holds a token during an admission, and guards engine
	engine    *qsd.Engine   // the last that was started, or nil

	mu      sync.Mutex // guards the fields below
	status  Status
	writers int // admitted and not yet hung up; more than one only while the older is being cut
}

// Run is the life of a copy's gate.
func Run(ctx context.Context, p *gate.Process) error {
	s := &service{admitting: make(chan struct{}, 1)}
	if err := json.Unmarshal(p.Settings, &s.cfg); err != nil {
		return fmt.Errorf("read the copy's settings: %w", err)
	}
	lock, err := gate.Lock(s.cfg.Dir)
	if err != nil {
		return err
	}
	s.locks = []*os.File{p.Lock, lock}
	if s.status.Record, err = ReadRecord(s.cfg.Dir); err != nil {
		return err
	}
	if s.cfg.Listen != "" {
		if err := s.listenTLS(ctx); err != nil {
			return err
		}
	}
	local, err := gate.Listen(p.Dir, writerSocket)
	if err != nil {
		return err
	}
	go gate.Accept(ctx, local, func(socket net.Conn) { s.serveWriter(ctx, socket, socket) })
	gate.Serve(ctx, p, func(struct{}) (any, error) { return s.readStatus(), nil })
	return nil
}

func (s *service) listenTLS(ctx context.Context) error {
	if _, err := s.cfg.Credentials.loadTLS(); err != nil {
		return err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", s.cfg.Listen)
	if err != nil {
		return fmt.Errorf("listen for writers: %w", err)
	}
	s.status.Address = l.Addr().String()
	config := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.cfg.Credentials.loadTLS() }}
	go gate.Accept(ctx, l, func(socket net.Conn) { s.serveWriter(ctx, socket, tls.Server(socket, config)) })
	return nil
}

func (s *service) readStatus() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	status := s.status
	status.Connected = s.writers > 0
	return status
}

func (s *service) countWriter(delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writers += delta
}

// serveWriter serves one connection. conn is socket, or TLS on it. Errors are the writer's to report.
func (s *service) serveWriter(ctx context.Context, socket, conn net.Conn) {
	defer socket.Close()
	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	var h hello
	if socket.SetDeadline(time.Now().Add(admitTimeout)) != nil || readMessage(conn, &h) != nil {
		return
	}
	export, err := s.admitWriter(ctx, h)
	w := welcome{Record: s.readStatus().Record}
	if err != nil {
		w.Error = err.Error()
	}
	if export == nil {
		_ = writeMessage(conn, w)
		return
	}
	defer export.close()
	s.countWriter(1)
	defer s.countWriter(-1)
	w.Size = export.size
	if writeMessage(conn, w) != nil || socket.SetDeadline(time.Time{}) != nil {
		return
	}
	go func() {
		<-export.engine.Ended()
		_ = socket.Close()
	}()
	if local, ok := conn.(*net.UnixConn); ok { // the writer speaks to the engine itself, which saves a hop
		if sendSocket(local, export.conn) == nil {
			_, _ = io.Copy(io.Discard, local)
		}
		return
	}
	go func() {
		_, _ = io.Copy(conn, export.conn)
		_ = socket.Close()
	}()
	_, _ = io.Copy(export.conn, conn)
}

// admitWriter records the epoch, cuts the writer before, and starts an engine unless h only fences.
func (s *service) admitWriter(ctx context.Context, h hello) (*export, error) {
	errDiskHangs := errors.New("the copy's disk does not answer")
	select {
	case s.admitting <- struct{}{}:
		defer func() { <-s.admitting }()
	case <-ctx.Done():
		return nil, errDiskHangs
	}
	if err := checkAdmission(s.readStatus().Record, h.Record); err != nil {
		return nil, err
	}
	if err := raiseEpoch(s.cfg.Dir, h.Epoch); err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.status.Epoch = h.Epoch
	s.mu.Unlock()
	// Closing the connection would not do: the engine goes on with the requests that it has read.
	if s.engine != nil {
		s.engine.Kill()
		select {
		case <-s.engine.Ended():
		case <-ctx.Done():
			return nil, errDiskHangs
		}
	}
	if err := syncFile(filepath.Join(s.cfg.Dir, DataFile)); err != nil || h.FenceOnly {
		return nil, err
	}
	return s.startExport(ctx)
}

func syncFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
