package raftstore

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/role"
	"skein.dev/skein/raftstore/fsm"
)

// Network is one kind of connection between peers. The zero value has none,
// which is enough for a store of a single peer.
type Network struct {
	// Listener yields the connections other peers made. Each must implement
	// [Identified]; one that does not is closed.
	Listener net.Listener
	// Dial connects to the peer id at address, and fails if another
	// server answers there. Its connections implement [Identified] too.
	Dial func(ctx context.Context, id member.ServerID, address string) (net.Conn, error)
}

// Identified is a connection whose far end has proven its identity, for instance
// by a certificate.
type Identified interface {
	RemoteServerID() member.ServerID
}

// Storage keeps raft's log, votes and snapshots.
type Storage struct {
	Logs      raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	Close     func() error
}

// Timing sets raft's timeouts and those of the leader's duties. The defaults
// replace a dead leader within three seconds on a loaded machine of two cores.
type Timing struct {
	Heartbeat         time.Duration // 0: one second without a heartbeat has another leader elected
	Election          time.Duration // 0: one second
	Lease             time.Duration // 0: 700ms without a majority end a leadership
	ReportInterval    time.Duration // 0: 500ms between a peer's reports to the leader
	RoleTimeout       time.Duration // 0: 2s without a report cost a holder its role
	VoterTimeout      time.Duration // 0: 50s without a report make a voter count as dead
	GracePeriod       time.Duration // 0: 10s for a new holder, or under a new leader, to begin reporting
	LeaderlessTimeout time.Duration // 0: 5s without a leader fail what waits
}

// Config configures a Store. The zero value of a field that is not marked as
// required means its default.
type Config struct {
	// Dir is the data directory; required unless Storage and ServerID are given.
	Dir string
	// ServerID defaults to the one minted with Dir (see [ServerID]). Open fails
	// with ErrLost if Dir is not, or no longer, that server's.
	ServerID member.ServerID
	// Name is the peer's name, under which it holds roles. Required.
	Name member.Name
	// Address is the one at which other peers dial this one; empty: none does.
	Address string
	// Bootstrap founds a cluster of this one peer if the storage is empty.
	// Without it an empty peer waits until a leader adds it.
	Bootstrap bool
	// Declines are the roles that this peer never holds. The leader uses this
	// list of its own until SetMembers replaces it.
	Declines []role.Name
	// Raft connects peers for raft's messages, PeerRPC for all others.
	Raft, PeerRPC Network
	// WitnessKeys returns secrets of 32 bytes that all full peers have: the first one encrypts
	// what a witness is sent, all decrypt what comes back from it. Nil: no witness gets entries.
	WitnessKeys func() [][]byte
	// ListReached returns the peers to which a witness is connected, for its [Condition]; may be nil.
	ListReached func() []member.ServerID
	// Log is nil to discard.
	Log *slog.Logger
	// Limits bound the history.
	Limits fsm.Limits
	// OnTrial reports whether this peer may yet go back to an older program. So long the mesh
	// does not raise its feature level. Nil: never.
	OnTrial func() bool
	// Timing paces elections and reports.
	Timing Timing
	// SnapshotBytes of log make a snapshot; 0: 64 MiB, of a witness 8.
	SnapshotBytes int
	// Queue is the most proposals that may wait on this peer; 0: 4,096.
	Queue int
	// Storage replaces the files in Dir.
	Storage *Storage
}

func (c Config) withDefaults() (Config, error) {
	if c.Name == "" {
		return c, errors.New("raftstore: config: no name")
	}
	if c.Dir == "" && (c.Storage == nil || c.ServerID == "") {
		return c, errors.New("raftstore: config: no data directory")
	}
	if (c.Raft.Listener == nil) != (c.PeerRPC.Listener == nil) {
		return c, errors.New("raftstore: config: Raft and PeerRPC must both have a network, or neither")
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	c.Address = cmp.Or(c.Address, "none")
	if c.ServerID.IsWitness() {
		c.SnapshotBytes = cmp.Or(c.SnapshotBytes, witnessSnapshotBytes)
	}
	c.SnapshotBytes = cmp.Or(c.SnapshotBytes, 64<<20)
	c.Queue = cmp.Or(c.Queue, 4096)
	c.Limits.Age = cmp.Or(c.Limits.Age, 5*time.Minute)
	c.Limits.FeatureLevel = cmp.Or(c.Limits.FeatureLevel, fsm.MaxLevel)
	t := &c.Timing
	t.Heartbeat = cmp.Or(t.Heartbeat, time.Second)
	t.Election = cmp.Or(t.Election, time.Second)
	t.Lease = cmp.Or(t.Lease, 700*time.Millisecond)
	t.ReportInterval = cmp.Or(t.ReportInterval, 500*time.Millisecond)
	t.RoleTimeout = cmp.Or(t.RoleTimeout, 2*time.Second)
	t.VoterTimeout = cmp.Or(t.VoterTimeout, 50*time.Second)
	t.GracePeriod = cmp.Or(t.GracePeriod, 10*time.Second)
	t.LeaderlessTimeout = cmp.Or(t.LeaderlessTimeout, 5*time.Second)
	return c, nil
}

func (c Config) raftConfig() *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.ServerID)
	// Raft's own timers only help where [Store.replaceSilentLeader] does not get through, and
	// must not be in its way. A leader's heartbeats follow from them: 4 to 7 a second.
	r.HeartbeatTimeout = 3 * c.Timing.Heartbeat / 2
	r.ElectionTimeout = max(c.Timing.Election, r.HeartbeatTimeout)
	r.LeaderLeaseTimeout = c.Timing.Lease
	// Followers are told the commit index at once (push.go). This is only for
	// those that missed it, or come back to a silent mesh; raft's own 50 ms made
	// two thirds of an idle leader's CPU time.
	r.CommitTimeout = c.Timing.Heartbeat
	// Our entries hold up to 1 MiB of transactions each, so what a leader
	// packs into one message is bounded by few of them.
	r.MaxAppendEntries = 64
	// Unbuffered: what is in raft's buffer when it shuts down is never
	// answered. Our own queue batches.
	r.BatchApplyCh = false
	r.ShutdownOnRemove = false
	// Snapshots are taken by bytes of log (snapshot.go), never by count.
	r.SnapshotThreshold = 1 << 62
	r.SnapshotInterval = 24 * time.Hour
	r.NoSnapshotRestoreOnStart = true
	r.NoLegacyTelemetry = true
	r.Logger = newRaftLogger(c.Log)
	return r
}
