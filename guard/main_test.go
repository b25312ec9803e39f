package guard_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/guard"
)

// TestMain lets the test's binary be a guard and what a guard guards: all
// tests are of real processes.
func TestMain(m *testing.M) {
	switch {
	case len(os.Args) == 2 && os.Args[1] == guard.StageArg:
		fmt.Fprintln(os.Stderr, guard.Stage())
		os.Exit(1)
	case filepath.Base(os.Args[0]) == "guard-under-test":
		os.Exit(guardMain(os.Args[1:]))
	case os.Args[0] == "guarded":
		unix.Exit(guarded(os.Getenv("BEHAVE"))) // at once: the race detector's exit takes a second
	}
	os.Exit(m.Run())
}

func guardMain(args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM)
	defer stop()
	cfg, err := guard.Load(args[len(args)-1])
	cfg.Log = guard.NewLog(os.Stderr)
	if err == nil && args[0] == guard.WatchdogArg {
		err = guard.RunWatchdog(ctx, cfg)
	} else if err == nil {
		var g *guard.Supervisor
		if g, err = guard.New(cfg); err == nil {
			err = g.Run(ctx)
		}
		if err == nil && g.Successor() != "" {
			err = guard.Become(g.Successor(), args[0])
		}
	}
	var refused *guard.ConfigError
	switch {
	case errors.As(err, &refused):
		fmt.Fprintln(os.Stderr, refused.Message)
		return guard.ExitConfig
	case err != nil:
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// answerByName answers on the shared sockets with its own name until it is
// told to end, and then has left nothing unanswered that it has read. One that
// is slow to begin has the standby relieved when it does.
func answerByName(term <-chan os.Signal) int {
	files, err := guard.InheritedSockets()
	if err != nil || len(files) != 1 {
		fmt.Println("got sockets", files, err)
		return 4
	}
	conn, err := net.FilePacketConn(files[0])
	if err != nil {
		return 4
	}
	if state := os.Getenv("STATE"); state != "" {
		select {
		case <-term:
			return 0
		case <-time.After(500 * time.Millisecond):
		}
		if _, err := guard.Ask(context.Background(), state, guard.StandBack); err != nil {
			return 4
		}
	}
	go func() {
		<-term
		_ = conn.SetReadDeadline(time.Unix(1, 0))
	}()
	for buf := make([]byte, 100); ; {
		_, from, err := conn.ReadFrom(buf)
		if err != nil {
			return 0
		}
		if _, err := conn.WriteTo([]byte(os.Getenv("NAME")), from); err != nil {
			return 4
		}
	}
}

// guarded is a daemon or containerd. It says that it lives in its log.
func guarded(behave string) int {
	term := make(chan os.Signal, 1)
	signal.Notify(term, unix.SIGTERM)
	fmt.Println("up", os.Getpid())
	switch behave {
	case "beat":
		go guard.ServePulse(context.Background(), os.Getenv("STATE"), func() {}) //nolint:errcheck // the test sees it
	case "by-program": // as the file's name says
		self, err := os.Executable()
		if err != nil {
			return 4
		}
		switch filepath.Base(self) {
		case "ends":
			return 0
		case "refuses":
			fmt.Println("skein: it refuses")
			return guard.ExitConfig
		case "hangs":
		default:
			go guard.ServePulse(context.Background(), os.Getenv("STATE"), func() {}) //nolint:errcheck // the test sees it
		}
	case "answer":
		return answerByName(term)
	case "crash":
		return 3
	case "refuse":
		fmt.Println("skein: up: port 6443: in use")
		return guard.ExitConfig
	case "refuse-later": // crashes, then refuses, then runs
		before, _ := os.ReadFile(os.Getenv("MARKS"))
		if err := os.WriteFile(os.Getenv("MARKS"), append(before, 'x'), 0o600); err != nil {
			return 4
		}
		if len(before) < 2 {
			return []int{3, guard.ExitConfig}[len(before)]
		}
	case "leave":
		<-time.After(100 * time.Millisecond)
		return 0
	case "deaf":
		for {
			<-term
		}
	}
	<-term
	return 0
}
