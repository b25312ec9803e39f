package raftstore

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
)

// replaceSilentLeader has a voter stand for election as soon as a majority of them has heard
// nothing from a leader for Timing.Heartbeat, until ctx ends.
//
// Raft's own followers look only now and then, each refuses its vote until it has missed the
// leader itself, and who stands in vain waits once more: together up to five seconds. All that
// makes an election safe remains theirs.
func (s *Store) replaceSilentLeader(ctx context.Context) {
	for {
		changed := s.leader.changed.Next()
		var again <-chan time.Time
		if s.raft.State() != raft.Leader {
			wait := s.cfg.Timing.Heartbeat - time.Since(s.raft.LastContact())
			if wait <= 0 {
				s.fitElectionTimeout(ctx)
				if s.raft.State() == raft.Follower { // who stands for election is busy with that
					s.callSuccessor(ctx)
				}
				// It has this time to be elected. Its request for votes is a change of the leader, and told
				// again for that it would give up the term that it has just won.
				wait, changed = s.cfg.Timing.Heartbeat/4, nil
			}
			again = time.After(wait)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-again:
		}
	}
}

// fitElectionTimeout has a candidate wait for as long as slow disks need to record their votes.
func (s *Store) fitElectionTimeout(ctx context.Context) {
	have := s.raft.ReloadableConfig()
	want := max(s.cfg.Timing.Election, have.HeartbeatTimeout, s.disk.voteWrites.electionTime())
	if want == have.ElectionTimeout {
		return
	}
	if err := s.reloadRaftConfig(func(c *raft.ReloadableConfig) { c.ElectionTimeout = want }); err != nil {
		s.log.WarnContext(ctx, "cannot adapt the election timeout to the disk", "err", err)
	}
}

// successionTimeout bounds the wait for the other voters. It is over at once if all but the
// leader answer.
const successionTimeout = 200 * time.Millisecond

// callSuccessor asks all other voters whether they miss the leader, too. If a majority does,
// the one with most of the log is told to stand for election, as by a leader that hands over
// (Raft thesis, 3.10). All voters ask, and one of them tells it: so it is told once.
func (s *Store) callSuccessor(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, successionTimeout)
	defer cancel()
	voters := s.members.voterIDs()
	if !slices.Contains(voters, s.cfg.ServerID) {
		return
	}
	conditions := s.quorum.askAll(ctx, withoutServer(voters, s.leader.leaderID()))
	if successor, teller := chooseSuccessor(conditions, s.cfg.Timing.Heartbeat/2, len(voters)); teller == s.cfg.ServerID {
		s.tellToStand(ctx, successor)
	}
}

// tellToStand sends a voter TimeoutNow.
func (s *Store) tellToStand(ctx context.Context, successor member.ServerID) {
	at, known := s.members.addressOf(successor)
	if !known {
		return
	}
	request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
	err := repeatOnStaleConn(func() error {
		return s.transport.TimeoutNow(raft.ServerID(successor), raftAddress(successor, at), request, &raft.TimeoutNowResponse{})
	})
	if err != nil {
		s.log.DebugContext(ctx, "cannot notify a successor of the store's leader", "server", string(successor), "err", err)
	}
}

// chooseSuccessor returns who is to stand for election, and who tells it; nobody unless a
// majority of so many voters has missed the leader for the time and no election is under
// way. All that know the same choose the same.
func chooseSuccessor(conditions map[member.ServerID]Condition, missedFor time.Duration, voters int) (successor, teller member.ServerID) {
	for _, c := range conditions {
		if c.Electing && !c.cannotWrite() {
			return "", "" // another candidate would end that election
		}
	}
	missing := rankByLog(conditions, missedFor)
	if len(missing) < 2 || len(missing) <= voters/2 {
		return "", "" // a single voter elects itself
	}
	return missing[0], slices.Min(missing[1:])
}

// rankByLog returns the servers that have missed a leader for the time and can write down a vote,
// the one with most of the log first; of equals a full peer before a witness.
func rankByLog(conditions map[member.ServerID]Condition, missedFor time.Duration) []member.ServerID {
	var out []member.ServerID
	for id, c := range conditions {
		if c.Leaderless >= missedFor && !c.cannotWrite() {
			out = append(out, id)
		}
	}
	class := map[bool]int{true: 1}
	slices.SortFunc(out, func(a, b member.ServerID) int {
		return cmp.Or(conditions[b].LogEnd.Compare(conditions[a].LogEnd), class[a.IsWitness()]-class[b.IsWitness()], cmp.Compare(a, b))
	})
	return out
}

func withoutServer(ids []member.ServerID, id member.ServerID) []member.ServerID {
	return slices.DeleteFunc(slices.Clone(ids), func(one member.ServerID) bool { return one == id })
}
