package upgrade_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
	"skein.dev/skein/tests/transcript"
	"skein.dev/skein/upgrade"
)

// scene is the head of a transcript: programs by their version, and peers.
type scene struct {
	Programs map[string]program `json:"programs"`
	Peers    []*machine         `json:"peers"`
}

type program struct {
	Platform  string `json:"platform"` // empty: linux/amd64
	Level     int    `json:"level"`
	Snapshots int    `json:"snapshots"`
	// Fails says what becomes of a peer that tries it.
	Fails string `json:"fails"`
	// Refused is why no peer tries it.
	Refused string `json:"refused"`
	// Spoils is a trouble that a peer has as long as it runs it.
	Spoils string `json:"spoils"`
}

type machine struct {
	Name    string `json:"name"`
	Raft    string `json:"raft"`
	Runs    string `json:"runs"`
	Keeps   string `json:"keeps"` // the program before
	Package string `json:"package"`
	Trouble string `json:"trouble"` // a status.Reason
	FreeMB  uint64 `json:"freeMB"`  // 0: plenty
	Silent  string `json:"silent"`  // why it does not say which program it has

	next    string
	trying  bool
	failure string
	backAt  time.Time // zero: it runs
}

// fakeMesh restarts peers within seconds of fake time. It implements upgrade.Mesh.
type fakeMesh struct {
	scene

	level int // that the mesh uses
}

var _ upgrade.Mesh = (*fakeMesh)(nil)

func (m *fakeMesh) build(version string) upgrade.Build {
	p := m.Programs[version]
	platform := p.Platform
	if platform == "" {
		platform = "linux/amd64"
	}
	return upgrade.Build{
		Version: version, Platform: platform, SHA256: "sum of " + version, Bytes: 100 << 20,
		Data: upgrade.Data{FeatureLevel: p.Level, Formats: map[string]int{"snapshots": p.Snapshots}},
	}
}

func (m *fakeMesh) find(peer string) *machine {
	i := slices.IndexFunc(m.Peers, func(p *machine) bool { return p.Name == peer })
	return m.Peers[i]
}

func (m *fakeMesh) Status(context.Context) (*status.Mesh, error) {
	out := &status.Mesh{Answered: m.Peers[0].Name, Quorum: true}
	for _, p := range m.Peers {
		row := status.Peer{
			Name: p.Name, Raft: p.Raft, Health: "Alive", Answers: true, Ready: true,
			Conditions: []status.Condition{{Type: "Ready", Status: "True"}},
		}
		trouble := p.Trouble
		if p.backAt.IsZero() && trouble == "" {
			trouble = m.Programs[p.Runs].Spoils
		}
		switch {
		case !p.backAt.IsZero():
			row.Health = "Stopped"
		case trouble == status.Cordoned:
			row.Cordoned = true
		case m.Programs[p.Runs].Level < m.level:
			row.Frozen = "the mesh uses more than it knows"
		case trouble != "":
			row.Health = trouble
		}
		out.Peers = append(out.Peers, row)
	}
	out.Diagnose(time.Now())
	return out, nil
}

func (m *fakeMesh) State(_ context.Context, peer string) (*upgrade.State, error) {
	p := m.find(peer)
	if p.Silent != "" {
		return nil, errors.New(p.Silent)
	}
	if time.Now().Before(p.backAt) {
		return nil, errors.New("connection refused")
	}
	p.backAt = time.Time{}
	st := &upgrade.State{
		Path: "/usr/local/bin/skein", Running: m.build(p.Runs), UsedLevel: m.level, Package: p.Package, FreeBytes: 1 << 40,
		Trying: p.trying, Failure: p.failure,
	}
	if p.FreeMB > 0 {
		st.FreeBytes = p.FreeMB << 20
	}
	if p.Keeps != "" {
		b := m.build(p.Keeps)
		st.Previous = &b
	}
	if p.next != "" {
		b := m.build(p.next)
		st.Next = &b
	}
	return st, nil
}

func (m *fakeMesh) Send(_ context.Context, peer string, o upgrade.Offer) (*upgrade.Build, error) {
	p := m.find(peer)
	p.next = strings.TrimPrefix(o.SHA256, "sum of ")
	b := m.build(p.next)
	return &b, nil
}

func (m *fakeMesh) Try(_ context.Context, peer, sum string, within time.Duration) error {
	p := m.find(peer)
	if "sum of "+p.next != sum {
		return errors.New("that program has not been received")
	}
	if no := m.Programs[p.next].Refused; no != "" {
		return errors.New(no)
	}
	p.failure, p.backAt = m.Programs[p.next].Fails, time.Now().Add(6*time.Second)
	if p.failure != "" {
		p.backAt = time.Now().Add(within)
		return nil
	}
	p.Runs, p.Keeps, p.next = p.next, p.Runs, ""
	return nil
}

// survey looks at the mesh as `skein upgrade` does.
func (m *fakeMesh) survey(ctx context.Context) upgrade.Survey {
	s := upgrade.Survey{States: map[string]*upgrade.State{}, Silence: map[string]string{}}
	s.Mesh, _ = m.Status(ctx)
	for _, p := range m.Peers {
		st, err := m.State(ctx, p.Name)
		if err != nil {
			s.Silence[p.Name] = err.Error()
			continue
		}
		s.States[p.Name] = st
	}
	return s
}

// upgrade carries out `upgrade VERSION... [--force]` and `back`; with `plan` before it, it only
// shows the plan.
func (m *fakeMesh) upgrade(ctx context.Context, out io.Writer, line string) error {
	words := strings.Fields(line)
	planOnly := words[0] == "plan"
	if planOnly {
		words = words[1:]
	}
	s := m.survey(ctx)
	s.Back = words[0] == "back"
	for _, w := range words[1:] {
		if w == "--force" {
			s.Force = true
			continue
		}
		s.Offers = append(s.Offers, upgrade.Offer{Build: m.build(w), File: w})
	}
	plan := s.MakePlan()
	for _, r := range plan.Refusals {
		fmt.Fprintf(out, "refused: %s: %s\n  hint: %s\n", r.Peer, r.Reason, r.Remedy)
	}
	if len(plan.Refusals) > 0 {
		return nil
	}
	for _, name := range plan.Unchanged {
		fmt.Fprintf(out, "%s stays\n", name)
	}
	for _, name := range plan.Absent {
		fmt.Fprintf(out, "%s is left out\n", name)
	}
	if planOnly {
		for _, step := range plan.Steps {
			fmt.Fprintf(out, "%s: %s -> %s\n", step.Peer, step.From.Running.Version, step.To.Version)
		}
		return nil
	}
	begun := time.Now()
	r := upgrade.Roll{
		Mesh: m, Within: time.Minute, Soak: 10 * time.Second, Accepted: s.Mesh,
		Say: func(line string) { fmt.Fprintf(out, "%3.0f s  %s\n", time.Since(begun).Seconds(), line) },
	}
	results, err := r.Run(ctx, plan)
	for _, one := range results {
		fmt.Fprintf(out, "%s: %s from %s to %s\n", one.Peer, one.Outcome, one.From, one.To)
	}
	if err != nil {
		fmt.Fprintf(out, "halted after %.0f s: %v\n", time.Since(begun).Seconds(), err)
		for _, text := range hint.Of(err) {
			fmt.Fprintf(out, "  hint: %s\n", text)
		}
	}
	return nil
}

func TestTranscripts(t *testing.T) {
	transcript.RunInFakeTime(t, "testdata/*.txt", func(t *testing.T, s scene) transcript.Command {
		t.Helper()
		m := &fakeMesh{scene: s, level: 1}
		return func(out io.Writer, line string) error {
			if level, ok := strings.CutPrefix(line, "the mesh uses level "); ok {
				_, err := fmt.Sscan(level, &m.level)
				return err
			}
			return m.upgrade(t.Context(), out, line)
		}
	})
}
