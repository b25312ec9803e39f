package upgrade

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"skein.dev/skein/api/status"
)

// Offer is a program that peers may get.
type Offer struct {
	Build

	File string // where it is on this machine; empty: the peer keeps it as the one before
}

// Survey holds what was found of the mesh, and what is wanted.
type Survey struct {
	Mesh *status.Mesh
	// States are the peers' programs, by name; Silence is why one is not known.
	States  map[string]*State
	Silence map[string]string
	// Offers has one program a platform.
	Offers []Offer
	// Back wants the program before instead.
	Back bool
	// Force goes on though peers are unwell, and without those that do not answer.
	Force bool
}

// Plan says which peers get which program, in this order; or why nothing is changed.
type Plan struct {
	Steps     []Step
	Unchanged []string // peers that run it already
	Absent    []string // machines that do not answer, or take no program from others
	Refusals  []Refusal
}

// Step is the upgrade of one peer.
type Step struct {
	Peer string
	From State
	To   Offer
}

// Refusal is a reason to change nothing, and what to do. Peer is empty if it concerns the
// whole mesh.
type Refusal struct{ Peer, Reason, Remedy string }

// MakePlan decides what is to be done. Peers without a vote come first, the leader of the store
// last: so it is handed over once.
func (s Survey) MakePlan() Plan {
	var p Plan
	refuse := func(peer, reason, remedy string) { p.Refusals = append(p.Refusals, Refusal{peer, reason, remedy}) }
	for _, peer := range s.Mesh.Peers {
		if peer.Stranger {
			continue
		}
		st := s.States[peer.Name]
		if st == nil && (s.Force || peer.Raft == "none") { // the mesh's data do not depend on the latter
			p.Absent = append(p.Absent, peer.Name)
			continue
		}
		if st == nil {
			refuse(peer.Name, "cannot determine which binary it runs: "+s.Silence[peer.Name],
				"start it, or install the binary there manually if its version is too old for this command; --force skips it")
			continue
		}
		offer, none := s.chooseOffer(st)
		if none != nil {
			refuse(peer.Name, none.Reason, none.Remedy)
			continue
		}
		if offer == nil || offer.SHA256 == st.Running.SHA256 {
			p.Unchanged = append(p.Unchanged, peer.Name)
			continue
		}
		step := Step{peer.Name, *st, *offer}
		if r := step.checkBuild(offer.Build); r != nil {
			refuse(peer.Name, r.Reason, r.Remedy)
		}
		p.Steps = append(p.Steps, step)
	}
	if len(p.Steps) > 0 {
		p.Refusals = append(p.Refusals, s.findUnwell(p.Steps)...)
	}
	if s.Back {
		p.Refusals = append(p.Refusals, checkSameTarget(p.Steps)...)
	}
	rank := func(one Step) int {
		i := slices.IndexFunc(s.Mesh.Peers, func(p status.Peer) bool { return p.Name == one.Peer })
		switch s.Mesh.Peers[i].Raft {
		case "leader":
			return 2
		case "voter":
			return 1
		}
		return 0
	}
	slices.SortStableFunc(p.Steps, func(a, b Step) int { return cmp.Compare(rank(a), rank(b)) })
	return p
}

// chooseOffer returns the program for a peer, nil if it keeps its own, or why there is none.
func (s Survey) chooseOffer(st *State) (*Offer, *Refusal) {
	if s.Back {
		if s.isHalfDone() && (st.Previous == nil || !s.isRunSomewhere(st.Previous)) {
			return nil, nil
		}
		if st.Previous == nil {
			return nil, &Refusal{Reason: "it has no binary from before " + st.Running.Version, Remedy: "specify one: `skein upgrade --binary FILE`"}
		}
		return &Offer{Build: *st.Previous}, nil
	}
	for i := range s.Offers {
		if s.Offers[i].Platform == st.Running.Platform {
			return &s.Offers[i], nil
		}
	}
	return nil, &Refusal{Reason: "it needs a binary for " + st.Running.Platform, Remedy: "add one: repeat --binary for each platform"}
}

// isHalfDone reports whether the peers of a platform run different programs: an upgrade was
// halted. Then only those go back that have gone on.
func (s Survey) isHalfDone() bool {
	seen := map[string]string{}
	for _, st := range s.States {
		if other, ok := seen[st.Running.Platform]; ok && other != st.Running.SHA256 {
			return true
		}
		seen[st.Running.Platform] = st.Running.SHA256
	}
	return false
}

func (s Survey) isRunSomewhere(b *Build) bool {
	for _, st := range s.States {
		if st.Running.SHA256 == b.SHA256 {
			return true
		}
	}
	return false
}

// checkSameTarget refuses a way back that would lead to different programs.
func checkSameTarget(steps []Step) []Refusal {
	target := map[string]Step{}
	for _, one := range steps {
		other, ok := target[one.To.Platform]
		if ok && other.To.SHA256 != one.To.SHA256 {
			return []Refusal{{
				Reason: fmt.Sprintf("the peers have different previous binaries: %s has %s, %s has %s", other.Peer, other.To.Version, one.Peer, one.To.Version),
				Remedy: "specify the one that all should run: `skein upgrade --binary FILE`",
			}}
		}
		target[one.To.Platform] = one
	}
	return nil
}

// roomBeside is what must be left of the disk beside a new program: its parts are unpacked, and
// logs go on.
const roomBeside = 64 << 20

// checkBuild returns why the peer cannot get the program b. Of one for another platform the version
// and what it reads are not known before it is there.
func (s Step) checkBuild(b Build) *Refusal {
	switch st := s.From; {
	case st.Unguarded:
		return &Refusal{s.Peer, "its guard is not running, so nothing can restart it", "run `skein stop`, then `skein start --detach` on that machine"}
	case st.Trying:
		return &Refusal{s.Peer, "it is already trying another binary", "wait a minute and try again"}
	case st.Package != "":
		return &Refusal{
			s.Peer, fmt.Sprintf("its binary %s belongs to the package %s", st.Path, st.Package),
			"upgrade the package instead, one machine at a time; that restarts the peer",
		}
	case st.FreeBytes < uint64(b.Bytes)+roomBeside:
		return &Refusal{s.Peer, fmt.Sprintf("not enough space for the binary: %d MB free next to %s", st.FreeBytes>>20, st.Path), "free up disk space on that machine"}
	case b.Version == "":
		return nil
	}
	if err := b.checkReads(s.From.Running.Data, s.From.UsedLevel); err != nil {
		return &Refusal{s.Peer, fmt.Sprintf("%s cannot replace %s: %v", b.Version, s.From.Running.Version, err), "specify a compatible binary: `skein upgrade --binary FILE`"}
	}
	return nil
}

// findUnwell returns why the mesh cannot do without a peer for a while.
func (s Survey) findUnwell(steps []Step) []Refusal {
	if !s.Mesh.Quorum {
		return []Refusal{{Reason: s.Mesh.Outlook, Remedy: "`skein status` says what to do"}}
	}
	if s.Force {
		return nil
	}
	var out []Refusal
	for _, t := range listTroubles(s.Mesh, steps) {
		// What does not answer was told already, and who goes back may be unwell for that reason.
		goesBack := s.Back && slices.ContainsFunc(steps, func(s Step) bool { return s.Peer == t.peer })
		isWitness := slices.ContainsFunc(s.Mesh.Witnesses, func(w status.Peer) bool { return w.Name == t.peer })
		if s.States[t.peer] == nil && !isWitness || goesBack {
			continue
		}
		out = append(out, Refusal{t.peer, t.Message, strings.TrimPrefix(t.Remedy+"; or use --force if the upgrade is meant to fix it", "; ")})
	}
	return out
}

type peerTrouble struct {
	status.Trouble

	peer string
}

// listTroubles returns what is wrong with the mesh, but for what an upgrade with these steps
// mends, or does not mind.
func listTroubles(m *status.Mesh, steps []Step) []peerTrouble {
	var out []peerTrouble
	for _, p := range m.Machines() {
		upgraded := slices.ContainsFunc(steps, func(s Step) bool { return s.Peer == p.Name })
		for _, t := range p.Troubles {
			if p.Stranger || p.Witness && !p.Votes() || t.Reason == status.Cordoned || t.Reason == status.OldProgram && upgraded {
				continue
			}
			out = append(out, peerTrouble{t, p.Name})
		}
	}
	return out
}
