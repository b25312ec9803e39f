package sim_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore"
)

// processGate holds up the goroutines of a peer while its process is stopped,
// as by SIGSTOP. All reads and writes of network and disk lead through it, and
// each line of log, which raft writes before it gives up its leadership. Timers
// run on, and the goroutines that they wake come to wait here too.
type processGate struct {
	shut atomic.Pointer[chan struct{}] // nil: open
	log  slog.Handler                  // nil: what the peer logs is not shown

	mu  sync.Mutex // guards the fields below
	rng *rand.Rand
	lag time.Duration
}

// newGate returns the gate of a process of the named peer. With SKEIN_SIM_LOG set, its log
// goes to the standard error.
func newGate(seed uint64, peer member.Name) *processGate {
	g := &processGate{rng: rand.New(rand.NewPCG(seed, 3))}
	if os.Getenv("SKEIN_SIM_LOG") != "" {
		g.log = slog.NewTextHandler(os.Stderr, nil).WithAttrs([]slog.Attr{slog.String("peer", string(peer))})
	}
	return g
}

// waitOpen returns when the process runs.
func (g *processGate) waitOpen() {
	for shut := g.shut.Load(); shut != nil; shut = g.shut.Load() {
		<-*shut
		g.mu.Lock()
		lag := time.Duration(g.rng.Int64N(int64(g.lag) + 1))
		g.mu.Unlock()
		time.Sleep(lag)
	}
}

func (g *processGate) isShut() bool { return g.shut.Load() != nil }

func (g *processGate) close() {
	shut := make(chan struct{})
	g.shut.CompareAndSwap(nil, &shut)
}

// open lets all go on, in any order: each within lag.
func (g *processGate) open(lag time.Duration) {
	g.mu.Lock()
	g.lag = lag
	g.mu.Unlock()
	if shut := g.shut.Swap(nil); shut != nil {
		close(*shut)
	}
}

// Enabled implements [slog.Handler].
func (g *processGate) Enabled(context.Context, slog.Level) bool { g.waitOpen(); return g.log != nil }

// Handle implements [slog.Handler].
func (g *processGate) Handle(ctx context.Context, r slog.Record) error { return g.log.Handle(ctx, r) }

// WithAttrs implements [slog.Handler].
func (g *processGate) WithAttrs([]slog.Attr) slog.Handler { return g }

// WithGroup implements [slog.Handler].
func (g *processGate) WithGroup(string) slog.Handler { return g }

// process returns p's store, if it runs, and the gate at which its goroutines wait
// while it is stopped.
func (p *peer) process() (*raftstore.Store, *processGate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.store == nil {
		return nil, nil
	}
	return p.store, p.net.gate
}

// suspend stops the process of peer i: its connections stay open, and what is
// sent to it waits.
func (m *mesh) suspend(i int) {
	if p := m.peers[i]; p.running() != nil {
		p.net.gate.close()
	}
}

// resume lets peer i go on where it was.
func (m *mesh) resume(i int, lag time.Duration) {
	p := m.peers[i]
	if p.net == nil || !p.net.gate.isShut() {
		return
	}
	p.net.gate.open(lag)
	m.fabric.mu.Lock()
	m.fabric.raiseLocked()
	m.fabric.mu.Unlock()
	m.sendMembers()
}

func (m *mesh) resumeAll(lag time.Duration) {
	for i := range m.peers {
		m.resume(i, lag)
	}
}

// A leader that is stopped while another takes its place goes on as one that
// leads: it must not answer a read from what it has, nor take a write.
func TestLeaderThatWasStoppedAnswersNothingOld(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for round := range 20 {
			m.waitForAgreement()
			l := m.leader()
			old := m.peers[l].running()
			m.suspend(l)
			var readers sync.WaitGroup
			want := fmt.Sprint(round)
			m.put(t, (l+1)%3, "/k", want)
			if old.Status().State != "Leader" {
				t.Error("it has noticed while it was stopped")
			}
			m.resume(l, time.Duration(round%4)*300*time.Millisecond)
			for n := range 50 {
				readers.Go(func() {
					time.Sleep(time.Duration(n) * 5 * time.Millisecond)
					v, err := old.Current(t.Context())
					if err != nil {
						t.Errorf("round %d: %v", round, err)
					} else if got := string(v.Get("/k").Value); got != want {
						t.Errorf("round %d: it reads %s, want %s", round, got, want)
					}
				})
			}
			m.put(t, l, "/through", want)
			readers.Wait()
		}
	})
}

// The scheduler or a controller that is stopped between its decision and the
// write has lost its role when it goes on.
func TestHolderThatWasStoppedIsFenced(t *testing.T) {
	scenario(t, 3, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, p := range m.peers {
			go p.reportProgress(ctx, func() bool { return false })
		}
		held := func() role.Assignment { return m.peers[m.leader()].running().Assignments()[1] }
		for range 5 {
			m.waitUntil("the role is held", func() bool { return m.leader() >= 0 && len(m.peers[m.leader()].running().Assignments()) > 1 })
			m.waitForAgreement()
			a := held()
			i := slices.IndexFunc(m.peers, func(p *peer) bool { return string(p.name) == a.Holder })
			holder := m.peers[i].running()
			m.suspend(i)
			m.waitUntil("another has the role", func() bool { return m.leader() >= 0 && held().Holder != a.Holder })
			m.resume(i, 0)
			_, err := holder.Propose(t.Context(), store.Txn{
				Ops: []store.Op{{Key: "/bind", Value: []byte("x")}}, Fence: &role.Fence{Role: a.Role, Epoch: a.Epoch},
			})
			if !errors.Is(err, store.ErrFenced) {
				t.Errorf("write of the old holder: %v", err)
			}
		}
	})
}

// A peer that was stopped for minutes has lost its vote to a spare. When it goes
// on it deposes no leader, and no write waits for it.
func TestPeerThatWasStoppedForMinutesDisturbsNobody(t *testing.T) {
	scenario(t, 4, 3, func(t *testing.T, m *mesh) {
		t.Helper()
		for range 4 {
			m.waitForAgreement()
			l := m.leader()
			voters := m.peers[l].running().Status().Voters
			i := slices.IndexFunc(m.peers, func(p *peer) bool { return p != m.peers[l] && slices.Contains(voters, p.id) })
			m.suspend(i)
			time.Sleep(30 * time.Second)
			m.waitUntil("a spare votes in its place", func() bool {
				return !slices.Contains(m.peers[l].running().Status().Voters, m.peers[i].id)
			})
			time.Sleep(3 * time.Minute)
			term := m.peers[l].running().Status().Term
			m.resume(i, 0)
			for n := range 300 {
				begun := time.Now()
				m.put(t, n%4, "/k", fmt.Sprint(n))
				if took := time.Since(begun); took > 100*time.Millisecond && n%4 != i {
					t.Errorf("write %d on another peer took %v", n, took)
				}
				time.Sleep(10 * time.Millisecond)
			}
			m.waitForAgreement()
			if now := m.peers[l].running().Status(); now.Term != term {
				t.Errorf("term %d, was %d", now.Term, term)
			}
		}
	})
}

// However a peer was away, it has what it missed as soon as it hears the leader.
func TestPeerThatComesBackIsToldWhatItMissed(t *testing.T) {
	ways := []struct {
		name        string
		leave, back func(m *mesh, i int)
	}{
		{"cut off", func(m *mesh, i int) {
			m.fabric.split([]member.ServerID{m.peers[i].id}, withoutID(m.ids(), m.peers[i].id), false)
		}, func(m *mesh, _ int) { m.fabric.heal() }},
		{"stopped", (*mesh).suspend, func(m *mesh, i int) { m.resume(i, 0) }},
		{"killed", (*mesh).killPeer, (*mesh).startPeer},
		{"without power", (*mesh).cutPower, (*mesh).startPeer},
	}
	for _, way := range ways {
		t.Run(way.name, func(t *testing.T) {
			scenario(t, 3, 3, func(t *testing.T, m *mesh) {
				t.Helper()
				for _, away := range []time.Duration{10 * time.Second, 2 * time.Minute, 3 * time.Minute} {
					m.waitForAgreement()
					l := m.leader()
					i := (l + 1) % 3
					way.leave(m, i)
					var rev store.Revision
					for end := time.Now().Add(away); time.Now().Before(end); time.Sleep(time.Second) {
						rev = m.put(t, l, "/k", "v").Revision
					}
					way.back(m, i)
					begun := time.Now()
					if err := m.peers[i].running().Wait(t.Context(), rev); err != nil {
						t.Fatal(err)
					}
					if took := time.Since(begun); took > 3*time.Second {
						t.Errorf("after %v it has what it missed in %v", away, took)
					}
				}
			})
		})
	}
}
