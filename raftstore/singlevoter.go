package raftstore

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// skipElectionTimeout has the only voter of a cluster lead at once: there is no other for whose
// heartbeat it could wait, and `skein up` should not take the time of an election.
func (s *Store) skipElectionTimeout(rc *raft.Config, t *peerTransport) error {
	only, err := s.isOnlyVoter(*rc, t)
	if err == nil && only {
		t.triggerElection()
	}
	return err
}

// isOnlyVoter reports whether this peer is the only voter of the configuration on
// disk.
func (s *Store) isOnlyVoter(rc raft.Config, trans raft.Transport) (bool, error) {
	rc.NotifyCh = nil
	used, err := raft.HasExistingState(s.disk, s.disk, s.cfg.Storage.Snapshots)
	if err != nil || !used {
		return false, err
	}
	conf, err := raft.GetConfiguration(&rc, noFSM{}, s.disk, s.disk, s.cfg.Storage.Snapshots, trans)
	if err != nil {
		return false, fmt.Errorf("read configuration: %w", err)
	}
	voters := 0
	for _, srv := range conf.Servers {
		if srv.Suffrage == raft.Voter {
			voters++
			if srv.ID != rc.LocalID {
				return false, nil
			}
		}
	}
	return voters == 1, nil
}

// noFSM is the state machine of a raft that is only asked for its configuration.
type noFSM struct{ raft.FSM }

// Apply implements [raft.FSM].
func (noFSM) Apply(*raft.Log) any { return errors.New("not a replica") }
