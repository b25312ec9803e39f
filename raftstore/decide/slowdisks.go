package decide

import (
	"slices"
	"time"

	"skein.dev/skein/api/member"
)

const (
	// slowSync is how long a disk takes for an entry that is slow if those of others are not.
	slowSync = 50 * time.Millisecond
	// slowFor is for how long it must do so. Of disks that pods keep busy, now one is the
	// slowest and now another, and the leadership would go round.
	slowFor = 15 * time.Second
)

// Slow returns the peers whose disks have been much slower than the others for slowFor.
func (r *Reports) Slow() map[member.ServerID]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[member.ServerID]bool{}
	for id, one := range r.latest {
		out[id] = !one.slowSince.IsZero() && one.receivedAt.Sub(one.slowSince) >= slowFor
	}
	return out
}

// isSlowLocked reports whether a peer's disk takes at least slowSync for an entry, and four
// times as long as that of the typical other peer. Where all are slow, none is; nor is the
// first to notice that all have become so, for the others' latest entries count.
func (r *Reports) isSlowLocked(id member.ServerID, syncTime time.Duration) bool {
	if syncTime < slowSync {
		return false
	}
	var others []time.Duration
	for other, its := range r.latest {
		if other != id && its.SyncTime > 0 {
			others = append(others, max(its.SyncTime, its.LatestSync))
		}
	}
	slices.Sort(others)
	return len(others) > 0 && syncTime >= 4*others[(len(others)-1)/2]
}
