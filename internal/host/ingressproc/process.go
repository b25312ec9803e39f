package ingressproc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"skein.dev/skein/api/osthread"
	"skein.dev/skein/guard"
	"skein.dev/skein/ingress/dataplane"
	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/internal/host/heap"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/link"
	"skein.dev/skein/link/stage"
)

// Program is the name under which this program is the data plane of the ingress: main then
// calls [Serve].
const Program = "skein-ingress"

const (
	// dataPlaneUser is its user and its group. It is not nobody, as who many pods run: it could read
	// their files and their memory. Debian and systemd give out no such number.
	dataPlaneUser = 60990
	// channelFile is the descriptor of its channel to the daemon.
	channelFile = 3
	// maxVisitors bounds the connections from outside to a machine's ingress, and again their requests of
	// HTTP/2; maxFlows the clients of its UDP ports. One more ends the oldest of the address that has most.
	// A connection costs up to 50 KiB.
	maxVisitors, maxFlows = 8192, 2048
	// Data planes may log logRate bytes a second, and logBurst at once, as for their stacks; in lines of maxLogLine.
	logRate, logBurst, maxLogLine = 4 << 10, 1 << 20, 4 << 10
	// dataPlaneEndsWithin is how long one that is killed is waited for: it may hang in the kernel.
	dataPlaneEndsWithin = 3 * time.Second
)

// Config says how a daemon runs its data planes.
type Config struct {
	Cgroup   string // of the data planes alone
	LogLevel string
	Log      *slog.Logger
}

// Prepare kills what is left of those of earlier daemons, and returns an ingress.Config.RunDataPlane.
// One that was taken over can refuse to end with its daemon, and would keep the ports.
func Prepare(ctx context.Context, c Config) func(context.Context, *os.File) error {
	limited, cancel := context.WithTimeout(ctx, dataPlaneEndsWithin)
	defer cancel()
	if err := cgroups.Kill(limited, c.Cgroup); err != nil {
		c.Log.WarnContext(ctx, "cannot stop the data plane of a previous daemon", "err", err)
	}
	logged := rate.NewLimiter(logRate, logBurst)
	return func(ctx context.Context, channel *os.File) error {
		ended := make(chan error, 1)
		go func() { ended <- runDataPlane(ctx, c, channel, &dataPlaneLog{to: os.Stderr, limit: logged}) }()
		select {
		case err := <-ended:
			return err
		case <-ctx.Done():
		}
		select {
		case err := <-ended:
			return err
		case <-time.After(dataPlaneEndsWithin):
			return errors.New("it does not exit")
		}
	}
}

// dataPlaneLog copies whole lines behind the program's name, and drops those over a rate: a data plane is
// neither to forge the daemon's log nor to push it out. It implements io.Writer.
type dataPlaneLog struct {
	to    io.Writer
	limit *rate.Limiter // of bytes
	line  []byte        // that has begun
}

// Write never fails: os/exec would close the pipe, and the next line end the data plane by SIGPIPE.
func (l *dataPlaneLog) Write(text []byte) (int, error) {
	for part := range bytes.Lines(text) {
		part, ends := bytes.CutSuffix(part, []byte("\n"))
		l.line = append(l.line, part[:min(len(part), maxLogLine-len(l.line))]...)
		if !ends {
			continue
		}
		if l.limit.AllowN(time.Now(), len(Program)+len(l.line)) {
			_, _ = fmt.Fprintf(l.to, "%s: %s\n", Program, l.line) // the disk may be full
		}
		l.line = l.line[:0]
	}
	return len(text), nil
}

// runDataPlane runs a data plane as a process, and returns when that has ended. It is the first of a
// namespace of PIDs, so that all ends with it that it has started.
func runDataPlane(ctx context.Context, c Config, channel *os.File, logTo io.Writer) error {
	cmd := exec.CommandContext(ctx, "/proc/self/exe") // the file may have been replaced by another version
	cmd.Args = []string{Program, c.Cgroup, c.LogLevel}
	cmd.Env = slices.DeleteFunc(os.Environ(), func(kv string) bool { // those of proxies may have passwords
		return !strings.HasPrefix(kv, "GO") && !strings.HasPrefix(kv, "SSL_CERT_") && !strings.HasPrefix(kv, "TZ=")
	})
	cmd.Dir, cmd.ExtraFiles = "/", []*os.File{channel}
	cmd.Stderr = logTo // by a pipe: with the file it could empty the daemon's log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: unix.SIGKILL, Cloneflags: unix.CLONE_NEWPID}
	cmd.Cancel = func() error { // for its stacks; it may have been stopped
		return errors.Join(cmd.Process.Signal(unix.SIGQUIT), cmd.Process.Signal(unix.SIGCONT))
	}
	cmd.WaitDelay = time.Second
	// The child inherits the flag from the thread that starts it, and is killed when that thread ends.
	return osthread.Do(func() error {
		err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
		if err == nil {
			err = cmd.Start()
		}
		if err = errors.Join(err, channel.Close()); err != nil {
			return fmt.Errorf("start %s: %w", Program, err)
		}
		return cmd.Wait()
	})
}

// Serve is the process that a daemon starts to take the clients of Ingresses and Gateways. It
// returns when the daemon no longer needs it.
func Serve(ctx context.Context, args []string, logTo io.Writer) error {
	if len(args) != 2 {
		return errors.New("the daemon starts this process when it needs it")
	}
	log, err := parts.NewLogger(logTo, args[1])
	if err != nil {
		return err
	}
	log = log.With("component", "ingress")
	_ = os.WriteFile("/proc/self/comm", []byte(Program), 0) // for top, which would show "exe"
	// It has inherited the daemon's score, and is to be killed long before that.
	if err := errors.Join(guard.JoinLightCgroup(args[0]), os.WriteFile("/proc/self/oom_score_adj", []byte("0"), 0)); err != nil {
		log.WarnContext(ctx, "the data plane competes with the daemon for CPU and memory", "err", err)
	}
	if err := dropPrivileges(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { _ = heap.KeepSmall(log, func() {})(ctx) }() // it does not fail
	return dataplane.Serve(ctx, os.NewFile(channelFile, "channel"), dataplane.Config{
		Limit: link.NewClients(maxVisitors, maxVisitors).Limit, Admit: stage.New(maxVisitors).Enter, AdmitFlow: stage.New(maxFlows).Enter, Log: log,
	})
}

// dropPrivileges leaves root and all capabilities for good. The process does so itself, and not the daemon
// before it executes it: only root may be allowed to execute the program, and this way no process of
// the same user can read its memory.
func dropPrivileges() error {
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(dataPlaneUser), syscall.Setuid(dataPlaneUser)); err != nil {
		return fmt.Errorf("switch to user %d: %w", dataPlaneUser, err)
	}
	// That has cleared the signal. Had the daemon died meanwhile, the channel would end the process.
	if err := errors.Join(unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0), unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0)); err != nil {
		return fmt.Errorf("confine data plane: %w", err)
	}
	return nil
}
