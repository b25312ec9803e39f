// Package status defines the output of `skein status` and of the API path
// /mesh/v1/status: what one peer knows of the mesh, and what that means.
//
// Its invariant: the JSON form is a promise to programs; fields are added,
// never renamed or removed.
package status

import (
	"slices"
	"time"

	"skein.dev/skein/api/member"
)

// Path is the API path at which every peer serves its Mesh.
const Path = "/mesh/v1/status"

// Mesh is the mesh as the answering peer sees it.
type Mesh struct {
	// Cluster is the cluster's id.
	Cluster string `json:"cluster"`
	// Healthy says that no peer has a trouble, all voters answer, and the store is not full.
	Healthy bool `json:"healthy"`
	// Outlook says in a sentence what one more loss would cost, or why nothing
	// can be written.
	Outlook string `json:"outlook"`
	// Tolerates is how many voters may be lost before nothing can be written.
	Tolerates int `json:"tolerates"`
	// Revision is the newest one the answering peer has applied.
	Revision int64 `json:"revision"`
	// Quorum says that the answering peer could make a linearizable read.
	Quorum bool `json:"quorum"`
	// Leaders are names of peers, empty where there is no leader.
	Leaders Leaders `json:"leaders"`
	Peers   []Peer  `json:"peers"`
	// Witnesses only vote. There is at most one, and for a moment the one that was removed.
	Witnesses []Peer `json:"witnesses,omitempty"`
	// Answered names the peer this status comes from; empty: no peer answered,
	// and all there is comes from the machine where the question was asked.
	Answered string `json:"answered"`
	// VIP is nil if the API has no virtual address.
	VIP *VIP `json:"vip,omitempty"`
	// Backups is nil if the mesh makes none by itself.
	Backups *Backups `json:"backups,omitempty"`
	// Name is the mesh's in its cluster set, and Links are the others there; both are empty if it has no link.
	// Their troubles do not count for Healthy.
	Name  string `json:"name,omitempty"`
	Links []Link `json:"links,omitempty"`
	// Rotation says how far the replacement of the mesh's keys is while it is under way.
	Rotation string `json:"rotation,omitempty"`
	// Upgrading names the peer that restarts for `skein upgrade` at the moment.
	Upgrading string `json:"upgrading,omitempty"`
	// Store holds figures of the answering peer's log and replica.
	Store Store `json:"store"`
}

// VIP is the virtual address of the API.
type VIP struct {
	// Address is host:port.
	Address string `json:"address"`
	// Peer answers there; empty: none does.
	Peer string `json:"peer"`
}

// Machines returns the peers and after them the witnesses.
func (m *Mesh) Machines() []Peer { return slices.Concat(m.Peers, m.Witnesses) }

// Backups is how it goes with the mesh's own backups.
type Backups struct {
	Location string `json:"location"`
	// Newest is when the newest one was made; the zero time before the first.
	Newest time.Time `json:"newest,omitzero"`
	// Problem is why there is none as new as there should be.
	Problem string `json:"problem,omitempty"`
}

// Leaders names the holder of each leadership.
type Leaders struct {
	Store       string `json:"store"`
	Scheduler   string `json:"scheduler"`
	Controllers string `json:"controllers"`
}

// Peer is one machine of the mesh.
type Peer struct {
	Name     string `json:"name"`
	ServerID string `json:"serverID,omitempty"`
	Address  string `json:"address"`
	// Here marks the machine where the question was asked.
	Here bool `json:"here,omitempty"`
	// Status is in the words of `kubectl get nodes`: Ready or NotReady, and
	// with ",SchedulingDisabled" if the Node is cordoned.
	Status      string    `json:"status"`
	StatusSince time.Time `json:"statusSince,omitzero"`
	// Troubles are why the peer is unwell; a peer that is well has none.
	Troubles []Trouble `json:"troubles,omitempty"`

	// Health is a member.State, Since when the answering peer saw it begin.
	Health string    `json:"health"`
	Since  time.Time `json:"since,omitzero"`
	// Raft is "leader", "voter", "non-voter" or "none".
	Raft string `json:"raft"`
	// Vote says in a few words whether the peer votes in the store, and why not; empty if
	// no leader says so.
	Vote string `json:"vote,omitempty"`
	// Answers says that its store answered the answering peer's question.
	Answers bool `json:"answers"`
	// Stranger says that it runs but is not on record: it has left the mesh or
	// was removed.
	Stranger bool `json:"stranger,omitempty"`
	// SecondCluster says that the mesh was recovered twice, and that this peer is in the other
	// of the two clusters.
	SecondCluster bool `json:"secondCluster,omitempty"`
	// Diverged says that its data differ from those of the store's leader; it
	// gives them up.
	Diverged bool `json:"diverged,omitempty"`
	// Frozen is why it applies nothing more: its program is older than the log.
	Frozen string `json:"frozen,omitempty"`
	// Ready is the Node's Ready condition.
	Ready bool `json:"ready"`
	// FencedAt is when the pods of a lost machine that must not run twice had certainly ended,
	// or will have.
	FencedAt time.Time `json:"fencedAt,omitzero"`
	// Cordoned says that the Node takes no new pods by an operator's wish.
	Cordoned bool `json:"cordoned,omitempty"`
	// Conditions are the Node's.
	Conditions []Condition `json:"conditions,omitempty"`
	// APIOnly says that the peer is only an API server and has no Node.
	APIOnly bool `json:"apiOnly,omitempty"`
	// Worker says that the machine runs pods and has no replica of the cluster's state.
	Worker bool `json:"worker,omitempty"`
	// Witness says that the machine is among Mesh.Witnesses.
	Witness bool `json:"witness,omitempty"`
	// Unreached are peers that answer, and to which a witness is not connected.
	Unreached []string `json:"unreached,omitempty"`
	// SeesDead are the full peers that this one takes for dead, by its own account, if it answers.
	SeesDead []member.Name `json:"seesDead,omitempty"`
	// Disk is the file system with the peer's data, if it answers.
	Disk *Disk `json:"disk,omitempty"`
	// Clock is the time on its machine when it answered.
	Clock time.Time `json:"clock,omitzero"`
	// CertificateExpires is when its certificate would end if it were not renewed, which it is at
	// half of its life. It is known of the answering peer.
	CertificateExpires time.Time `json:"certificateExpires,omitzero"`
	// LogEnd is how far the log of its store reaches, if it answers.
	LogEnd *member.LogEnd `json:"logEnd,omitempty"`
	// Log is the daemon's log on the peer's machine, if it answers.
	Log     string `json:"log,omitempty"`
	Version string `json:"version"`
	// Daemon is set by `skein status` on the peer's own machine if the daemon does not
	// answer there.
	Daemon *Daemon `json:"daemon,omitempty"`
}

// Trouble is one reason why a peer is unwell, and what to do.
type Trouble struct {
	// Reason is one of the constants below, or that of a Node's condition.
	Reason string `json:"reason"`
	// Message says what is wrong, to be read after the peer's name.
	Message string `json:"message"`
	// Remedy says what to do; commands in it stand between backticks.
	Remedy string `json:"remedy,omitempty"`
}

// The reasons of troubles that are no conditions of the Node.
const (
	Dead          = "Dead"
	Stopped       = "Stopped"
	DaemonDown    = "DaemonDown"
	DaemonCrashes = "DaemonCrashes"
	DaemonHangs   = "DaemonHangs"
	Silent        = "Silent"
	HasLeft       = "HasLeft"
	NoNode        = "NoNode"
	Cordoned      = "Cordoned"
	DiskFull      = "DiskFull"
	DiskFails     = "DiskFails"
	ClockWrong    = "ClockWrong"
	OldProgram    = "OldProgram"
	DataDiffer    = "DataDiffer"
	SecondCluster = "SecondCluster"
)

// Condition is one of a Node's.
type Condition struct {
	Type    string    `json:"type"`
	Status  string    `json:"status"`
	Reason  string    `json:"reason,omitempty"`
	Message string    `json:"message,omitempty"`
	Since   time.Time `json:"since,omitzero"`
}

// Disk holds size and free space of a file system.
type Disk struct {
	FreeBytes uint64 `json:"freeBytes"`
	SizeBytes uint64 `json:"sizeBytes"`
	// Full says that the last write to the store's log found no space.
	Full bool `json:"full,omitempty"`
	// Error says why that write failed otherwise.
	Error string `json:"error,omitempty"`
}

// Daemon is the state of a peer's daemon as its guard reports it.
type Daemon struct {
	// State is "running", "stopped", "crashing", or "off" where no guard runs.
	State string    `json:"state"`
	Since time.Time `json:"since,omitzero"`
	// LastWords are the last line that a daemon that ended has written.
	LastWords string `json:"lastWords,omitempty"`
}

// Store counts what the answering peer wrote to its log since it started, and what its replica holds.
type Store struct {
	Appends     uint64 `json:"appends"`
	Bytes       uint64 `json:"bytes"`
	Incarnation string `json:"incarnation"`
	Hash        string `json:"hash"`
	// Voters are the server ids that decide, as far as the answering peer knows.
	Voters []string `json:"voters"`
	// Frozen is why the answering peer applies nothing more: its program is
	// older than the log.
	Frozen string `json:"frozen,omitempty"`
	// UsedBytes count against QuotaBytes, which is 0 if there is no quota.
	UsedBytes  int64 `json:"usedBytes,omitempty"`
	QuotaBytes int64 `json:"quotaBytes,omitempty"`
}
