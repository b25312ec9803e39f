package upgrade_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/upgrade"
)

func TestWhatSomebodyElseHasUpgradedIsNotRestarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeMesh{level: 1, scene: scene{
			Programs: map[string]program{"v1": {Level: 1}, "v2": {Level: 1}},
			Peers:    []*machine{{Name: "a", Raft: "leader", Runs: "v1"}, {Name: "b", Raft: "voter", Runs: "v1"}},
		}}
		s := m.survey(t.Context())
		s.Offers = []upgrade.Offer{{Build: m.build("v2"), File: "v2"}}
		plan := s.MakePlan()
		for _, want := range []float64{6, 0} { // the second one was planned before the first had begun
			r := upgrade.Roll{Mesh: m, Within: time.Minute, Soak: time.Second, Accepted: s.Mesh, Say: func(string) {}}
			results, err := r.Run(t.Context(), plan)
			if err != nil {
				t.Fatal(err)
			}
			for _, one := range results {
				if one.Outcome != upgrade.Upgraded || one.Seconds != want {
					t.Errorf("got %+v, want that it took %v s", one, want)
				}
			}
		}
	})
}

// slowGuard is a mesh whose peers, as they begin to restart, get no answer from their guard once.
type slowGuard struct {
	*fakeMesh

	last *upgrade.State // what the daemon that stops says; nil: it has said it
}

func (m *slowGuard) Try(ctx context.Context, peer, sum string, within time.Duration) (err error) {
	if m.last, err = m.fakeMesh.State(ctx, peer); err != nil {
		return err
	}
	m.last.Unguarded = true
	return m.fakeMesh.Try(ctx, peer, sum, within)
}

func (m *slowGuard) State(ctx context.Context, peer string) (*upgrade.State, error) {
	if st := m.last; st != nil {
		m.last = nil
		return st, nil
	}
	return m.fakeMesh.State(ctx, peer)
}

func TestAPeerThatCannotAskItsGuardHasNotGoneBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeMesh{level: 1, scene: scene{
			Programs: map[string]program{"v1": {Level: 1}, "v2": {Level: 1}},
			Peers:    []*machine{{Name: "a", Raft: "leader", Runs: "v1"}},
		}}
		s := m.survey(t.Context())
		s.Offers = []upgrade.Offer{{Build: m.build("v2"), File: "v2"}}
		r := upgrade.Roll{Mesh: &slowGuard{fakeMesh: m}, Within: time.Minute, Soak: time.Second, Accepted: s.Mesh, Say: func(string) {}}
		if results, err := r.Run(t.Context(), s.MakePlan()); err != nil || results[0].Outcome != upgrade.Upgraded {
			t.Errorf("got %+v, %v", results, err)
		}
	})
}

// shrinkingMesh is a mesh that a peer leaves while the first one restarts.
type shrinkingMesh struct {
	*fakeMesh

	leaves string
}

func (m *shrinkingMesh) Try(ctx context.Context, peer, sum string, within time.Duration) error {
	m.Peers = slices.DeleteFunc(m.Peers, func(p *machine) bool { return p.Name == m.leaves })
	return m.fakeMesh.Try(ctx, peer, sum, within)
}

func (m *shrinkingMesh) State(ctx context.Context, peer string) (*upgrade.State, error) {
	if peer == m.leaves {
		return nil, errors.New("no such peer")
	}
	return m.fakeMesh.State(ctx, peer)
}

func TestAPeerThatLeavesDuringAnUpgradeIsLeftOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeMesh{level: 1, scene: scene{
			Programs: map[string]program{"v1": {Level: 1}, "v2": {Level: 1}},
			Peers:    []*machine{{Name: "a", Raft: "leader", Runs: "v1"}, {Name: "b", Raft: "voter", Runs: "v1"}, {Name: "c", Raft: "voter", Runs: "v1"}},
		}}
		s := m.survey(t.Context())
		s.Offers = []upgrade.Offer{{Build: m.build("v2"), File: "v2"}}
		r := upgrade.Roll{Mesh: &shrinkingMesh{m, "c"}, Within: time.Minute, Soak: time.Second, Accepted: s.Mesh, Say: func(string) {}}
		results, err := r.Run(t.Context(), s.MakePlan())
		if err != nil || results[1].Outcome != upgrade.Absent || results[2].Outcome != upgrade.Upgraded {
			t.Errorf("got %+v, %v", results, err)
		}
	})
}
