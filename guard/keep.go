package guard

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"
)

// Start runs the guard's program with the configuration that [Config.Save] has written. The
// process is a session of its own and outlives the caller; its output goes to the file log.
func Start(program, config, log string) (*exec.Cmd, error) {
	out, err := openLog(log)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	// The caller's shell may have left descriptors open, such as a lock or a pipe on which it waits.
	_ = unix.CloseRange(3, math.MaxInt32, unix.CLOSE_RANGE_CLOEXEC) // Linux has it since 5.11
	cmd := exec.Command(program, config)                            //nolint:noctx // it outlives the caller
	cmd.SysProcAttr = &unix.SysProcAttr{Setsid: true}               // an interrupt at the terminal is for the caller alone
	cmd.Stdout, cmd.Stderr = out, out
	cmd.Dir = "/" // the caller's directory could not be unmounted otherwise
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start guard: %w", err)
	}
	return cmd, nil
}

// Keep calls start when at two looks in a row there was no guard of stateDir, or one that hangs:
// that is killed first. It does so until ctx ends. The daemon keeps it: nobody else guards the guard.
// If pods that must not run twice have lost their watchdog as well, it does not wait for the period.
func Keep(ctx context.Context, stateDir string, period time.Duration, start func() error) error {
	boot, err := bootID()
	if err != nil {
		return err
	}
	tick, soon := time.NewTicker(period), time.NewTicker(unwatchedLook)
	defer tick.Stop()
	defer soon.Stop()
	for missed := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-soon.C:
			if !arePodsUnwatched(ctx, stateDir, boot) {
				continue
			}
		}
		_, err := Ask(ctx, stateDir, Look)
		hangs := errors.Is(err, os.ErrDeadlineExceeded)
		if !hangs && !errors.Is(err, ErrNotRunning) || ctx.Err() != nil {
			missed = 0
			continue
		}
		if missed++; missed < 2 {
			continue // who has ended it may be about to start another
		}
		if hangs {
			if err := killGuard(ctx, stateDir); err != nil {
				return err
			}
		}
		if err := start(); err != nil {
			return err
		}
		missed = 0
	}
}

// unwatchedLook is how often the daemon looks whether fenced pods have their watchdog. After two
// looks the next one must still be in time for the end of the lease.
const unwatchedLook = 2 * time.Second

// arePodsUnwatched reports whether there are pods that must not run twice, and no watchdog.
func arePodsUnwatched(ctx context.Context, stateDir, boot string) bool {
	if !hasFencedPods(stateDir, boot) {
		return false
	}
	_, err := AskWatchdog(ctx, stateDir, WatchdogRequest{})
	return errors.Is(err, ErrNotRunning)
}

// killGuard kills the guard that listens in stateDir, and returns when it has ended.
func killGuard(ctx context.Context, stateDir string) error {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", SocketPath(stateDir))
	if err != nil {
		return nil // it has ended by itself
	}
	defer conn.Close()
	pid, err := findListener(conn)
	if err != nil {
		return err
	}
	p, err := openProcess(pid)
	if err != nil {
		return err
	}
	if err := p.sendSignal(unix.SIGKILL); err != nil {
		return fmt.Errorf("kill unresponsive guard: %w", err)
	}
	_, err = p.waitForExit(ctx)
	return err
}

// findListener returns the process that listens at the other end of a connection to a socket of
// this machine.
func findListener(conn net.Conn) (pid int, err error) {
	unixConn, ok := conn.(*net.UnixConn)
	if !ok {
		return 0, errors.New("identify listening process: not a Unix socket")
	}
	raw, err := unixConn.SyscallConn()
	if err != nil {
		return 0, fmt.Errorf("identify listening process: %w", err)
	}
	var cred *unix.Ucred
	var asked error
	if err := raw.Control(func(fd uintptr) { cred, asked = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }); err != nil {
		return 0, fmt.Errorf("identify listening process: %w", err)
	}
	if asked != nil {
		return 0, fmt.Errorf("identify listening process: %w", asked)
	}
	return int(cred.Pid), nil
}
