package identity

import (
	"slices"
	"time"

	"skein.dev/skein/api/member"
)

// GivenUpAfter is how long the old authorities are trusted after the new ones have begun to
// sign, unless the operator ends it. It is the usual life of a user's certificate.
const GivenUpAfter = 90 * 24 * time.Hour

// RotationRecord is the mesh's last rotation, as all peers have it in the store. There is no
// key in it: those travel from peer to peer.
type RotationRecord struct {
	// Keys is the [Keyring.ID] of the new keys, Generation theirs.
	Keys       string    `json:"keys"`
	Generation int       `json:"generation"`
	Step       Step      `json:"step"`
	Theft      bool      `json:"theft,omitempty"`
	Started    time.Time `json:"started"`
	Since      time.Time `json:"since"` // when the step began
	// Until is when the old keys are given up.
	Until time.Time `json:"until"`
	// Peers are, after a theft, the only ones that get the new keys: those on record at
	// the start. Later the thief may have changed the records.
	Peers []PeerAddress `json:"peers,omitempty"`
}

// Follower is a peer as the leader of a rotation sees it.
type Follower struct {
	Name member.Name
	// Step is the last one that the peer has done, "" if none.
	Step Step
	// Absent says that its daemon does not run.
	Absent bool
	// Worker says that it has only its own key.
	Worker bool
}

// workerGrace is how long each step after a theft waits for workers. They would be locked out,
// but none has a key that lets the thief in.
const workerGrace = 30 * time.Second

// Advance returns the record as it is to be now, and the peers that the next step waits for.
// A rotation goes on without absent peers, which catch up when they are back; after a theft
// it waits for all, because an old key that is left would let the thief in, but not long for
// workers.
func (r RotationRecord) Advance(peers []Follower, now time.Time) (next RotationRecord, waitsFor []member.Name) {
	for _, p := range peers {
		wait := !p.Absent
		if r.Theft {
			wait = !p.Worker || wait && now.Before(r.Since.Add(workerGrace))
		}
		if wait && !p.Step.Reached(r.Step) {
			waitsFor = append(waitsFor, p.Name)
		}
	}
	slices.Sort(waitsFor)
	if len(waitsFor) > 0 || r.Step == StepDone || r.Step == StepSign && now.Before(r.Until) {
		return r, waitsFor
	}
	r.Step, r.Since = r.Step.Next(), now
	return r, nil
}

// NextLook returns how long [RotationRecord.Advance] need not be asked again while no peer
// changes, at most limit.
func (r RotationRecord) NextLook(now time.Time, limit time.Duration) time.Duration {
	// A second more: it is asked with times that are cut to seconds.
	if left := r.Since.Add(workerGrace + time.Second).Sub(now); r.Theft && left > 0 {
		return min(left, limit)
	}
	return limit
}
