package raftstore

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
)

// Condition is the state of a peer's store by that peer's own account.
type Condition struct {
	// Full says that its last write to the log found no space.
	Full bool `json:"full,omitempty"`
	// DiskError says why its last write to the log failed otherwise.
	DiskError string `json:"diskError,omitempty"`
	// Clock is the time on its machine.
	Clock time.Time `json:"clock,omitzero"`
	// Free and Size are bytes of the file system with its data; 0: unknown.
	Free uint64 `json:"free,omitempty"`
	Size uint64 `json:"size,omitempty"`
	// Dir is its data directory.
	Dir string `json:"dir,omitempty"`
	// Frozen is the reason for which it applies nothing more, empty if it does.
	Frozen string `json:"frozen,omitempty"`
	// LogEnd is how far its log reaches.
	LogEnd member.LogEnd `json:"logEnd"`
	// Leaderless is for how long it has heard nothing from a leader; 0 if it leads.
	Leaderless time.Duration `json:"leaderless,omitempty"`
	// Electing is set while it takes part in an election that may still succeed.
	Electing bool `json:"electing,omitempty"`
	// Diverged are the peers whose data differ from its own, if it leads.
	Diverged []member.ServerID `json:"diverged,omitempty"`
	// Reached are the peers to which a witness is connected.
	Reached []member.ServerID `json:"reached,omitempty"`
	// Dead are the members that it has probed and found dead.
	Dead []member.Name `json:"dead,omitempty"`
	// Votes says for each server whether it votes and why, if this one leads.
	Votes map[member.ServerID]string `json:"votes,omitempty"`
}

// ConditionOf asks a peer, perhaps this one, for the condition of its store. It needs
// no quorum.
func (s *Store) ConditionOf(ctx context.Context, id member.ServerID) (c Condition, answers bool) {
	if id == s.cfg.ServerID {
		return s.localCondition(), true
	}
	b, err := s.peerRPC.callPeer(ctx, id, callCondition, nil)
	if errors.Is(err, errRefused) {
		return c, true // its program is older than this question
	}
	return c, err == nil && json.Unmarshal(b, &c) == nil
}

// CheckDisk returns the error of this peer's last write to its log, nil if that succeeded.
func (s *Store) CheckDisk() error { return s.disk.lastError() }

// FailingDisks says of each peer whether it fails to write its log, as far as that is known. It
// returns nothing unless this peer leads. Peers that do not report are asked: one that cannot
// write down a new term knows no leader to report to.
func (s *Store) FailingDisks(ctx context.Context) map[member.Name]bool {
	t := s.term.Load()
	if t == nil {
		return nil
	}
	var living, unheard []member.ServerID
	for _, m := range s.members.listMembers() {
		if !m.Dead {
			living = append(living, m.ServerID)
		}
	}
	for id, silent := range s.reports.Silent(living, s.cfg.ServerID, t.start, time.Now(), s.cfg.Timing.RoleTimeout) {
		if silent {
			unheard = append(unheard, id)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.ReportInterval)
	defer cancel()
	failing := s.reports.Full()
	for id, c := range s.quorum.askAll(ctx, unheard) {
		failing[id] = c.cannotWrite()
	}
	out := map[member.Name]bool{}
	for id, fails := range failing {
		if name, ok := s.members.nameOf(id); ok && !id.IsWitness() {
			out[name] = fails
		}
	}
	return out
}

func (c Condition) cannotWrite() bool { return c.Full || c.DiskError != "" }

func (s *Store) localCondition() Condition {
	st := s.Status()
	c := Condition{Full: s.disk.isFull(), Frozen: st.Frozen, Diverged: st.Diverged, Dir: s.cfg.Dir, Clock: time.Now()}
	if err := s.disk.lastError(); err != nil && !isNoSpace(err) {
		c.DiskError = err.Error()
	}
	if s.raft.State() != raft.Leader {
		c.Leaderless, c.Electing = time.Since(s.raft.LastContact()), s.disk.voteWrites.isElecting()
	}
	if t := s.term.Load(); t != nil {
		c.Votes = s.assessVoters(t).Explain()
	}
	if s.cfg.ListReached != nil {
		c.Reached = s.cfg.ListReached()
	}
	for _, m := range s.members.listMembers() {
		if m.Dead && m.Name != "" {
			c.Dead = append(c.Dead, m.Name)
		}
	}
	c.LogEnd = s.logEnd()
	c.Free, c.Size = s.diskSpace()
	return c
}

// logEnd returns where the log ends, or the snapshot if no entry follows that.
func (s *Store) logEnd() member.LogEnd {
	stats := s.raft.Stats() // raft tells the terms in no other way
	read := func(name string) uint64 {
		n, _ := strconv.ParseUint(stats[name], 10, 64)
		return n
	}
	return member.LogEnd{
		Index: max(read("last_log_index"), read("last_snapshot_index")), Term: max(read("last_log_term"), read("last_snapshot_term")),
	}
}

// diskSpace returns bytes of the file system with the data; 0: unknown.
func (s *Store) diskSpace() (free, size uint64) {
	var fs syscall.Statfs_t
	if s.cfg.Dir == "" || syscall.Statfs(s.cfg.Dir, &fs) != nil {
		return 0, 0
	}
	return fs.Bavail * uint64(fs.Bsize), fs.Blocks * uint64(fs.Bsize)
}
