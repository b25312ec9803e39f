package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/docker/go-units"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
)

// Mesh is the mesh that is upgraded. Its methods fail while peers restart.
type Mesh interface {
	// Status returns how the peers are.
	Status(ctx context.Context) (*status.Mesh, error)
	// State returns the program of a peer.
	State(ctx context.Context, peer string) (*State, error)
	// Send brings a program to a peer, which tries it next, and returns what the peer found.
	Send(ctx context.Context, peer string, o Offer) (*Build, error)
	// Try restarts a peer from the program with that hash.
	Try(ctx context.Context, peer, sum string, within time.Duration) error
}

// Roll carries a plan out.
type Roll struct {
	Mesh Mesh
	// Within is how long a peer may take to be well with its new program.
	Within time.Duration
	// Soak is for how long the mesh must be well before the next peer's turn.
	Soak time.Duration
	// Accepted are troubles that were there before and do not halt the upgrade.
	Accepted *status.Mesh
	// Say is told each step.
	Say func(string)
}

// Outcome says what became of a peer.
type Outcome string

// The outcomes.
const (
	Upgraded  Outcome = "upgraded"
	Unchanged Outcome = "unchanged" // it runs the program already
	Failed    Outcome = "failed"    // it has, or will have, the program before again
	Pending   Outcome = "pending"   // its turn has not come
	// Interrupted is a peer that goes on, or back, by itself.
	Interrupted Outcome = "interrupted"
	// Absent is a peer that was left out: it does not answer, or has left the mesh meanwhile.
	Absent Outcome = "absent"
)

// Result is what became of a peer.
type Result struct {
	Peer    string  `json:"peer"`
	From    string  `json:"from"`
	To      string  `json:"to,omitempty"`
	Outcome Outcome `json:"outcome"`
	// Seconds is how long it took from the order to restart until the peer was well.
	Seconds float64 `json:"seconds,omitempty"`
}

const (
	lookEvery = 500 * time.Millisecond
	// undoWithin is what a peer may need beyond Within to end a program and to start the one
	// before.
	undoWithin = 90 * time.Second
	// wellWithin bounds the time until all are well again after a peer's restart.
	wellWithin = time.Minute
)

// Run sends the programs to all peers, and then restarts one after the other. It halts with an
// error as soon as one does not come up, or the mesh is not well afterwards. Whatever happens,
// each peer runs one program or the other, and Run can be repeated.
func (r *Roll) Run(ctx context.Context, p Plan) ([]Result, error) {
	out := make([]Result, 0, len(p.Steps))
	for _, s := range p.Steps {
		out = append(out, Result{Peer: s.Peer, From: s.From.Running.Version, To: s.To.Version, Outcome: Pending})
	}
	for i, s := range p.Steps {
		b, err := r.sendProgram(ctx, s)
		if err != nil {
			return out, fmt.Errorf("%s: %w; no peer was changed", s.Peer, err)
		}
		out[i].To = b.Version
	}
	for i, s := range p.Steps {
		if r.hasLeft(ctx, s.Peer) {
			r.Say(s.Peer + ": no longer a peer, skipped")
			out[i].Outcome = Absent
			continue
		}
		begun := time.Now()
		r.Say(fmt.Sprintf("%s: restarting with %s", s.Peer, out[i].To))
		if err := r.upgradePeer(ctx, s); err != nil {
			out[i].Outcome = Failed
			if ctx.Err() != nil {
				out[i].Outcome = Interrupted
			}
			return out, fmt.Errorf("%s: %w", s.Peer, err)
		}
		took := time.Since(begun)
		out[i].Outcome, out[i].Seconds = Upgraded, took.Round(100*time.Millisecond).Seconds()
		r.Say(fmt.Sprintf("%s: upgraded in %.1f s", s.Peer, took.Seconds()))
		if err := r.waitWell(ctx, p.Steps[i+1:]); err != nil {
			return out, fmt.Errorf("after the upgrade of %s: %w", s.Peer, err)
		}
	}
	return out, nil
}

// hasLeft reports whether a peer is known to have left the mesh, or to have been removed, since the plan was made.
func (r *Roll) hasLeft(ctx context.Context, peer string) bool {
	m, err := r.Mesh.Status(ctx)
	if err != nil || !m.Quorum {
		return false
	}
	i := slices.IndexFunc(m.Peers, func(p status.Peer) bool { return p.Name == peer })
	if i >= 0 {
		return m.Peers[i].Stranger
	}
	_, err = r.Mesh.State(ctx, peer) // who answered may have just restarted, and not know all peers yet
	return err != nil
}

func (r *Roll) sendProgram(ctx context.Context, s Step) (*Build, error) {
	if s.To.File != "" {
		r.Say(fmt.Sprintf("%s: sending the binary (%s)", s.Peer, units.HumanSize(float64(s.To.Bytes))))
	}
	b, err := r.Mesh.Send(ctx, s.Peer, s.To)
	if err != nil {
		return nil, err
	}
	if no := s.checkBuild(*b); no != nil {
		return nil, hint.Add(errors.New(no.Reason), no.Remedy)
	}
	return b, nil
}

// upgradePeer restarts one peer and waits until it has kept its new program.
func (r *Roll) upgradePeer(ctx context.Context, s Step) error {
	st, err := r.Mesh.State(ctx, s.Peer)
	if err == nil && st.Running.SHA256 == s.To.SHA256 && !st.Trying && !st.Unguarded {
		return nil // somebody else has upgraded it meanwhile
	}
	if err != nil || st.Next == nil || st.Next.SHA256 != s.To.SHA256 {
		if _, err := r.Mesh.Send(ctx, s.Peer, s.To); err != nil { // peers that share a file have used it up
			return err
		}
	}
	unsure := r.Mesh.Try(ctx, s.Peer, s.To.SHA256, r.Within) // the reply may have been lost in the restart
	limit := time.Now().Add(r.Within + undoWithin)
	last := "it is not responding"
	for time.Now().Before(limit) {
		if err := sleep.For(ctx, lookEvery); err != nil {
			return hint.Add(fmt.Errorf("interrupted while it was restarting: %w", err), "it will finish or roll back on its own; run the same command again to upgrade the remaining peers")
		}
		st, err := r.Mesh.State(ctx, s.Peer)
		switch {
		case err != nil:
			last = err.Error()
		case st.Unguarded: // so it does not know whether it is on trial
			last = "its guard is not responding"
		case st.Trying:
			last = "it is not healthy yet"
		case st.Running.SHA256 == s.To.SHA256:
			return nil
		case unsure != nil && st.Next != nil && st.Next.SHA256 == s.To.SHA256:
			return unsure // it was not tried: Failure is that of another
		case st.Failure != "":
			return fmt.Errorf("it rolled back to %s because the new binary failed: %s", st.Running.Version, st.Failure)
		case unsure != nil:
			return unsure
		default:
			return hint.Add(fmt.Errorf("it rolled back to %s", st.Running.Version), "see guard.log on that machine for the reason")
		}
	}
	return fmt.Errorf("it has not come back after %v: %s", r.Within+undoWithin, last)
}

// waitWell waits until the mesh has been well for the whole time of Soak. The steps are those to
// come.
func (r *Roll) waitWell(ctx context.Context, steps []Step) error {
	limit := time.Now().Add(r.Soak + wellWithin)
	var since time.Time
	for {
		trouble := r.findTrouble(ctx, steps)
		now := time.Now()
		switch {
		case trouble != "":
			since = time.Time{}
		case since.IsZero():
			since = now
		}
		if trouble == "" && now.Sub(since) >= r.Soak {
			return nil
		}
		if trouble != "" && now.After(limit) {
			return fmt.Errorf("the cluster is not healthy: %s", trouble)
		}
		if err := sleep.For(ctx, lookEvery); err != nil {
			return fmt.Errorf("interrupted: %w", err)
		}
	}
}

// findTrouble returns what is wrong with the mesh now and was not before, "" if nothing is.
func (r *Roll) findTrouble(ctx context.Context, steps []Step) string {
	m, err := r.Mesh.Status(ctx)
	if err != nil {
		return err.Error()
	}
	if !m.Quorum {
		return m.Outlook
	}
	accepted := listTroubles(r.Accepted, nil)
	for _, t := range listTroubles(m, steps) {
		same := func(old peerTrouble) bool { return old.peer == t.peer && old.Reason == t.Reason }
		if !slices.ContainsFunc(accepted, same) {
			return t.peer + ": " + t.Message
		}
	}
	return ""
}
