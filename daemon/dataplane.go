package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/osthread"
	"skein.dev/skein/guard"
	"skein.dev/skein/ingress/dataplane"
	"skein.dev/skein/link"
	"skein.dev/skein/link/stage"
)

// DataPlaneProgram is the name under which this program is the data plane of the ingress: main then
// calls [ServeDataPlane].
const DataPlaneProgram = "skein-ingress"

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
)

// runDataPlane implements ingress.Config.RunDataPlane by a process.
func (p *peer) runDataPlane(ctx context.Context, channel *os.File) error {
	cmd := exec.CommandContext(ctx, "/proc/self/exe") // the file may have been replaced by another version
	cmd.Args = []string{DataPlaneProgram, p.CgroupParent + "/ingress", p.LogLevel}
	cmd.Env = slices.DeleteFunc(os.Environ(), func(kv string) bool { // those of proxies may have passwords
		return !strings.HasPrefix(kv, "GO") && !strings.HasPrefix(kv, "SSL_CERT_") && !strings.HasPrefix(kv, "TZ=")
	})
	cmd.Dir, cmd.ExtraFiles = "/", []*os.File{channel}
	cmd.Stderr = io.MultiWriter(os.Stderr) // by a pipe: with the file it could empty the daemon's log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: unix.SIGKILL}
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
			return fmt.Errorf("start %s: %w", DataPlaneProgram, err)
		}
		return cmd.Wait()
	})
}

// ServeDataPlane is the process that a daemon starts to take the clients of Ingresses and Gateways. It
// returns when the daemon no longer needs it.
func ServeDataPlane(ctx context.Context, args []string, logTo io.Writer) error {
	if len(args) != 2 {
		return errors.New("the daemon starts this program when it needs it")
	}
	log, err := newLogger(logTo, args[1])
	if err != nil {
		return err
	}
	log = log.With("component", "ingress")
	_ = os.WriteFile("/proc/self/comm", []byte(DataPlaneProgram), 0) // for top, which would show "exe"
	// It has inherited the daemon's score, and is to be killed long before that.
	if err := errors.Join(guard.JoinLightCgroup(args[0]), os.WriteFile("/proc/self/oom_score_adj", []byte("0"), 0)); err != nil {
		log.WarnContext(ctx, "the data plane competes with the daemon for CPU and memory", "err", err)
	}
	if err := dropPrivileges(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { _ = keepHeapSmall(log, func() {})(ctx) }() // it does not fail
	return dataplane.Serve(ctx, os.NewFile(channelFile, "channel"), dataplane.Config{
		Limit: link.NewClients(maxVisitors, maxVisitors).Limit, Admit: stage.New(maxVisitors).Enter, AdmitFlow: stage.New(maxFlows).Enter, Log: log,
	})
}

// dropPrivileges leaves root and all capabilities for good. The process does so itself, and not the daemon
// before it executes it: only root may be allowed to execute the program, and this way no process of
// the same user can read its memory.
func dropPrivileges() error {
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(dataPlaneUser), syscall.Setuid(dataPlaneUser)); err != nil {
		return fmt.Errorf("become user %d: %w", dataPlaneUser, err)
	}
	// That has cleared the signal. Had the daemon died meanwhile, the channel would end the process.
	if err := errors.Join(unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0), unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0)); err != nil {
		return fmt.Errorf("confine data plane: %w", err)
	}
	return nil
}
