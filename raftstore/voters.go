package raftstore

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/raftstore/decide"
)

// reconcileVoters brings raft's configuration to the wanted one, one change at a
// time, while this peer leads. [decide.Voters] says which change comes next.
func (s *Store) reconcileVoters(ctx context.Context, t *leaderTerm) {
	select {
	case <-t.committed:
	case <-ctx.Done():
		return
	}
	for {
		members, reports := s.members.nextChange(), s.reported.Next()
		c := s.assessVoters(t).NextConfirmed(func(id member.ServerID) bool {
			ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.ReportInterval)
			defer cancel()
			return s.reads.confirmTerm(ctx, id, t.number)
		})
		if c != (decide.Change{}) {
			err := s.applyChange(ctx, c)
			if ctx.Err() != nil {
				return
			}
			if err == nil {
				s.log.InfoContext(ctx, "changed the store's servers", "change", string(c.Kind), "server", string(c.ID))
				continue
			}
			s.log.WarnContext(ctx, "could not change the store's servers",
				"change", string(c.Kind), "server", string(c.ID), "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-members:
		case <-reports:
		}
	}
}

// assessVoters returns all that the choice of voters rests on, as the leader knows it now.
func (s *Store) assessVoters(t *leaderTerm) decide.Voters {
	now := time.Now()
	most, _ := strconv.Atoi(setting.Find(s.Local(), setting.Voters)) // 0 if it is not a number: by size
	v := decide.Voters{
		Members: s.judgeMembers(t, now), Leader: s.cfg.ServerID, Max: most,
		CaughtUp:     s.reports.CaughtUp(now, 3*s.cfg.Timing.ReportInterval),
		Waits:        s.members.listWaiting(now),
		Slow:         s.reports.Slow(),
		LeaderFrozen: s.machine.State().Frozen != nil,
	}
	for _, srv := range s.members.raftServers() {
		v.Servers = append(v.Servers, decide.Server{ID: member.ServerID(srv.ID), Voter: srv.Suffrage == raft.Voter})
	}
	v.CaughtUp[s.cfg.ServerID] = true
	return v
}

// judgeMembers returns the members as the choice of voters sees them. A voter that
// has not reported for long, or cannot write to its disk, counts as dead: its machine may live,
// but a daemon that hangs or cannot store an entry helps no majority. This peer counts
// as leaving when it stops as the only voter.
func (s *Store) judgeMembers(t *leaderTerm, now time.Time) []Member {
	all := s.members.listMembers()
	silent := s.reports.Silent(s.members.voterIDs(), s.cfg.ServerID, t.start, now, s.cfg.Timing.VoterTimeout)
	full := s.reports.Full()
	full[s.cfg.ServerID] = false // it leads, so it stores entries
	for i := range all {
		all[i].Dead = all[i].Dead || silent[all[i].ServerID] || full[all[i].ServerID]
		all[i].Leaving = all[i].Leaving || all[i].ServerID == s.cfg.ServerID && s.members.givesUpVote()
	}
	return all
}

// applyChange has raft change its configuration, and waits until that is
// committed.
//
// The address of a server stays the one with which it was added: raft v1.7.3 races
// with itself when an address is changed under it, and peers are dialled where
// [membership.addressOf] says.
func (s *Store) applyChange(ctx context.Context, c decide.Change) error {
	id := raft.ServerID(c.ID)
	addr, _ := s.members.addressOf(c.ID)
	at := raftAddress(c.ID, addr)
	for _, srv := range s.members.raftServers() {
		if srv.ID == id {
			at = srv.Address
		}
	}
	var f raft.Future
	switch c.Kind {
	case decide.AddNonvoter:
		f = s.raft.AddNonvoter(id, at, 0, 5*time.Second)
	case decide.Promote:
		f = s.raft.AddVoter(id, at, 0, 5*time.Second)
	case decide.Demote:
		f = s.raft.DemoteVoter(id, 0, 5*time.Second)
	case decide.Remove:
		f = s.raft.RemoveServer(id, 0, 5*time.Second)
	case decide.Transfer:
		f = s.raft.LeadershipTransferToServer(id, at)
	}
	if err := awaitFuture(ctx, f); err != nil {
		return fmt.Errorf("%s %s: %w", c.Kind, c.ID, err)
	}
	return nil
}

// A peer that stops waits for so long for another to vote in its place, and for the
// first sign that one can. On a busy machine both take seconds, and without them the
// mesh has no quorum.
const (
	handOverTimeout = 15 * time.Second
	takeOverTimeout = 2 * time.Second
)

// handOverLeadership transfers the leadership of the store to another voter before
// this peer stops. The only voter first has another peer vote in its place: the
// others could do nothing until it is back. If no peer can take over, it does
// nothing.
func (s *Store) handOverLeadership(ctx context.Context) error {
	if s.raft.State() != raft.Leader {
		return nil
	}
	if !slices.Equal(s.members.voterIDs(), []member.ServerID{s.cfg.ServerID}) {
		return s.TransferLeadership()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), handOverTimeout)
	defer cancel()
	if !s.canHandOver(ctx) {
		return nil
	}
	s.members.giveUpVote() // reconcileVoters promotes another and transfers; the next leader demotes this one
	for slices.Contains(s.members.voterIDs(), s.cfg.ServerID) {
		select {
		case <-ctx.Done():
			return fmt.Errorf("hand over the only vote: %w", ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
	return nil
}

// canHandOver reports whether another peer is there to take this one's place. One that
// has just started, or is busy, may not answer at once.
func (s *Store) canHandOver(ctx context.Context) bool {
	others := slices.DeleteFunc(s.members.listMembers(), func(m Member) bool {
		return m.ServerID == s.cfg.ServerID || m.Dead || m.Leaving || m.ServerID.IsWitness()
	})
	ctx, cancel := context.WithTimeout(ctx, takeOverTimeout)
	defer cancel()
	confirmsTerm := func(m Member) bool {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.ReportInterval)
		defer cancel()
		return s.reads.confirmTerm(ctx, m.ServerID, s.raft.CurrentTerm())
	}
	for len(others) > 0 {
		if slices.ContainsFunc(others, confirmsTerm) {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(50 * time.Millisecond):
		}
	}
	return false
}

// TransferLeadership hands the leadership of the store to another full voter, if
// possible to one that has most of the log. Without another voter it does nothing.
func (s *Store) TransferLeadership() error {
	caughtUp := s.reports.CaughtUp(time.Now(), 3*s.cfg.Timing.ReportInterval)
	var transferee member.ServerID
	for _, id := range fullServers(s.members.voterIDs()) {
		if id != s.cfg.ServerID && (transferee == "" || caughtUp[id]) {
			transferee = id
		}
	}
	if transferee == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), handOverTimeout) //nolint:forbidigo // it is for peers whose context has ended
	defer cancel()
	return s.applyChange(ctx, decide.Change{Kind: decide.Transfer, ID: transferee})
}
