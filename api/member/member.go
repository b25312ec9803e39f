// Package member is the vocabulary of membership: which peers belong to the mesh and
// in which state each is.
//
// Its invariant: a peer is Dead only after probes confirmed it; gossip alone
// makes it Suspect.
package member

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Name is a peer's name: a DNS label that is also its Node's name.
type Name string

// ServerID identifies one data directory of a peer in raft. It is minted with
// the directory and never reused.
type ServerID string

// WitnessPrefix begins the server id of a witness, and no other.
const WitnessPrefix = "witness-"

// IsWitness reports whether the server is a witness: it votes and keeps the end of the log,
// encrypted, but has no state. The id says so, for records may be behind the log.
func (id ServerID) IsWitness() bool { return strings.HasPrefix(string(id), WitnessPrefix) }

// State says whether a peer runs, as far as another peer can tell.
type State string

// The states of a peer.
const (
	Alive      State = "Alive"      // answers
	Suspect    State = "Suspect"    // gossip misses it, probes have not confirmed
	Stopped    State = "Stopped"    // its daemon said that it comes back; its containers go on
	Restarting State = "Restarting" // its guard lives, its daemon does not answer or keeps crashing
	Dead       State = "Dead"       // confirmed by probes of peer and guard
	Left       State = "Left"       // said goodbye
)

// One of the role labels is on every Node that is a peer: each full peer is part of the control
// plane. Kubelets may not set them themselves.
const (
	ControlPlaneLabel = "node-role.kubernetes.io/control-plane"
	WorkerLabel       = "node-role.kubernetes.io/worker"
)

// DiskFailsTaint keeps new pods off a peer that cannot write its log: its replica stands still,
// so its kubelet would never hear of them. The pods that it has run on.
const DiskFailsTaint = "mesh.skein.dev/disk-fails"

// Peer is one member as this peer sees it now.
type Peer struct {
	Name      Name
	ServerID  ServerID
	Addresses []netip.Addr // at least one; the first is the one peers dial
	Zone      string
	Version   string
	Worker    bool // it has no replica and serves no API
	State     State
	// Since is when State was entered, by this peer's clock. An absence that
	// began as a crash or a planned stop counts from there.
	Since time.Time
	// Seen is when a peer that is not Alive last was, by this peer's clock; zero:
	// not since this peer started.
	Seen time.Time
}

// Contact is what a peer's store knows of its connection with another peer. Times are by this peer's
// clock; zero: never.
type Contact struct {
	// Address is the host:port at which the store dials the peer.
	Address string
	// Heard is when its last message came, Read when it last asked for a linearizable read.
	Heard, Read time.Time
	// Frozen says that its replica stands still, and none of its reads succeeds.
	Frozen bool
}

// LogEnd is the position of the last entry in the log of a peer's store.
type LogEnd struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Compare returns -1, 0 or 1 if a log that ends at e has less than one that ends at other, as
// much, or more: the later term has more, at one term the higher index (Raft thesis, 3.6.1).
func (e LogEnd) Compare(other LogEnd) int {
	return cmp.Or(cmp.Compare(e.Term, other.Term), cmp.Compare(e.Index, other.Index))
}

// MaxClockSkew is the largest difference between the clocks of two peers. Beyond it a peer
// refuses the tokens that others issue to pods, as not valid yet.
const MaxClockSkew = time.Minute

// StopGrace bounds the state Stopped. During it the peer's Node stays Ready and its
// pods keep their traffic, though the daemon does not run.
const StopGrace = 40 * time.Second

// RestartGrace is the time after which a peer that is Restarting counts as not ready.
// It never counts as dead while its guard answers.
const RestartGrace = 30 * time.Second

// Overdue reports whether p has been Restarting for longer than RestartGrace
// at now: from then on it is to be treated as not ready.
func (p Peer) Overdue(now time.Time) bool {
	return p.State == Restarting && !now.Before(p.Since.Add(RestartGrace))
}

// Find returns the peer of a node from a membership sorted by name, nil if there is none.
func Find(peers []Peer, node string) *Peer {
	i, ok := slices.BinarySearchFunc(peers, Name(node), func(p Peer, name Name) int { return cmp.Compare(p.Name, name) })
	if !ok {
		return nil
	}
	return &peers[i]
}

// View gives the states of all peers. Implementations are safe for concurrent use.
type View interface {
	// Peers returns all known members sorted by name, the peer itself
	// included; the slice is the caller's.
	Peers() []Peer
	// Changed returns a channel that is closed at the next change after the
	// call, a restart that becomes overdue included; take it before Peers, so
	// that nothing is missed.
	Changed() <-chan struct{}
}
