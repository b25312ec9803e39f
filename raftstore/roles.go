package raftstore

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/store"
	"skein.dev/skein/raftstore/decide"
	"skein.dev/skein/raftstore/fsm"
)

// Assignments returns the holder of each role, as this replica knows it, sorted by
// role. A role that was never assigned is missing.
func (s *Store) Assignments() []role.Assignment {
	var out []role.Assignment
	for _, a := range s.machine.State().Roles() {
		out = append(out, a.Assignment)
	}
	return out
}

// AssignedAt returns the revision at which a role was last assigned, 0 if never. Its
// holder decides nothing before it has seen the data at that revision: they contain
// all that the last holder wrote.
func (s *Store) AssignedAt(name role.Name) store.Revision {
	return s.machine.State().Role(name).Revision
}

// RoleChanged returns a channel that is closed at the next change of an
// assignment; take it before Assignments.
func (s *Store) RoleChanged() <-chan struct{} { return s.rolesChanged.Next() }

// ReportProgress says that the holder of a role does its work. A holder that does
// not say so every 500 ms loses the role after some seconds.
func (s *Store) ReportProgress(name role.Name, epoch uint64) {
	s.roleProgress.recordProgress(name, epoch)
}

// Resign gives a role back, because its holder stops or has panicked: the role
// goes to another peer, if there is one. Resign returns when the leader knows.
func (s *Store) Resign(ctx context.Context, name role.Name, epoch uint64) error {
	b, err := json.Marshal(role.Fence{Role: name, Epoch: epoch})
	if err != nil {
		return fmt.Errorf("resign %s: %w", name, err)
	}
	for {
		leader := s.leader.leaderID()
		switch leader {
		case "":
			err = store.ErrNoQuorum
		case s.cfg.ServerID:
			err = s.handleResign(leader, b)
		default:
			_, err = s.peerRPC.callPeer(ctx, leader, callResign, b)
		}
		if err == nil || s.isClosed() {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("resign %s: %w", name, err)
		case <-s.closed:
			return store.ErrClosed
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// handleResign is the leader's side of Resign. Only the present holder can resign,
// and only the present epoch.
func (s *Store) handleResign(from member.ServerID, payload []byte) error {
	var f role.Fence
	if json.Unmarshal(payload, &f) != nil {
		return errRefused
	}
	if s.term.Load() == nil {
		return errNotLeader
	}
	name, ok := s.members.nameOf(from)
	if !ok {
		return errRefused
	}
	if a := s.machine.State().Role(f.Role); a.Epoch == f.Epoch && a.Holder == string(name) {
		s.reports.Release(f, name, time.Now())
		s.reported.Notify()
	}
	return nil
}

// reconcileRoles assigns the roles while this peer leads. [decide.Roles] says to
// which peer.
func (s *Store) reconcileRoles(ctx context.Context, t *leaderTerm) {
	select {
	case <-t.committed:
	case <-ctx.Done():
		return
	}
	last := map[role.Name]fsm.Assigned{}
	seen := map[role.Name]time.Time{} // when this leader first saw the assignments in last
	for {
		reports, members := s.reported.Next(), s.members.nextChange()
		st := s.machine.State()
		now := time.Now()
		for _, a := range st.Roles() {
			if last[a.Role] != a {
				last[a.Role], seen[a.Role] = a, now
			}
		}
		roles := decide.Roles{
			Now: now, TermStart: t.start, Timeout: s.cfg.Timing.RoleTimeout, Grace: s.cfg.Timing.GracePeriod,
			Leader: s.cfg.Name, Peers: s.reports.RolePeers(s.members.listMembers()),
			Holdings: s.reports.Holdings(st.Roles(), seen),
		}
		if a, ok := roles.Next(); ok && st.Incarnation != "" {
			s.log.InfoContext(ctx, "assigning role", "role", string(a.Role), "holder", a.Holder, "epoch", a.Epoch+1)
			s.commitCommand(ctx, fsm.Command{Assign: &a})
			if s.machine.State() != st {
				if !roles.HolderWorks(a.Role) {
					s.reports.Release(role.Fence{Role: a.Role, Epoch: a.Epoch}, member.Name(st.Role(a.Role).Holder), now)
				}
				continue
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-reports:
		case <-members:
		case <-time.After(roles.NextLook(s.cfg.Timing.ReportInterval)):
		}
	}
}
