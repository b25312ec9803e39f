package guard_test

import (
	"context"
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"skein.dev/skein/guard"
)

// startFollower has Follow stand for a socket that answers as a guard does, and ends with a wish to stop. It
// returns once the watchdog has been fed.
func startFollower(ctx context.Context, t *testing.T) (*net.UnixListener, <-chan error) {
	t.Helper()
	dir := t.TempDir()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: guard.SocketPath(dir)})
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			var wish struct{ Act guard.Act }
			if json.NewDecoder(conn).Decode(&wish) == nil && (wish.Act == guard.StopDaemon || wish.Act == guard.StopAll) {
				_ = l.Close()
			}
			_, _ = conn.Write([]byte("{}\n"))
			_ = conn.Close()
		}
	}()
	ended, told := make(chan error, 1), make(chan string, 100)
	go func() { ended <- guard.Follow(ctx, dir, func(state string) { told <- state }) }()
	if first, second := <-told, <-told; first != "READY=1" || second != "WATCHDOG=1" {
		t.Fatalf("systemd was told %s, %s", first, second)
	}
	return l, ended
}

func TestTheServiceFailsOnlyIfItsGuardWasKilled(t *testing.T) {
	t.Parallel()
	stopped, stoppedEnds := startFollower(t.Context(), t)
	killed, killedEnds := startFollower(t.Context(), t)
	killed.SetUnlinkOnClose(false)
	_, _ = stopped.Close(), killed.Close()
	if inOrder, afterKill := <-stoppedEnds, <-killedEnds; inOrder != nil || afterKill == nil {
		t.Errorf("after a stop: %v; after a kill: %v", inOrder, afterKill)
	}
}

func TestAServiceThatIsStoppedStopsItsGuard(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	l, ended := startFollower(ctx, t)
	stop()
	if err := <-ended; err != nil || l.Close() == nil {
		t.Errorf("got %v, or the guard goes on", err)
	}
}

func TestOnlyAShutdownStopsPods(t *testing.T) {
	for state, want := range map[string]bool{"running": false, "degraded": false, "stopping": true} {
		t.Run(state, func(t *testing.T) {
			bin := t.TempDir()
			must(t, os.WriteFile(filepath.Join(bin, "systemctl"), []byte("#!/bin/sh\necho "+state+"\nexit 1\n"), 0o700))
			t.Setenv("PATH", bin)
			ctx, stop := context.WithCancel(t.Context())
			l, ended := startFollower(ctx, t)
			dir := filepath.Dir(l.Addr().String())
			var stopped atomic.Bool
			go func() { _ = guard.ServeHalt(t.Context(), dir, func(context.Context) { stopped.Store(true) }) }()
			for _, err := os.Stat(dir + "/halt.sock"); err != nil; _, err = os.Stat(dir + "/halt.sock") {
				<-time.After(10 * time.Millisecond)
			}
			stop()
			if err := <-ended; err != nil || stopped.Load() != want {
				t.Errorf("got %v; pods stopped: %t, want %t", err, stopped.Load(), want)
			}
		})
	}
}
