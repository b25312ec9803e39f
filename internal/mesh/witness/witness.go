package witness

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/lib/backoff"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/wire"
	"skein.dev/skein/link"
	"skein.dev/skein/raftstore"
)

// Config configures a witness.
type Config struct {
	// DataDir holds its key and its log. Required.
	DataDir string
	// Address is where a full peer is, as people write it: needed to join, later only if all full
	// peers have moved. It is kept; unless it is a peer's own, it is tried for those that do not answer.
	Address string
	// Name and ReadToken, which returns the join token, are needed only to join.
	Name      member.Name
	ReadToken func() (string, error)
	// LogLevel is debug, info, warn or error.
	LogLevel string
}

// errWitnessRemoved ends a witness that has no part in its mesh any more.
var errWitnessRemoved = errors.New("the cluster has removed this witness, or was recovered without it")

// witness is one running witness: a server of the store without state (raftstore/witness.go), and
// nothing else. It listens on no port: it keeps a tunnel to each full peer, and knows them by their
// keys.
type witness struct {
	dataDir string
	creds   link.Credentials // but for Authorize
	given   string           // where a full peer was said to be
	tunnels *link.Tunnels
	changed chan struct{} // holds a value when the full peers are others
	log     *slog.Logger

	mu    sync.Mutex // guards state
	state witnessState
}

// Run runs the witness in c.DataDir until ctx ends, and first joins a mesh if there is none.
// Its log goes to out. It needs no privileges. Starting it again repairs no error for which
// parts.IsFatal is true.
func Run(ctx context.Context, c Config, out io.Writer) (err error) {
	w := &witness{dataDir: c.DataDir, tunnels: link.NewTunnels(link.Raft, link.Peer), changed: make(chan struct{}, 1)}
	if w.log, err = parts.NewLogger(out, c.LogLevel); err != nil {
		return parts.Fatal(err)
	}
	if c.Address != "" {
		if c.Address, err = join.ParseAddress(c.Address); err != nil {
			return parts.Fatal(err)
		}
	}
	if w.state, err = loadWitness(c.DataDir); err != nil {
		return err
	}
	if w.state.Token == "" {
		if err := w.state.joinMesh(ctx, c); err != nil {
			return err
		}
	}
	if err = w.state.prepareStart(c); err == nil {
		w.given = w.state.Address
		err = w.runWitness(ctx)
	}
	if errors.Is(err, errWitnessRemoved) || errors.Is(err, errOtherToken) || errors.Is(err, raftstore.ErrLost) {
		return parts.Fatal(hint.Add(err, "to join again: run `skein remove "+string(w.state.Name)+"` on a peer that still shows it, delete "+c.DataDir+", and use a new token"))
	}
	return err
}

func (w *witness) runWitness(ctx context.Context) error {
	cert, err := w.state.Pair.TLS()
	if err != nil {
		return err
	}
	id, mesh := identity.WitnessID(peerid.Fingerprint(cert.Leaf)), link.Mesh{Cluster: w.state.Mesh.Cluster.ID}
	w.creds = link.Credentials{
		Self: id, Certificate: func() (*tls.Certificate, error) { return &cert, nil }, Roots: x509.NewCertPool, Mesh: func() link.Mesh { return mesh },
	}
	s, err := raftstore.Open(raftstore.Config{
		Dir: filepath.Join(w.dataDir, datadir.RaftDir), ServerID: id, Name: w.state.Name, Address: "tunnel",
		Raft: w.raftNetwork(link.Raft), PeerRPC: w.raftNetwork(link.Peer), Log: w.log.With("component", "store"),
		ListReached: w.tunnels.ListOpen,
	})
	if err != nil {
		return err
	}
	w.log.InfoContext(ctx, "witness is starting", "witness", w.state.Name)
	err = parts.Run(ctx, w.log, []parts.Part{
		{Name: "tunnels", Run: w.keepTunnels}, // the store may hand over through them when it stops
		{Name: "store", Run: s.Run},
	})
	return errors.Join(err, s.Close())
}

func (w *witness) raftNetwork(proto link.Protocol) raftstore.Network {
	return raftstore.Network{
		Listener: w.tunnels.Listener(proto),
		Dial: func(_ context.Context, id member.ServerID, _ string) (net.Conn, error) {
			return w.tunnels.Dial(id, proto)
		},
	}
}

func (w *witness) listPeers() []identity.PeerAddress {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Mesh.Peers
}

// keepTunnels keeps a tunnel to each full peer until ctx ends, or the mesh has no such witness.
func (w *witness) keepTunnels(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel(nil)
	kept := map[identity.PeerAddress]context.CancelFunc{}
	for {
		want := w.listPeers()
		for p, forget := range kept {
			if !slices.Contains(want, p) {
				forget()
				delete(kept, p)
			}
		}
		for _, p := range want {
			if kept[p] == nil {
				own, forget := context.WithCancel(ctx)
				kept[p] = forget
				all.Go(func() {
					if w.keepTunnel(own, p) != nil {
						cancel(errWitnessRemoved)
					}
				})
			}
		}
		select {
		case <-w.changed:
		case <-ctx.Done():
			if err := context.Cause(ctx); errors.Is(err, errWitnessRemoved) {
				return err
			}
			return nil
		}
	}
}

const (
	// The pauses between two attempts to reach a peer. The longest is short: a peer that comes back may
	// have no quorum until then.
	firstRedial   = 50 * time.Millisecond
	witnessRedial = 2 * time.Second
	// dialWithin bounds one attempt.
	dialWithin = 5 * time.Second
	// maxGreeting bounds what a full peer says first.
	maxGreeting = 1 << 20
)

// keepTunnel connects to p again and again until ctx ends. Its only error is errWitnessRemoved.
func (w *witness) keepTunnel(ctx context.Context, p identity.PeerAddress) error {
	addresses := slices.Compact([]string{p.Address, w.given})
	if slices.ContainsFunc(w.listPeers(), func(other identity.PeerAddress) bool { return other.Address == w.given }) {
		addresses = addresses[:1] // if that peer is dead, to ask there would only hold this one up
	}
	pause := backoff.New(firstRedial, witnessRedial)
	for wait, warned := time.Duration(0), false; sleep.For(ctx, wait) == nil; wait = pause.Next() {
		c, err := w.connectTo(ctx, p.Fingerprint, addresses[0])
		switch {
		case errors.Is(err, errWitnessRemoved):
			return err
		case err == nil:
			began := time.Now()
			w.log.InfoContext(ctx, "the witness is connected", "peer", p.Name, "address", addresses[0])
			err := w.tunnels.Serve(ctx, c, true)
			if w.log.DebugContext(ctx, "a tunnel has closed", "peer", p.Name, "err", err); time.Since(began) > witnessCheck {
				pause.Reset()
				warned = false
			}
			continue
		case !warned && pause.Current() == witnessRedial && addresses[0] == p.Address:
			w.log.WarnContext(ctx, "the witness cannot reach a peer; if `skein status` there shows no witness, it must join again",
				"peer", p.Name, "address", p.Address, "err", err)
			warned = true
		}
		slices.Reverse(addresses)
	}
	return nil
}

// connectTo returns a link to the full peer with that key, once it has welcomed this witness. A peer
// keeps its key when it moves, or becomes another server of the store.
func (w *witness) connectTo(ctx context.Context, fingerprint, address string) (*link.Conn, error) {
	creds := w.creds
	creds.Authorize = func(r link.Remote) error {
		if r.Fingerprint != fingerprint {
			return link.ErrOtherPeer
		}
		return nil
	}
	dialer, err := link.NewDialer(creds)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialWithin)
	defer cancel()
	c, err := dialer.Dial(ctx, address, link.Witness, "")
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()
	g, err := readGreeting(c)
	if err == nil {
		err = w.acceptGreeting(ctx, g)
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// readGreeting reads one line of JSON, and no byte beyond it.
func readGreeting(c io.Reader) (g identity.WitnessGreeting, err error) {
	if err := wire.ReadLine(c, maxGreeting, &g); err != nil {
		return g, fmt.Errorf("read greeting: %w", err)
	}
	return g, nil
}

// acceptGreeting takes over the full peers from g unless they are older than those it knows. It
// fails unless g welcomes the witness to the incarnation whose log it keeps.
func (w *witness) acceptGreeting(ctx context.Context, g identity.WitnessGreeting) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	known := w.state.Mesh
	same := g.Cluster.Incarnation == known.Cluster.Incarnation
	switch {
	case known.Removed, same && g.Removed, g.Cluster.Supersedes(known.Cluster):
		// For good: else it could make a quorum with a peer that was left out of the recovery.
		w.state.Mesh.Removed = true
		return errors.Join(errWitnessRemoved, w.state.writeState(w.dataDir))
	case !same:
		return fmt.Errorf("the peer belongs to incarnation %s: %w", g.Cluster.Incarnation, link.ErrOtherMesh)
	case !g.Welcome:
		return errors.New("the peer does not know this witness, and has no quorum to ask")
	case len(g.Peers) == 0 || g.Revision < known.Revision:
		return nil
	}
	if w.state.Mesh = g; slices.Equal(g.Peers, known.Peers) {
		return nil
	}
	if err := w.state.writeState(w.dataDir); err != nil {
		w.log.WarnContext(ctx, "cannot save the full peers' addresses", "err", err)
	}
	select {
	case w.changed <- struct{}{}:
	default:
	}
	return nil
}
