package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/internal/lib/statefile"
)

// Peer is one peer of a lab.
type Peer struct {
	Network // the lab's

	Name    string     `json:"name"`
	Address netip.Addr `json:"address"`
	// Dir is its directory, with the data.
	Dir string `json:"dir"`
	// Cgroup is where all its processes are.
	Cgroup string `json:"cgroup"`
	// API and Node are the loopback ports on the machine that lead to its
	// ports 6443 and 10250.
	API  int `json:"api"`
	Node int `json:"node"`
	// Made says that it has joined the mesh, or made it.
	Made bool `json:"made"`
	// Worker says that it has no replica and no keys of the mesh.
	Worker bool `json:"worker,omitempty"`
	// Cut numbers the partition it is in; 0 is the rest.
	Cut int `json:"cut"`
	// Mute says that all it sends is lost; it still hears the others.
	Mute bool `json:"mute,omitempty"`
	// Outside says that it was started with the lab's proxy to the world.
	Outside bool `json:"outside,omitempty"`
	// Settings are in its configuration file, beside the lab's own.
	Settings map[string]string `json:"settings,omitempty"`
}

// StateDir returns the peer's directory for files that a reboot clears. It is beside the
// data directory, which only root may search, because root of a pod's user namespace
// must reach it.
func (p Peer) StateDir() string { return p.Dir + ".run" }

// PluginDir returns the directory that the peer has as /opt/cni/bin.
func (p Peer) PluginDir() string { return p.Dir + ".plugins" }

// ConfigFile returns the path of the peer's configuration file. It is beside the data
// directory, which goes with the peer.
func (p Peer) ConfigFile() string { return p.Dir + ".yaml" }

// Kubeconfig returns the path of the kubeconfig that the peer writes.
func (p Peer) Kubeconfig() string { return filepath.Join(p.Dir, "kubeconfig.yaml") }

// state is kept in lab.json between commands.
type state struct {
	Network

	// Any is the loopback port that leads to the API of any peer that answers.
	Any   int    `json:"any"`
	Peers []Peer `json:"peers"`
	// Moved is the number of the last address given by Move.
	Moved int `json:"moved,omitempty"`
	// Outside says that the lab has a proxy to the world.
	Outside bool `json:"outside,omitempty"`
}

const (
	apiPort  = 6443
	nodePort = 10250
)

// pollPause is between two looks at something that must come soon.
const pollPause = 20 * time.Millisecond

// forward maps a loopback port to a port of a peer.
type forward struct {
	port   int // on the machine
	peer   string
	target int
}

// listForwards lists all ports, the one that leads to any peer (peer "") first.
func (s *state) listForwards() []forward {
	all := []forward{{port: s.Any, target: apiPort}}
	for _, p := range s.Peers {
		all = append(all, forward{p.API, p.Name, apiPort}, forward{p.Node, p.Name, nodePort})
	}
	return all
}

func (s *state) findPeer(name string) (*Peer, error) {
	for i := range s.Peers {
		if s.Peers[i].Name == name {
			return &s.Peers[i], nil
		}
	}
	var names strings.Builder
	for _, p := range s.Peers {
		names.WriteString(" " + p.Name)
	}
	return nil, fmt.Errorf("peer %q: %w: it has%s", name, ErrNoPeer, names.String())
}

// listFull returns the peers that are no workers.
func (s *state) listFull() []Peer {
	return slices.DeleteFunc(slices.Clone(s.Peers), func(p Peer) bool { return p.Worker })
}

// freeAddress returns an address that no peer has, and none had recently.
func (s *state) freeAddress() (netip.Addr, error) {
	for range 240 {
		s.Moved = s.Moved%140 + 1
		a := s.peerAddress(maxPeers + s.Moved)
		if !slices.ContainsFunc(s.Peers, func(p Peer) bool { return p.Address == a }) {
			return a, nil
		}
	}
	return netip.Addr{}, errors.New("no address is free in the lab's network")
}

func readState(dir string) (*state, error) {
	var s state
	err := statefile.Read(statePath(dir), &s)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, hint.Add(fmt.Errorf("lab in %s: %w", dir, ErrNoLab), "`skein lab up` creates one")
	}
	if statefile.IsDamaged(err) {
		return nil, hint.Add(fmt.Errorf("read lab: %w", err), "`skein lab down` removes it")
	}
	if err != nil {
		return nil, fmt.Errorf("read lab: %w", err)
	}
	return &s, nil
}

func (l *Lab) writeState(s *state) error {
	if err := statefile.Write(statePath(l.cfg.Dir), s, statefile.Indented|statefile.FinalNewline); err != nil {
		return fmt.Errorf("write lab: %w", err)
	}
	return nil
}

// withPeer runs f on the named peer while the lab is locked.
func (l *Lab) withPeer(ctx context.Context, name string, f func(*state, *Peer) error) error {
	return l.withState(ctx, func(s *state) error {
		p, err := s.findPeer(name)
		if err != nil {
			return err
		}
		return f(s, p)
	})
}

// withState runs f on the lab's state while the lab is locked. Where there is
// no lab it leaves no trace.
func (l *Lab) withState(ctx context.Context, f func(*state) error) error {
	if _, err := readState(l.cfg.Dir); errors.Is(err, ErrNoLab) {
		return err
	}
	return l.withLock(ctx, func() error {
		s, err := readState(l.cfg.Dir)
		if err != nil {
			return err
		}
		return f(s)
	})
}
