package report

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	listers "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/api/rotation"
	"skein.dev/skein/api/status"
	"skein.dev/skein/api/store"
	"skein.dev/skein/backup"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/apinames"
	"skein.dev/skein/internal/mesh/fence"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/trial"
	"skein.dev/skein/raftstore"
)

// The timeouts of the status' questions to peers that are Alive, and to all others.
const (
	patience   = 2 * time.Second
	impatience = 300 * time.Millisecond
)

// Store is the replicated store, as far as it reports on itself and on other servers.
type Store interface {
	store.Store
	Status() raftstore.Status
	Assignments() []role.Assignment
	ConditionOf(context.Context, member.ServerID) (c raftstore.Condition, answers bool)
}

// Roster has the machines on record, as this replica knows them.
type Roster interface {
	AddressesByName() map[member.Name]string
	IsAPIOnly(name string) bool
}

// Server answers `skein status`. It reads nothing that needs a quorum. All fields are required.
type Server struct {
	Self        member.Name
	Cluster     string
	Port        int // of the API
	FencingTime time.Duration

	Store   Store
	View    member.View
	Roster  Roster
	Nodes   listers.NodeLister
	Backups *backup.Server

	// MeasureStore returns the bytes that the store has, and may have.
	MeasureStore func() (used, quota int64)
	// FirstExpiry returns when the first of this peer's certificates expires.
	FirstExpiry func() time.Time
	// OwnConditions returns what this peer knows by itself of its Node.
	OwnConditions func(now time.Time) []corev1.NodeCondition
	// Links returns the links to other meshes.
	Links func() status.Links
	// Witnesses returns their rows, given those of the peers and the leader's word on each server.
	Witnesses func(context.Context, []status.Peer, map[member.ServerID]string) []status.Peer
	// IsOfSibling reports whether a server was found in a second cluster.
	IsOfSibling func(member.ServerID) bool
	Log         *slog.Logger
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(s.collectStatus(r.Context())); err != nil {
		s.Log.DebugContext(r.Context(), "cannot send the status", "err", err)
	}
}

func (s *Server) collectStatus(ctx context.Context) *status.Mesh {
	peers := s.View.Peers()
	quorum, conditions := s.askPeers(ctx, peers)
	st := s.Store.Status()
	m := &status.Mesh{
		Cluster: s.Cluster, Answered: string(s.Self), Revision: int64(st.Revision), VIP: apinames.DescribeVIP(s.Store.Local(), s.Port),
		Quorum: quorum || st.Frozen != "" && st.Quorum, // a frozen replica never catches up with a read
		Store: status.Store{
			Appends: st.Appends, Bytes: st.Bytes, Incarnation: st.Incarnation, Hash: st.Hash, Frozen: st.Frozen,
		},
	}
	m.Store.UsedBytes, m.Store.QuotaBytes = s.MeasureStore()
	m.Upgrading = string(trial.FindTurnHolder(s.Store.Local()))
	links := s.Links()
	m.Name, m.Links = links.Name, links.Links
	for _, a := range s.Store.Assignments() {
		switch a.Role {
		case role.Scheduler:
			m.Leaders.Scheduler = a.Holder
		case role.Controllers:
			m.Leaders.Controllers = a.Holder
		}
	}
	for _, id := range st.Voters {
		m.Store.Voters = append(m.Store.Voters, string(id))
	}
	records := s.Roster.AddressesByName()
	for _, p := range peers {
		address, recorded := records[p.Name]
		if p.State == member.Left && !recorded {
			continue // it is no peer any more
		}
		if address == "" && len(p.Addresses) > 0 {
			address = p.Addresses[0].String()
		}
		if p.ServerID == st.Leader && st.Leader != "" {
			m.Leaders.Store = string(p.Name)
		}
		row := status.Peer{
			Name: string(p.Name), ServerID: string(p.ServerID), Address: address, Version: p.Version,
			Health: string(p.State), Since: p.Since, Stranger: !recorded && len(records) > 0,
			Raft: RaftPart(st, p.ServerID), Vote: conditions[st.Leader].Votes[p.ServerID], APIOnly: s.Roster.IsAPIOnly(string(p.Name)), Worker: p.Worker,
		}
		if p.Name == s.Self {
			row.CertificateExpires = s.FirstExpiry()
		}
		if p.State == member.Dead {
			row.FencedAt = fence.Losses{Store: s.Store}.FindFenced(p.Name, s.FencingTime)
		}
		DescribeStore(&row, p.ServerID, conditions)
		row.SecondCluster = s.IsOfSibling(p.ServerID)
		s.describeNode(&row)
		m.Peers = append(m.Peers, row)
	}
	m.Witnesses, m.Backups = s.Witnesses(ctx, m.Peers, conditions[st.Leader].Votes), s.describeBackups(ctx)
	if r, err := keys.ReadRotation(s.Store.Local()); err == nil && r != nil {
		var now rotation.Status
		if keys.SummarizeRotation(r, &now); now.UnderWay() {
			m.Rotation = now.String()
		}
	}
	m.Diagnose(time.Now())
	return m
}

// describeBackups returns how it goes with the backups, nil if none are made.
func (s *Server) describeBackups(ctx context.Context) *status.Backups {
	st, err := s.Backups.ReadState(ctx)
	if err != nil {
		return &status.Backups{Problem: err.Error()}
	}
	if st.Schedule == nil {
		return nil
	}
	return &status.Backups{Location: st.Schedule.Location, Newest: st.Newest(), Problem: st.Problem}
}

// askPeers finds out whether there is a quorum, and how the stores of the peers are.
func (s *Server) askPeers(ctx context.Context, peers []member.Peer) (quorum bool, conditions map[member.ServerID]raftstore.Condition) {
	within := func(well bool) (context.Context, context.CancelFunc) {
		if well {
			return context.WithTimeout(ctx, patience)
		}
		return context.WithTimeout(ctx, impatience)
	}
	var all sync.WaitGroup
	all.Go(func() {
		ctx, cancel := within(s.Store.Status().Quorum)
		defer cancel()
		_, err := s.Store.Current(ctx)
		quorum = err == nil
	})
	var mu sync.Mutex
	conditions = map[member.ServerID]raftstore.Condition{}
	for _, p := range peers {
		if p.Worker {
			continue // it has no store
		}
		all.Go(func() {
			ctx, cancel := within(p.State == member.Alive)
			defer cancel()
			if c, answers := s.Store.ConditionOf(ctx, p.ServerID); answers {
				mu.Lock()
				defer mu.Unlock()
				conditions[p.ServerID] = c
			}
		})
	}
	all.Wait()
	return quorum, conditions
}

// RaftPart returns the part of a server in raft: leader, voter, non-voter or none.
func RaftPart(st raftstore.Status, id member.ServerID) string {
	switch {
	case id == st.Leader && id != "":
		return "leader"
	case slices.Contains(st.Voters, id):
		return "voter"
	case slices.Contains(st.Nonvoters, id):
		return "non-voter"
	}
	return "none"
}

// DescribeStore adds what the peer said of its store, and the leader of its data.
func DescribeStore(row *status.Peer, id member.ServerID, conditions map[member.ServerID]raftstore.Condition) {
	for _, c := range conditions {
		row.Diverged = row.Diverged || slices.Contains(c.Diverged, id)
	}
	c, answers := conditions[id]
	row.Answers, row.Frozen, row.Clock, row.SeesDead = answers, c.Frozen, c.Clock, c.Dead
	if answers && c.LogEnd.Index > 0 {
		row.LogEnd = &c.LogEnd
	}
	if c.Dir != "" {
		row.Log = filepath.Join(strings.TrimSuffix(c.Dir, datadir.RaftDir), datadir.LogFile)
	}
	if c.Size > 0 || c.Full || c.DiskError != "" {
		row.Disk = &status.Disk{FreeBytes: c.Free, SizeBytes: c.Size, Full: c.Full, Error: c.DiskError}
	}
}

// describeNode adds what the peer's Node says. This peer knows by itself which of
// its parts fail: it may be unable to write that down.
func (s *Server) describeNode(row *status.Peer) {
	own := s.OwnConditions(time.Now())
	if row.Name != string(s.Self) {
		own = nil
	}
	for _, c := range own {
		if c.Status == corev1.ConditionTrue {
			row.Conditions = append(row.Conditions, conditionOf(c))
		}
	}
	node, err := s.Nodes.Get(row.Name)
	if err != nil {
		return // it has none, or none yet
	}
	row.Cordoned = node.Spec.Unschedulable
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady {
			row.Ready = c.Status == corev1.ConditionTrue
		}
		if !slices.ContainsFunc(own, func(o corev1.NodeCondition) bool { return o.Type == c.Type }) {
			row.Conditions = append(row.Conditions, conditionOf(c))
		}
	}
}

func conditionOf(c corev1.NodeCondition) status.Condition {
	return status.Condition{
		Type: string(c.Type), Status: string(c.Status), Reason: c.Reason, Message: c.Message, Since: c.LastTransitionTime.Time,
	}
}
