package copies

import (
	"cmp"
	"context"
	"crypto/subtle"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/qsd"
)

var errDiskHangs = errors.New("the copy's disk does not answer")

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
	var w welcome
	if err != nil {
		w = describeRefusal(err)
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

// admitWriter records the epoch, cuts the writer before, and starts an engine. If h only fences,
// that is a trial: the writer may give up all other copies for this one.
func (s *service) admitWriter(ctx context.Context, h hello) (*export, error) {
	if subtle.ConstantTimeCompare([]byte(h.Stamp), []byte(s.readStatus().Stamp)) != 1 {
		return nil, ErrOtherCopy
	}
	select {
	case s.admitting <- struct{}{}:
		defer func() { <-s.admitting }()
	case <-ctx.Done():
		return nil, errDiskHangs
	}
	if err := raiseEpoch(s.cfg.Dir, h.Epoch); err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.status.Epoch = h.Epoch
	s.mu.Unlock()
	// Closing the connection would not do: the engine goes on with the requests that it has read.
	if err := s.endEngine(ctx); err != nil {
		return nil, err
	}
	data := filepath.Join(s.cfg.Dir, DataFile)
	if err := syncFile(data); err != nil {
		return nil, err
	}
	export, err := s.startExport(ctx)
	if err == nil && !h.FenceOnly {
		return export, nil
	}
	if err == nil {
		export.close()
		err = checkRoom(data)
	}
	return nil, cmp.Or(s.endEngine(ctx), err)
}

// endEngine is called during an admission.
func (s *service) endEngine(ctx context.Context) error {
	if s.engine == nil {
		return nil
	}
	s.engine.Kill()
	select {
	case <-s.engine.Ended():
		return nil
	case <-ctx.Done():
		return errDiskHangs
	}
}

// checkRoom wraps ErrNoRoom if the file has holes, and its disk little room to fill them.
func checkRoom(path string) error {
	const enough = 64 << 20
	var file syscall.Stat_t
	var disk syscall.Statfs_t
	if err := errors.Join(syscall.Stat(path, &file), syscall.Statfs(path, &disk)); err != nil {
		return fmt.Errorf("measure the room for %s: %w", path, err)
	}
	holes, free := max(0, file.Size-file.Blocks*512), disk.Bavail*uint64(disk.Bsize)
	if disk.Blocks > 0 && free < uint64(min(holes, enough)) { // some file systems tell no size
		return fmt.Errorf("%w: make room for %s", ErrNoRoom, path)
	}
	return nil
}

func syncFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
