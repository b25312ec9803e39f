package guard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// Act is a wish on the control socket.
type Act string

// The wishes that a guard grants.
const (
	// Look changes nothing.
	Look Act = "look"
	// RestartDaemon ends the daemon and starts it again.
	RestartDaemon Act = "restart-daemon"
	// ReplaceEngine ends a containerd that hangs and starts it again; containers live on.
	ReplaceEngine Act = "replace-engine"
	// RestartEngine ends containerd in order and starts it again; containers live on.
	RestartEngine Act = "restart-engine"
	// StopDaemon ends the daemon and the guard; containerd lives on.
	StopDaemon Act = "stop-daemon"
	// StopAll ends containerd too. Containers live on all the same: ending
	// them is the daemon's, before this.
	StopAll Act = "stop-all"
	// StandIn starts the standby, StandBack ends it: the daemon does its work.
	StandIn   Act = "stand-in"
	StandBack Act = "stand-back"
	// StartWatchdog starts the watchdog, which ends by itself.
	StartWatchdog Act = "start-watchdog"

	tryProgram   Act = "try-program"
	keepProgram  Act = "keep-program"
	replaceGuard Act = "replace-guard"
	// haltPods is for the daemon: see [ServeHalt].
	haltPods Act = "halt-pods"
)

type request struct {
	Act Act `json:"act"`
	// Trial is what tryProgram begins, Successor the program that replaceGuard names.
	Trial     Trial  `json:"trial,omitzero"`
	Successor string `json:"successor,omitempty"`
}

type reply struct {
	Report
	Error string `json:"error,omitempty"`
}

// SocketPath returns the control socket of the guard with that state directory.
func SocketPath(stateDir string) string { return filepath.Join(stateDir, "guard.sock") }

// ErrNotRunning says that no guard listens in the state directory.
var ErrNotRunning = errors.New("no guard is running")

// Ask sends a wish to the guard of stateDir and returns its report, taken
// when the wish was accepted. It does not wait until the wish has come true:
// for that see [Wait].
func Ask(ctx context.Context, stateDir string, act Act) (Report, error) {
	return sendRequest(ctx, stateDir, request{Act: act})
}

// TryProgram has the guard of stateDir begin a trial: daemon and containerd are restarted from
// its program. The containers go on.
func TryProgram(ctx context.Context, stateDir string, t Trial) error {
	_, err := sendRequest(ctx, stateDir, request{Act: tryProgram, Trial: t})
	return err
}

// KeepProgram says, from the daemon on trial, that its program works.
func KeepProgram(ctx context.Context, stateDir string) error {
	_, err := sendRequest(ctx, stateDir, request{Act: keepProgram})
	return err
}

// ReplaceGuard has the guard of stateDir become another program of the guard, which reads the
// configuration anew. What it guards goes on.
func ReplaceGuard(ctx context.Context, stateDir, program string) error {
	_, err := sendRequest(ctx, stateDir, request{Act: replaceGuard, Successor: program})
	return err
}

func sendRequest(ctx context.Context, stateDir string, req request) (Report, error) {
	var r reply
	if err := askUnix(ctx, SocketPath(stateDir), req, &r); err != nil {
		return Report{}, fmt.Errorf("ask guard in %s: %w", stateDir, err)
	}
	if r.Error != "" {
		return Report{}, errors.New(r.Error)
	}
	return r.Report, nil
}

// Wait blocks until no guard runs on stateDir.
func Wait(ctx context.Context, stateDir string) error {
	for {
		f, err := lockStateDir(stateDir)
		if err == nil {
			return f.Close()
		}
		if !errors.Is(err, ErrRunning) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for the guard in %s to exit: %w", stateDir, ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// listenUnix replaces a socket that an earlier process left; that it has ended
// is the caller's to know.
func listenUnix(ctx context.Context, path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("remove old socket: %w", err)
	}
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "unix", path)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(fmt.Errorf("protect socket: %w", err), l.Close())
	}
	return l, nil
}

func (s *Supervisor) serveControl(ctx context.Context, l net.Listener) error {
	return serveConnections(ctx, l, func(ctx context.Context, conn net.Conn) {
		var req request
		if readReply(ctx, conn, maxReply, &req) != nil {
			return
		}
		r := reply{Report: s.buildReport()}
		if err := s.handleRequest(req); err != nil {
			r.Error = err.Error()
		}
		_ = json.NewEncoder(conn).Encode(r) // the client may have hung up
	})
}

func (s *Supervisor) handleRequest(req request) error {
	switch req.Act {
	case Look:
		return nil
	case RestartDaemon:
		return s.daemon.requestRestart(errRestart)
	case ReplaceEngine:
		return s.restartEngine(errHangs)
	case RestartEngine:
		return s.restartEngine(errRestart)
	case StandIn:
		s.standby.setWanted(true)
		return nil
	case StandBack:
		s.standby.setWanted(false)
		return nil
	case StartWatchdog:
		if s.watchdog.unit == nil {
			return errors.New("guard: no pods are fenced on this machine")
		}
		s.watchdog.setWanted(true)
		return nil
	case tryProgram:
		return s.beginTrial(req.Trial)
	case keepProgram:
		return s.keepProgram()
	case replaceGuard:
		if err := unix.Access(req.Successor, unix.X_OK); err != nil {
			return fmt.Errorf("replace guard with %s: %w", req.Successor, err)
		}
		s.successor.Store(&req.Successor)
		s.requestStop()
		return nil
	case StopAll:
		s.stopEngine.Store(true)
		fallthrough
	case StopDaemon:
		s.requestStop()
		return nil
	default:
		return fmt.Errorf("guard: unknown action %q", req.Act)
	}
}

func (s *Supervisor) restartEngine(why error) error {
	if s.engine == nil {
		return errors.New("guard: the container engine is external")
	}
	return s.engine.requestRestart(why)
}
