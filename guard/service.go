package guard

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"time"
)

// FollowArg has the guard's program call [Follow] with the next argument.
const FollowArg = "follow"

const (
	// followPeriod is between two looks of Follow, a fraction of the unit's WatchdogSec.
	followPeriod = 3 * time.Second
	// stopWithin bounds the end of a guard that was asked to stop: more than its daemon's grace.
	stopWithin = time.Minute
)

// Follow is the main process of a systemd service for the guard of stateDir, whoever has started
// that: guards replace each other, and one may be older than the service. It feeds systemd's watchdog
// while a guard answers. It returns nil when the guard has stopped in order, as which it has it stop
// when ctx ends; and an error when the guard has failed or was killed, so that the service starts another.
func Follow(ctx context.Context, stateDir string, notify func(state string)) error {
	notify("READY=1")
	tick := time.NewTicker(followPeriod)
	defer tick.Stop()
	for missed := 0; ; {
		switch _, err := Ask(ctx, stateDir, Look); {
		case err == nil:
			missed = 0
			notify("WATCHDOG=1")
		case errors.Is(err, ErrNotRunning) && ctx.Err() == nil:
			if missed++; missed == 1 {
				break // another may be about to take its place
			}
			if errors.Is(err, fs.ErrNotExist) { // one that has stopped in order leaves no socket
				return nil
			}
			return errors.New("the guard failed or was killed: check guard.log in the data directory")
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			notify("STOPPING=1")
			return stopService(context.WithoutCancel(ctx), stateDir, notify)
		}
	}
}

// stopService leaves the containers running, unless the machine is shutting down. They belong to no
// unit, so systemd would signal them only after the network and the volumes have gone.
func stopService(ctx context.Context, stateDir string, notify func(state string)) error {
	if !isSystemStopping(ctx) {
		return Stop(ctx, stateDir, StopDaemon)
	}
	notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (haltWithin + flushWithin + stopWithin).Microseconds()))
	return Halt(ctx, stateDir)
}

// Stop asks the guard of stateDir for [StopDaemon] or [StopAll], and returns when it has ended. It is no
// error if none runs.
func Stop(ctx context.Context, stateDir string, act Act) error {
	ctx, cancel := context.WithTimeout(ctx, stopWithin)
	defer cancel()
	_, err := Ask(ctx, stateDir, act)
	if err == nil {
		return Wait(ctx, stateDir)
	}
	if errors.Is(err, ErrNotRunning) {
		return nil
	}
	return err
}

// IsRunning reports whether a guard of stateDir answers. One that hangs is killed, to make room for another.
func IsRunning(ctx context.Context, stateDir string) (bool, error) {
	switch _, err := Ask(ctx, stateDir, Look); {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return false, killGuard(ctx, stateDir)
	case errors.Is(err, ErrNotRunning):
		return false, nil
	default:
		return err == nil, err
	}
}

// NotifySystemd sends a state to the service manager, as sd_notify(3) does. Without one it does nothing.
func NotifySystemd(state string) error {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return nil
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: socket})
	if err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	defer conn.Close()
	if _, err := conn.Write([]byte(state)); err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	return nil
}
