package guard

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// haltWithin bounds the wait for the daemon to stop the pods. The kubelet's own limits are shorter.
	haltWithin = 3 * time.Minute
	// flushWithin bounds the wait for the file systems: the server of one may be gone.
	flushWithin = 30 * time.Second
)

func haltPath(stateDir string) string { return filepath.Join(stateDir, "halt.sock") }

// ServeHalt is the daemon's side of [Halt]. It calls stopPods for each request, until ctx ends.
func ServeHalt(ctx context.Context, stateDir string, stopPods func(context.Context)) error {
	l, err := listenUnix(ctx, haltPath(stateDir))
	if err != nil {
		return err
	}
	return serveConnections(ctx, l, func(_ context.Context, conn net.Conn) {
		var req request
		if readReply(ctx, conn, maxReply, &req) != nil || req.Act != haltPods {
			return
		}
		stopPods(ctx) // takes longer than other requests may
		_ = conn.SetDeadline(time.Now().Add(replyTimeout))
		_, _ = conn.Write([]byte{'\n'}) // the client may have hung up
	})
}

// Halt prepares the peer of stateDir for the machine's shutdown. The daemon stops the pods with
// their grace periods, their data are flushed while the network is still there, and then the guard
// stops with all its processes. It stops even if the pods could not be stopped.
func Halt(ctx context.Context, stateDir string) error {
	podsErr := HaltPods(ctx, stateDir)
	if errors.Is(podsErr, fs.ErrNotExist) { // the peer runs no pods, or its daemon is of an older version
		return Stop(ctx, stateDir, StopDaemon)
	}
	flushed := make(chan struct{})
	go func() { unix.Sync(); close(flushed) }() // it cannot be interrupted, and the process is about to exit
	select {
	case <-flushed:
	case <-time.After(flushWithin):
	}
	if podsErr == nil {
		return Stop(ctx, stateDir, StopAll)
	}
	// containerd stays, to record how the containers exit.
	if err := Stop(ctx, stateDir, StopDaemon); err != nil {
		return err
	}
	return fmt.Errorf("the daemon did not stop the pods, so they get no preStop hook or grace period: %w", podsErr)
}

// HaltPods has the daemon stop the pods with their grace periods, and waits for that. This daemon
// starts none again.
func HaltPods(ctx context.Context, stateDir string) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", haltPath(stateDir))
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := conn.SetDeadline(time.Now().Add(haltWithin)); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(conn, "{\"act\":%q}\n", haltPods); err != nil {
		return err
	}
	_, err = io.ReadFull(conn, make([]byte, 1))
	return err
}

// isSystemStopping reports whether systemd is shutting the machine down, and not just stopping
// or restarting the unit.
func isSystemStopping(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // it fails for every state but "running"
	return strings.TrimSpace(string(state)) == "stopping"
}
