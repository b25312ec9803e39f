package writer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"sync/atomic"

	"skein.dev/skein/internal/volume/copies"
	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/nbd"
	"skein.dev/skein/internal/volume/qsd"
)

// volumeNode is the engine's node that writes to all places.
const volumeNode = "volume"

// service is a writer's gate.
type service struct {
	cfg     Config
	log     *slog.Logger
	process *gate.Process
	end     context.CancelCauseFunc // ends the gate
	size    int64
	export  string
	members members
	monitor *qsd.Monitor
	// copying holds a token while a job runs.
	copying chan struct{}
	// generations count the bitmaps of each place. The member that tends a place owns its entry.
	generations []int

	device  sync.Mutex // held while the device is made, and while closing is set
	closing atomic.Bool
}

// Run is the life of a writer's gate.
func Run(ctx context.Context, p *gate.Process) error {
	s := &service{log: slog.New(slog.NewTextHandler(os.Stderr, nil)), copying: make(chan struct{}, 1)}
	if err := json.Unmarshal(p.Settings, &s.cfg); err != nil {
		return fmt.Errorf("read the writer's settings: %w", err)
	}
	s.members.places, s.generations = make([]*member, s.cfg.Places), make([]int, s.cfg.Places)
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	s.process, s.end, s.export = p, end, nameExport(p.Dir)
	if err := removeExports(p.Dir); err != nil {
		return err
	}
	for place, c := range s.cfg.Copies {
		m := newMember(place, CopyStatus{Copy: c, State: Attached, Tracked: true})
		s.members.places[place] = m
		if err := s.dialMember(ctx, m, c.Target); err != nil {
			return err
		}
	}
	if err := s.startEngine(); err != nil {
		return err
	}
	for place := range s.cfg.Places {
		if err := s.addBitmap(place, 0); err != nil {
			return err
		}
	}
	if err := exportVolume(s.monitor, s.export); err != nil {
		return err
	}
	for _, m := range s.members.places[:len(s.cfg.Copies)] {
		go func() {
			defer close(m.tended)
			s.takeCheckpoints(m)
		}()
	}
	gate.Serve(ctx, p, func(r request) (any, error) { return s.handleRequest(ctx, r) })
	return context.Cause(ctx)
}

// dialMember connects a member. The first one sets the volume's size.
func (s *service) dialMember(ctx context.Context, m *member, t copies.Target) error {
	conn, err := copies.Dial(ctx, t, s.cfg.Epoch, s.cfg.Credentials)
	if err != nil {
		return err
	}
	if s.size == 0 {
		s.size = conn.Size
	}
	if conn.Size != s.size {
		return errors.Join(fmt.Errorf("copy %s has %d bytes, and the volume %d", t.Stamp, conn.Size, s.size), conn.Close())
	}
	s.members.connectMember(m, conn, s.cfg.Silence)
	return nil
}

// startEngine starts the engine with a graph that never changes. Each place has two NBD nodes: a
// child of the quorum, and a target for catch-ups, which cannot share a node with a FUSE export.
// The quorum needs all its children, so a write fails if the gate does. The gate ends with the engine.
func (s *service) startEngine() error {
	var cmd qsd.Command
	cmd.Inherit(s.process.Lock)
	var children []string
	for place := range s.cfg.Places {
		child := "place" + strconv.Itoa(place)
		children = append(children, child)
		for _, name := range []string{child, nameTarget(place)} {
			conn, theirs, err := qsd.NewSocketPair()
			if err != nil {
				return err
			}
			defer theirs.Close()
			node := qsd.Object{"driver": "nbd", "node-name": name, "discard": "unmap", "server": qsd.Object{"type": "fd", "str": cmd.Inherit(theirs)}}
			if name != child {
				node["detect-zeroes"] = "unmap" // they are not sent, and a thin copy stays thin
			}
			cmd.Add("--blockdev", node)
			go func() {
				err := nbd.Accept(conn, s.size)
				if err == nil {
					err = s.members.serveEngine(conn, place, name != child)
				}
				s.end(fmt.Errorf("serve the engine: %w", err))
			}()
		}
	}
	cmd.Add("--blockdev", qsd.Object{
		"driver": "quorum", "node-name": volumeNode, "children": children, "vote-threshold": len(children), "read-pattern": "fifo",
	})
	conn, theirs, err := qsd.NewSocketPair()
	if err != nil {
		return err
	}
	cmd.AddMonitor(theirs)
	_, err = cmd.Start()
	if err := errors.Join(err, theirs.Close()); err != nil {
		return err
	}
	s.monitor, err = qsd.NewMonitor(conn)
	return err
}

func nameTarget(place int) string { return "target" + strconv.Itoa(place) }

func (s *service) handleRequest(ctx context.Context, r request) (any, error) {
	var err error
	switch {
	case r.Drop != nil:
		err = s.members.dropCopy(*r.Drop)
	case r.CatchUp != nil:
		err = s.beginCatchUp(ctx, *r.CatchUp)
	case r.Close:
		err = s.beginClose(ctx)
	case r.Device:
		return s.makeDevice(ctx)
	}
	status := s.members.readStatus()
	status.Epoch, status.Closing = s.cfg.Epoch, s.closing.Load()
	return status, err
}

func (s *service) makeDevice(ctx context.Context) (string, error) {
	s.device.Lock()
	defer s.device.Unlock()
	if s.closing.Load() {
		return "", errClosed
	}
	if device := findLoop(s.export); device != "" {
		return device, nil
	}
	if err := s.process.RunChild(ctx, LoopRole); err != nil {
		return "", err
	}
	if device := findLoop(s.export); device != "" {
		return device, nil
	}
	return "", errors.New("another program has detached the volume's loop device: try again")
}

// beginClose does not wait, because its caller may be the one who has to drop a failed copy.
func (s *service) beginClose(ctx context.Context) error {
	if s.closing.Load() {
		return nil
	}
	if !s.device.TryLock() {
		return errors.New("the volume's device is being made or released: close the writer again")
	}
	defer s.device.Unlock()
	device, err := openLoop(s.export, os.O_EXCL)
	if err != nil {
		return err
	}
	s.closing.Store(true)
	go func() {
		if err := releaseLoop(ctx, s.export, device); err != nil {
			s.end(err)
			return
		}
		s.members.close()
	}()
	return nil
}
