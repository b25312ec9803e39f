package decide

import (
	"time"

	"skein.dev/skein/api/member"
)

// Losses remembers which peers were lost, and came back. Every peer keeps it, whoever
// leads, so that a new leader knows as much as the last one.
type Losses map[member.ServerID]*losses

// losses are those of one peer.
type losses struct {
	dead  bool
	since time.Time   // when it was lost or came back
	at    []time.Time // when it was lost within the last lossMemory
}

// A peer that comes back gets no vote for waitAfterLoss. The time doubles with each loss
// within lossMemory, up to longestWait: then the vote is worth more than what one more
// change costs.
const (
	waitAfterLoss = 10 * time.Second
	longestWait   = time.Minute
	lossMemory    = time.Hour
)

// Record takes note of which members are dead at now. One that dies within waitAfterLoss
// of its first sign has not been lost: it is recorded before it starts.
func (l Losses) Record(members []Member, now time.Time) {
	for _, m := range members {
		one := l[m.ServerID]
		if one == nil {
			one = &losses{dead: m.Dead, since: now}
			l[m.ServerID] = one
		}
		if one.dead == m.Dead {
			continue
		}
		for len(one.at) > 0 && now.Sub(one.at[0]) >= lossMemory {
			one.at = one.at[1:]
		}
		if m.Dead && now.Sub(one.since) >= waitAfterLoss {
			one.at = append(one.at, now)
		}
		one.dead, one.since = m.Dead, now
	}
}

// Waiting returns the peers that came back so lately that they get no vote at now.
func (l Losses) Waiting(now time.Time) map[member.ServerID]bool {
	out := map[member.ServerID]bool{}
	for id, one := range l {
		wait := time.Duration(0)
		for _, at := range one.at {
			if now.Sub(at) < lossMemory {
				wait = min(max(2*wait, waitAfterLoss), longestWait)
			}
		}
		out[id] = now.Sub(one.since) < wait
	}
	return out
}
