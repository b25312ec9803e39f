package daemon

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
	"skein.dev/skein/backup"
	"skein.dev/skein/gossip"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/storequota"
	"skein.dev/skein/raftstore"
)

// The timeouts of the status' questions to peers that are Alive, and to all others.
const (
	patience   = 2 * time.Second
	impatience = 300 * time.Millisecond
)

// statusServer answers `skein status`. It reads nothing that needs a quorum.
type statusServer struct {
	self      member.Name
	cluster   string
	store     *raftstore.Store
	quota     *storequota.Meter
	pool      *gossip.Pool
	nodes     listers.NodeLister
	apiOnly   func(peer string) bool
	records   func() map[member.Name]string // peers on record and their addresses
	certs     *certificates
	troubles  *troubles
	backups   *backup.Server
	links     func() status.Links
	witnesses func(context.Context, []status.Peer, map[member.ServerID]string) []status.Peer
	siblings  *sync.Map // as the peer's
	log       *slog.Logger

	fencingTime time.Duration
	port        int // of the API
}

func (s *statusServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(s.collectStatus(r.Context())); err != nil {
		s.log.DebugContext(r.Context(), "status was not delivered", "err", err)
	}
}

func (s *statusServer) collectStatus(ctx context.Context) *status.Mesh {
	peers := s.pool.Peers()
	quorum, conditions := s.askPeers(ctx, peers)
	st := s.store.Status()
	m := &status.Mesh{
		Cluster: s.cluster, Answered: string(s.self), Revision: int64(st.Revision), VIP: describeVIP(s.store.Local(), s.port),
		Quorum: quorum || st.Frozen != "" && st.Quorum, // a frozen replica never catches up with a read
		Store: status.Store{
			Appends: st.Appends, Bytes: st.Bytes, Incarnation: st.Incarnation, Hash: st.Hash, Frozen: st.Frozen,
		},
	}
	m.Store.UsedBytes, m.Store.QuotaBytes = s.quota.Measure()
	m.Upgrading = string(findTurnHolder(s.store.Local()))
	links := s.links()
	m.Name, m.Links = links.Name, links.Links
	for _, a := range s.store.Assignments() {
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
	records := s.records()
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
			Raft: raftPart(st, p.ServerID), Vote: conditions[st.Leader].Votes[p.ServerID], APIOnly: s.apiOnly(string(p.Name)), Worker: p.Worker,
		}
		if p.Name == s.self {
			row.CertificateExpires = s.certs.firstExpiry()
		}
		if p.State == member.Dead {
			row.FencedAt = losses{s.store}.findFenced(p.Name, s.fencingTime)
		}
		describeStore(&row, p.ServerID, conditions)
		_, row.SecondCluster = s.siblings.Load(p.ServerID)
		s.describeNode(&row)
		m.Peers = append(m.Peers, row)
	}
	m.Witnesses, m.Backups = s.witnesses(ctx, m.Peers, conditions[st.Leader].Votes), s.describeBackups(ctx)
	if r, err := readRotation(s.store.Local()); err == nil && r != nil {
		var now rotation.Status
		if summarizeRotation(r, &now); now.UnderWay() {
			m.Rotation = now.String()
		}
	}
	m.Diagnose(time.Now())
	return m
}

// describeBackups returns how it goes with the backups, nil if none are made.
func (s *statusServer) describeBackups(ctx context.Context) *status.Backups {
	st, err := s.backups.ReadState(ctx)
	if err != nil {
		return &status.Backups{Problem: err.Error()}
	}
	if st.Schedule == nil {
		return nil
	}
	return &status.Backups{Location: st.Schedule.Location, Newest: st.Newest(), Problem: st.Problem}
}

// askPeers finds out whether there is a quorum, and how the stores of the peers are.
func (s *statusServer) askPeers(ctx context.Context, peers []member.Peer) (quorum bool, conditions map[member.ServerID]raftstore.Condition) {
	within := func(well bool) (context.Context, context.CancelFunc) {
		if well {
			return context.WithTimeout(ctx, patience)
		}
		return context.WithTimeout(ctx, impatience)
	}
	var all sync.WaitGroup
	all.Go(func() {
		ctx, cancel := within(s.store.Status().Quorum)
		defer cancel()
		_, err := s.store.Current(ctx)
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
			if c, answers := s.store.ConditionOf(ctx, p.ServerID); answers {
				mu.Lock()
				defer mu.Unlock()
				conditions[p.ServerID] = c
			}
		})
	}
	all.Wait()
	return quorum, conditions
}

// raftPart returns the part of a server in raft: leader, voter, non-voter or none.
func raftPart(st raftstore.Status, id member.ServerID) string {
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

// describeStore adds what the peer said of its store, and the leader of its data.
func describeStore(row *status.Peer, id member.ServerID, conditions map[member.ServerID]raftstore.Condition) {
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
func (s *statusServer) describeNode(row *status.Peer) {
	own := s.troubles.nodeConditions(time.Now())
	if row.Name != string(s.self) {
		own = nil
	}
	for _, c := range own {
		if c.Status == corev1.ConditionTrue {
			row.Conditions = append(row.Conditions, conditionOf(c))
		}
	}
	node, err := s.nodes.Get(row.Name)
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
