package raftstore

import (
	"context"

	"skein.dev/skein/api/member"
	"skein.dev/skein/raftstore/fsm"
)

// raiseFeatureLevel raises the mesh's feature level to the newest that the programs of all
// peers understand, while this peer leads. Once that is all that its own program knows, it is
// done.
func (s *Store) raiseFeatureLevel(ctx context.Context, t *leaderTerm) {
	select {
	case <-t.committed:
	case <-ctx.Done():
		return
	}
	for {
		reports := s.reported.Next()
		var servers []member.ServerID
		for _, srv := range s.members.raftServers() {
			servers = append(servers, member.ServerID(srv.ID))
		}
		st := s.machine.State()
		if st.Level >= s.cfg.Limits.FeatureLevel {
			return
		}
		if common := s.reports.CommonFeatureLevel(fullServers(servers)); common > st.Level && st.Incarnation != "" {
			s.log.InfoContext(ctx, "all peers support a higher feature level, enabling it", "featureLevel", common)
			s.commitCommand(ctx, fsm.Command{Level: common})
		}
		select {
		case <-ctx.Done():
			return
		case <-reports:
		}
	}
}
