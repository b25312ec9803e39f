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

	"skein.dev/skein/api/hint"
)

// Mesh describes the mesh that Up makes.
type Mesh struct {
	// Peers is how many peers the lab has, 3 if 0. A lab that exists keeps
	// its peers and can grow.
	Peers int
	// Workers is how many workers it has beside them; those that are there stay.
	Workers int
	// Internet lets the peers pull images from wherever this machine can; else
	// nothing of theirs gets out.
	Internet bool
	// Network is that of a new lab; one that exists keeps its own.
	Network Network
	// Settings are flags of `skein up` for the machines that are added, by their names.
	Settings map[string]string
}

const maxPeers = 100

// Up makes the lab, or completes and starts the one that is there, and
// returns when all its peers are ready. What was made before a failure stays:
// Up goes on from there, Down clears it away.
func (l *Lab) Up(ctx context.Context, m Mesh) error {
	if m.Peers < 0 || m.Peers > maxPeers {
		return fmt.Errorf("lab of %d peers: it can have 1 to %d", m.Peers, maxPeers)
	}
	if m.Workers < 0 || m.Workers > maxPeers {
		return fmt.Errorf("lab with %d workers: it can have up to %d", m.Workers, maxPeers)
	}
	if f := m.Network.IPFamily; !slices.Contains([]IPFamily{"", IPv4, IPv6, DualStack}, f) {
		return fmt.Errorf("ip-family %q: want %s, %s or %s", f, IPv4, IPv6, DualStack)
	}
	if n := m.Network.Number; n < 0 || n > 9 {
		return fmt.Errorf("number %d: want 0 to 9", n)
	}
	return l.withLock(ctx, func() error {
		s, err := readState(l.cfg.Dir)
		if errors.Is(err, ErrNoLab) {
			s, err = &state{}, nil
		}
		if err != nil {
			return err
		}
		if err := s.chooseNetwork(m.Network); err != nil {
			return err
		}
		if m.Internet {
			if err := allowOutside(s); err != nil {
				return err
			}
		}
		ports := &portChooser{}
		defer ports.releaseClaims()
		if err := l.planPeers(ctx, s, m, ports); err != nil {
			return err
		}
		if err := ensureFabric(l.cfg.Dir, s); err != nil {
			return fmt.Errorf("make the lab's network: %w", err)
		}
		if err := l.ensureForwarder(ctx, s); err != nil {
			return err
		}
		if err := l.startMade(ctx, s); err != nil {
			return err
		}
		for i := range s.Peers {
			if !s.Peers[i].Made {
				if err := l.makePeer(ctx, s, &s.Peers[i]); err != nil {
					return err
				}
			}
		}
		return weighCgroup(l.name)
	})
}

// planPeers adds the peers that are missing to s and chooses their ports.
func (l *Lab) planPeers(ctx context.Context, s *state, m Mesh, ports *portChooser) error {
	full := len(s.listFull())
	workers := len(s.Peers) - full
	if m.Peers == 0 {
		m.Peers = max(3, full)
	}
	if m.Peers < full {
		return hint.Add(fmt.Errorf("lab of %d peers: it has %d already", m.Peers, full), "`skein lab leave PEER` takes one out")
	}
	var err error
	if s.Any == 0 {
		if s.Any, err = ports.choosePort(ctx, 16443); err != nil {
			return err
		}
	}
	choosePort := func(number int) func(int) (int, error) {
		return func(base int) (int, error) { return ports.choosePort(ctx, base+number) }
	}
	for i := 0; full < m.Peers; i++ {
		added, err := l.planPeer(s, Peer{Name: "p" + strconv.Itoa(i+1), Address: s.peerAddress(i), Settings: m.Settings}, choosePort(i+1))
		if err != nil {
			return err
		}
		full += added
	}
	for i := 0; workers < m.Workers; i++ {
		at, err := s.freeAddress()
		if err != nil {
			return err
		}
		added, err := l.planPeer(s, Peer{Name: "w" + strconv.Itoa(i+1), Address: at, Worker: true, Settings: m.Settings}, choosePort(maxPeers+i+1))
		if err != nil {
			return err
		}
		workers += added
	}
	return l.writeState(s)
}

// planPeer adds p to s unless there is one of that name, and returns how many it has added.
// choosePort returns p's port in the range that begins at base.
func (l *Lab) planPeer(s *state, p Peer, choosePort func(base int) (int, error)) (int, error) {
	if _, err := s.findPeer(p.Name); err == nil {
		return 0, nil
	}
	p.Dir, p.Cgroup, p.Outside, p.Network = filepath.Join(l.cfg.Dir, p.Name), l.peerCgroup(p.Name), s.Outside, s.Network
	var err error
	if p.API, err = choosePort(16443); err != nil {
		return 0, err
	}
	if p.Node, err = choosePort(20250); err != nil {
		return 0, err
	}
	s.Peers = append(s.Peers, p)
	return 1, nil
}

// makePeer starts p as the first peer of a new mesh, or joins it to the mesh there is.
func (l *Lab) makePeer(ctx context.Context, s *state, p *Peer) error {
	// What a failed attempt left behind would be in the way.
	if err := killAll(ctx, p.Cgroup); err != nil {
		return err
	}
	for _, dir := range []string{p.Dir, p.StateDir(), p.PluginDir()} {
		if err := os.RemoveAll(dir); err != nil {
			return fmt.Errorf("clear directory: %w", err)
		}
	}
	if err := os.MkdirAll(p.Dir, 0o700); err != nil {
		return fmt.Errorf("make directory: %w", err)
	}
	begin := time.Now()
	var argv []string
	if at := findMade(s); at == nil {
		argv = l.cfg.Commands.First(*p)
	} else {
		token, err := l.runToEnd(ctx, *at, l.cfg.Commands.Token(*at, p.Worker))
		if err != nil {
			return err
		}
		// Not on the command line, where every process of the machine sees it.
		file := filepath.Join(l.cfg.Dir, p.Name+".token")
		if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
			return fmt.Errorf("write token: %w", err)
		}
		defer func() { _ = os.Remove(file) }()
		argv = l.cfg.Commands.Join(*p, *at, file)
	}
	if _, err := l.runToEnd(ctx, *p, argv); err != nil {
		return err
	}
	l.say("peer %s is up after %.1f s", p.Name, time.Since(begin).Seconds())
	p.Made = true
	return l.writeState(s)
}

// findMade returns a full peer that is part of the mesh and not cut off; nil if there is none.
func findMade(s *state) *Peer {
	for i := range s.Peers {
		if s.Peers[i].Made && !s.Peers[i].Worker && s.Peers[i].Cut == 0 {
			return &s.Peers[i]
		}
	}
	return nil
}

func loopbackAddress(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
