package copies

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/nbd"
	"skein.dev/skein/internal/volume/qsd"
)

const engineSocket = "engine.sock"

// export is an engine that serves the copy's file on one connection.
type export struct {
	engine *qsd.Engine
	conn   *net.UnixConn
	size   int64
}

func (e *export) close() {
	e.engine.Kill()
	_ = e.conn.Close()
}

// startExport is called during an admission, when the engine before has ended.
func (s *service) startExport(ctx context.Context) (*export, error) {
	engine, err := s.startEngine()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoEngine, err)
	}
	s.engine = engine
	defer context.AfterFunc(ctx, engine.Kill)()
	e := &export{engine: engine}
	if e.conn, err = gate.Dial(ctx, s.cfg.Gate.Dir, engineSocket); err != nil {
		engine.Kill()
	} else if e.size, err = nbd.Connect(e.conn); err != nil {
		e.close()
	}
	if err != nil {
		return nil, fmt.Errorf("%w, see the log in %s: %w", ErrNoEngine, s.cfg.Gate.Dir, err)
	}
	return e, nil
}

func (s *service) startEngine() (*qsd.Engine, error) {
	l, err := gate.Listen(s.cfg.Gate.Dir, engineSocket)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	listener, err := l.File()
	if err != nil {
		return nil, fmt.Errorf("pass on the engine's socket: %w", err)
	}
	defer listener.Close()

	path := filepath.Join(s.cfg.Dir, DataFile)
	file := qsd.Object{"driver": "file", "node-name": "copy", "filename": path}
	if allowsDirectIO(path) {
		file["cache"], file["aio"] = qsd.Object{"direct": true}, "native"
	}
	if s.cfg.Thin {
		file["discard"] = "unmap"
	}
	var cmd qsd.Command
	for _, lock := range s.locks {
		cmd.Inherit(lock)
	}
	cmd.Add("--blockdev", file)
	cmd.Add("--nbd-server", qsd.Object{"addr": qsd.Object{"type": "fd", "str": cmd.Inherit(listener)}, "max-connections": 1})
	cmd.Add("--export", qsd.Object{"type": "nbd", "id": "copy", "node-name": "copy", "name": "", "writable": true})
	return cmd.Start()
}

func allowsDirectIO(path string) bool {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECT, 0)
	return err == nil && f.Close() == nil
}
