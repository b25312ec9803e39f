package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
)

// startupWatch is the wait for an early failure of a peer that cannot become ready yet,
// because most others are off.
const startupWatch = 3 * time.Second

// startingPeer is a start command that runs.
type startingPeer struct {
	peer  Peer
	ended chan error
	log   string
}

// Start starts a peer that was stopped or killed; after a kill it finds the
// machine as after a power cut. It returns when the peer is ready; but while
// less than a majority of the lab's peers runs none can become ready, so then
// it returns when the peer has not given up for some seconds.
func (l *Lab) Start(ctx context.Context, name string) error {
	return l.withPeer(ctx, name, func(s *state, p *Peer) error {
		if err := ensureFabric(l.cfg.Dir, s); err != nil {
			return fmt.Errorf("make the lab's network: %w", err)
		}
		if err := l.ensureForwarder(ctx, s); err != nil {
			return err
		}
		start, err := l.startPeer(ctx, *p)
		if err == nil {
			err = start.waitReady(ctx, l.hasMajorityWith(ctx, s, *p))
		}
		if err != nil && l.cfg.HasLeft(p.Dir) {
			return hint.Add(fmt.Errorf("peer %s: it is no longer a member of the cluster", name),
				fmt.Sprintf("`skein lab up` rejoins it; `skein lab leave %s` removes it from the lab", name))
		}
		return err
	})
}

// startMade starts all peers of the mesh that do not run, at once: after a
// power cut one alone waits for the others. Those that turn out to be no members
// any more are to be made anew.
func (l *Lab) startMade(ctx context.Context, s *state) error {
	starting := make([]*startingPeer, len(s.Peers))
	for i := range s.Peers {
		p := &s.Peers[i]
		if !p.Made || l.acceptsConns(ctx, *p) {
			continue
		}
		if p.Made = !l.cfg.HasLeft(p.Dir); !p.Made {
			continue
		}
		var err error
		if starting[i], err = l.startPeer(ctx, *p); err != nil {
			return err
		}
	}
	for i, start := range starting {
		if start == nil {
			continue
		}
		p := &s.Peers[i]
		if err := start.waitReady(ctx, true); err != nil {
			if p.Made = !l.cfg.HasLeft(p.Dir); !p.Made {
				continue
			}
			return err
		}
		l.say("peer %s is up", p.Name)
	}
	return nil
}

// startPeer runs a peer's start command. It writes to a file, because it may outlive the
// lab's own command.
func (l *Lab) startPeer(ctx context.Context, p Peer) (*startingPeer, error) {
	if !p.Made {
		return nil, fmt.Errorf("peer %s: it never joined the cluster: run `skein lab up` to join it", p.Name)
	}
	pids, err := listProcesses(p.Cgroup)
	if err != nil {
		return nil, err
	}
	if len(pids) == 0 { // as a reboot does
		if err := os.RemoveAll(p.StateDir()); err != nil {
			return nil, fmt.Errorf("clear state of %s: %w", p.Name, err)
		}
	}
	path := filepath.Join(p.Dir, "start.log")
	log, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	defer func() { _ = log.Close() }()
	cmd, err := startProcess(context.WithoutCancel(ctx), l.cfg.Dir, p, l.cfg.Commands.Start(p), stdio{out: log, err: log})
	if err != nil {
		return nil, err
	}
	s := &startingPeer{peer: p, ended: make(chan error, 1), log: path}
	go func() { s.ended <- cmd.Wait() }()
	return s, nil
}

// waitReady returns when the start command has ended, or if ready is false after
// startupWatch.
func (s *startingPeer) waitReady(ctx context.Context, ready bool) error {
	var patience <-chan time.Time
	if !ready {
		t := time.NewTimer(startupWatch)
		defer t.Stop()
		patience = t.C
	}
	select {
	case err := <-s.ended:
		if err == nil {
			return nil
		}
		words, readErr := os.ReadFile(s.log)
		if readErr != nil {
			words = nil
		}
		return fmt.Errorf("start peer %s: %w", s.peer.Name, readReason(err, string(words)))
	case <-patience:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("start peer %s: %w", s.peer.Name, ctx.Err())
	}
}

// hasMajorityWith reports whether a majority of the mesh's peers runs once p runs.
func (l *Lab) hasMajorityWith(ctx context.Context, s *state, p Peer) bool {
	all, running := 0, 0
	for _, q := range s.listFull() {
		if !q.Made {
			continue
		}
		all++
		if q.Name == p.Name || q.Cut == p.Cut && l.acceptsConns(ctx, q) {
			running++
		}
	}
	return running > all/2
}

// acceptsConns reports whether the peer's API takes connections.
func (l *Lab) acceptsConns(ctx context.Context, p Peer) bool {
	c, err := dialWithin(ctx, namespacePath(l.cfg.Dir, p.Name), net.JoinHostPort(p.Address.String(), strconv.Itoa(apiPort)))
	if err != nil {
		return false
	}
	_ = c.Close() // nothing was said
	return true
}

// Stop has a peer stop itself in order; what it leaves running by design, such
// as containers, goes on.
func (l *Lab) Stop(ctx context.Context, name string) error {
	return l.withPeer(ctx, name, func(_ *state, p *Peer) error {
		pids, err := listProcesses(p.Cgroup)
		if err != nil {
			return err
		}
		if len(pids) == 0 {
			return fmt.Errorf("peer %s: %w", name, ErrStopped)
		}
		_, err = l.runToEnd(ctx, *p, l.cfg.Commands.Stop(*p))
		return err
	})
}

// Kill ends processes of a peer with SIGKILL: those in the cgroup part below
// the peer's, such as "daemon", or all of them, containers included, if part
// is empty, as when the power fails.
func (l *Lab) Kill(ctx context.Context, name, part string) error {
	return l.withProcesses(ctx, name, part, func(p *Peer, pids []int) error {
		if part == "" {
			return killAll(ctx, p.Cgroup)
		}
		return signalAll(pids, unix.SIGKILL)
	})
}

// Pause stops all processes of a peer where they are, containers included, as when the
// machine is suspended; with part set only those in that cgroup below the peer's. Resume
// lets them go on.
func (l *Lab) Pause(ctx context.Context, name, part string) error {
	return l.withProcesses(ctx, name, part, func(_ *Peer, pids []int) error { return signalAll(pids, unix.SIGSTOP) })
}

// Resume lets all processes of a peer go on that [Lab.Pause] has stopped.
func (l *Lab) Resume(ctx context.Context, name string) error {
	return l.withProcesses(ctx, name, "", func(_ *Peer, pids []int) error { return signalAll(pids, unix.SIGCONT) })
}

// withProcesses calls f with the processes of a peer in the cgroup part below the peer's,
// or with all of them if part is empty. It fails if there are none.
func (l *Lab) withProcesses(ctx context.Context, name, part string, f func(p *Peer, pids []int) error) error {
	return l.withPeer(ctx, name, func(_ *state, p *Peer) error {
		if part != "" && !filepath.IsLocal(part) {
			return fmt.Errorf("processes %s of %s: not a cgroup below the peer's", part, name)
		}
		pids, err := listProcesses(filepath.Join(p.Cgroup, part))
		if err != nil {
			return err
		}
		if len(pids) == 0 {
			return fmt.Errorf("peer %s: %w", name, ErrStopped)
		}
		return f(p, pids)
	})
}

// Mute has all that the named peers send be lost; they still hear the others. [Lab.Heal]
// ends it.
func (l *Lab) Mute(ctx context.Context, names ...string) error {
	return l.changeCuts(ctx, func(s *state) error {
		for _, name := range names {
			p, err := s.findPeer(name)
			if err != nil {
				return err
			}
			p.Mute = true
		}
		return nil
	})
}

// Cut separates the named peers from the rest; among themselves they stay
// connected. Peers that were cut off before stay so.
func (l *Lab) Cut(ctx context.Context, names ...string) error {
	return l.changeCuts(ctx, func(s *state) error {
		if len(names) == 0 {
			return errors.New("cut: no peer specified")
		}
		group := 0
		for _, p := range s.Peers {
			group = max(group, p.Cut)
		}
		for _, name := range names {
			p, err := s.findPeer(name)
			if err != nil {
				return err
			}
			p.Cut = group + 1
		}
		if !slices.ContainsFunc(s.Peers, func(p Peer) bool { return p.Cut != group+1 }) {
			return errors.New("cut: cannot cut off all peers: at least one must remain on the other side")
		}
		return nil
	})
}

// Move gives the named peers other addresses, all at once, as when a network
// hands out new leases. Their processes go on and have to notice.
func (l *Lab) Move(ctx context.Context, names ...string) error {
	return l.withState(ctx, func(s *state) error {
		for _, name := range names {
			p, err := s.findPeer(name)
			if err != nil {
				return err
			}
			old := p.Address
			if p.Address, err = s.freeAddress(); err != nil {
				return err
			}
			if err := replaceAddress(l.cfg.Dir, *p, old); err != nil {
				return fmt.Errorf("move peer %s: %w", name, err)
			}
		}
		return l.writeState(s)
	})
}

// Heal connects all peers again.
func (l *Lab) Heal(ctx context.Context) error {
	return l.changeCuts(ctx, func(s *state) error {
		for i := range s.Peers {
			s.Peers[i].Cut, s.Peers[i].Mute = 0, false
		}
		return nil
	})
}

func (l *Lab) changeCuts(ctx context.Context, change func(*state) error) error {
	return l.withState(ctx, func(s *state) error {
		if err := change(s); err != nil {
			return err
		}
		if err := connectPartitions(l.cfg.Dir, s.Peers); err != nil {
			return err
		}
		return l.writeState(s)
	})
}
