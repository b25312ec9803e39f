// Package fencing has the protocol by which a pod that must not run twice is replaced
// when its machine is lost: the machine's guard ends it by itself, and the mesh waits
// until that has certainly happened.
//
// The guard runs such pods under a [Lease], which any full peer renews as long as the
// machine is not recorded as lost. A controller records the loss, waits for [LossWait],
// and then deletes the pods. Why no two of a pod ever run is in
// docs/decisions/0019-fencing.md; the test of this package plays it through.
//
// Its invariant: it depends on nothing but the times and events that it is given.
package fencing

import "time"

const (
	// DefaultTime is for how long after its last renewal was asked for a lease is valid.
	DefaultTime = 10 * time.Second
	// MinTime is the shortest that leaves room for an election of the store's leader.
	MinTime = 5 * time.Second
	// KillBudget is the time in which a guard ends all pods once its lease has run out.
	KillBudget = 2 * time.Second
)

// LossWait returns how long after a loss was recorded the pods of that machine have
// certainly ended: their lease of the duration d, which was renewed before that, has run
// out, and the guard has killed them. Clocks may differ by a twentieth in speed.
func LossWait(d time.Duration) time.Duration { return d + KillBudget + d/20 }

// RenewEvery returns how often a lease of the duration d is renewed.
func RenewEvery(d time.Duration) time.Duration { return d / 5 }

// Uptime is a time on a machine's clock that counts from its boot, also while it sleeps
// (CLOCK_BOOTTIME).
type Uptime time.Duration

// Add returns the time d after u.
func (u Uptime) Add(d time.Duration) Uptime { return u + Uptime(d) }

// Lease is the guard's permission to run the pods that must not run twice. The zero value
// has run out, and some of the pods may still run.
//
//	run out, pods may run ── Swept: none found ──► run out, empty ── Renew ──► valid
//	          ▲                                                                  │
//	          └───────────────────────── Until is over ──────────────────────────┘
type Lease struct {
	// Term is when the first renewal of the present row was asked for. It tells the rows
	// apart: between two of them all pods were ended.
	Term Uptime `json:"term"`
	// Until is when it runs out unless it is renewed.
	Until Uptime `json:"until"`
	// Empty says that since it ran out no pod runs.
	Empty bool `json:"empty"`
}

// Valid reports whether pods may run at now.
func (l *Lease) Valid(now Uptime) bool { return now < l.Until }

// Renew takes in that a peer has answered a request of the time asked, and reports whether
// the lease is valid. It is not if the answer came too late, or if pods of an earlier term
// may still run: those must end first.
func (l *Lease) Renew(asked, now Uptime, d time.Duration) bool {
	until := asked.Add(d)
	switch {
	case until <= now:
	case l.Valid(now):
		l.Until = max(l.Until, until)
	case l.Empty:
		*l = Lease{Term: asked, Until: until}
	}
	return l.Valid(now)
}

// Swept takes in whether no pod was found running, by a look that came after the lease had
// run out.
func (l *Lease) Swept(now Uptime, empty bool) {
	if !l.Valid(now) {
		l.Empty = empty
	}
}

// Request asks a full peer to renew the lease. The protocol is a line of JSON each way, any
// number of times on one connection.
type Request struct {
	// Unattended says that no guard runs on the machine: Skein was stopped there, or killed.
	// If it is away for so long that the mesh takes the machine for lost, its pods have to go.
	Unattended bool `json:"unattended,omitempty"`
}

// Answer is the peer's.
type Answer struct {
	Renewed bool `json:"renewed"`
	// Reason says why not.
	Reason string `json:"reason,omitempty"`
}
