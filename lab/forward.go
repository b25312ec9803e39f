package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/duplex"
	"skein.dev/skein/api/osthread"
	"skein.dev/skein/api/sleep"
)

// firstFD is the descriptor of the forwarder's first listener.
const firstFD = 3

// dialTimeout bounds how long a peer may take to accept a forwarded connection.
const dialTimeout = 2 * time.Second

// ensureForwarder starts the lab's forwarder unless it runs. The sockets are
// opened here, so that a taken port is reported to the user.
func (l *Lab) ensureForwarder(ctx context.Context, s *state) error {
	group := "/" + l.name + "/forwarder"
	want := portsOf(s)
	have, err := os.ReadFile(filepath.Join(l.cfg.Dir, "forwards"))
	pids, perr := listProcesses(group)
	if perr != nil {
		return perr
	}
	if err == nil && string(have) == want && len(pids) > 0 {
		return nil
	}
	// Threads of the one before may have its ports until its cgroup can go.
	if err := killAll(ctx, group); err != nil {
		return err
	}
	if err := removeCgroup(ctx, group); err != nil {
		return err
	}
	cmd := exec.Command(l.cfg.Forwarder[0], l.cfg.Forwarder[1:]...) //nolint:noctx // it outlives this command
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	log, err := os.OpenFile(filepath.Join(l.cfg.Dir, "forwarder.log"), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	defer func() { _ = log.Close() }()
	cmd.Stdout, cmd.Stderr = log, log
	for _, f := range s.listForwards() {
		file, err := listenFile(ctx, f.port)
		if err != nil {
			return err
		}
		defer func() { _ = file.Close() }()
		cmd.ExtraFiles = append(cmd.ExtraFiles, file)
	}
	err = osthread.Do(func() error {
		v2, err := joinThread(group)
		if err != nil {
			return err
		}
		if v2 != nil {
			defer func() { _ = v2.Close() }()
			cmd.SysProcAttr.UseCgroupFD, cmd.SysProcAttr.CgroupFD = true, int(v2.Fd())
		}
		return cmd.Start()
	})
	if err != nil {
		return fmt.Errorf("start forwarder: %w", err)
	}
	go func() { _ = cmd.Wait() }() // so that it leaves no zombie while this process lives
	if err := os.WriteFile(filepath.Join(l.cfg.Dir, "forwards"), []byte(want), 0o600); err != nil {
		return fmt.Errorf("record forwarder: %w", err)
	}
	return nil
}

func portsOf(s *state) string {
	var out strings.Builder
	if s.Outside {
		out.WriteString("and to the world\n")
	}
	for _, f := range s.listForwards() {
		_, _ = fmt.Fprintf(&out, "%d %s %d\n", f.port, f.peer, f.target)
	}
	return out.String()
}

func listenFile(ctx context.Context, port int) (*os.File, error) {
	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, "tcp", loopbackAddress(port))
	if err != nil {
		return nil, fmt.Errorf("forward a port of the lab: %w: another program is using it: run `skein lab down`, then `skein lab up` to choose new ports", err)
	}
	defer func() { _ = ln.Close() }()
	f, err := ln.(*net.TCPListener).File()
	if err != nil {
		return nil, fmt.Errorf("forward a port of the lab: %w", err)
	}
	return f, nil
}

// Forward passes connections from the loopback ports of the lab in dir on to the peers,
// until ctx ends. Call it in the process that a lab has started as its Forwarder.
func Forward(ctx context.Context, dir string) error {
	s, err := readState(dir)
	if err != nil {
		return err
	}
	var open []listener
	defer func() { closeAll(open) }()
	for i, f := range s.listForwards() {
		file := os.NewFile(uintptr(firstFD+i), "listener "+strconv.Itoa(f.port))
		ln, err := net.FileListener(file)
		if err != nil {
			return fmt.Errorf("forward port %d: %w: the lab itself starts this command", f.port, err)
		}
		open = append(open, listener{ln, f})
		if err := file.Close(); err != nil {
			return fmt.Errorf("forward port %d: %w", f.port, err)
		}
	}
	if s.Outside {
		ln, err := listenOutside(ctx, dir, s.Network)
		if err != nil {
			return err
		}
		go serveOutside(ctx, ln)
	}
	serveForwards(ctx, dir, open)
	return nil
}

// listener is a socket on a loopback port with the peer's port that it forwards to.
type listener struct {
	net.Listener

	to forward
}

func closeAll(open []listener) {
	for _, ln := range open {
		_ = ln.Close()
	}
}

// serveForwards forwards the connections that the listeners accept, until ctx ends. It
// closes them.
func serveForwards(ctx context.Context, dir string, open []listener) {
	var work sync.WaitGroup
	for _, ln := range open {
		work.Go(func() { forwardConns(ctx, dir, ln, ln.to, &work) })
	}
	<-ctx.Done()
	closeAll(open)
	work.Wait()
}

func forwardConns(ctx context.Context, dir string, ln net.Listener, f forward, work *sync.WaitGroup) {
	for {
		c, err := ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			if sleep.For(ctx, pollPause) != nil {
				return
			}
			continue
		}
		work.Go(func() {
			defer func() { _ = c.Close() }()
			to, err := dialPeer(ctx, dir, f)
			if err != nil {
				return // the client sees its connection closed, as by a dead peer
			}
			defer func() { _ = to.Close() }()
			stop := context.AfterFunc(ctx, func() { _ = c.Close(); _ = to.Close() })
			defer stop()
			duplex.Copy(c, to)
		})
	}
}

// dialPeer connects to the peer of f, or to the first that accepts if f names none. While
// the lab is partitioned a peer that is ready comes first: it is on the side with the
// quorum.
func dialPeer(ctx context.Context, dir string, f forward) (net.Conn, error) {
	s, err := readState(dir)
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, p Peer) (net.Conn, error) {
		return dialWithin(ctx, namespacePath(dir, p.Name), net.JoinHostPort(p.Address.String(), strconv.Itoa(f.target)))
	}
	candidates := s.listFull()
	if f.peer != "" {
		candidates = slices.DeleteFunc(slices.Clone(s.Peers), func(p Peer) bool { return p.Name != f.peer })
	} else if s.isCut() {
		candidates = orderBySide(candidates)
		if i := findReady(ctx, candidates, dial); i > 0 {
			candidates = slices.Concat(candidates[i:], candidates[:i])
		}
	}
	var errs []error
	for _, p := range candidates {
		c, err := dial(ctx, p)
		if err == nil {
			return c, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// dialWithin connects from inside the peer's namespace, where its own address works even
// while it is cut off. A socket stays in the namespace of the thread that made it.
func dialWithin(ctx context.Context, ns, addr string) (c net.Conn, err error) {
	err = osthread.Do(func() error {
		if err := enterNamespace(ns, unix.CLONE_NEWNET); err != nil {
			return err
		}
		d := net.Dialer{Timeout: dialTimeout}
		var err error
		c, err = d.DialContext(ctx, "tcp", addr)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	return c, nil
}
