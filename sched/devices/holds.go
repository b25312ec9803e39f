package devices

import (
	"slices"
	"sync"
	"time"
)

// Holds keeps the devices of placements from other pods, from the decision until the informer of
// claims shows its result (upstream: in-flight allocations and the assume cache). The zero value is
// empty; it is safe for concurrent use.
type Holds struct {
	mu     sync.Mutex          // guards the fields below
	ends   map[*Placement]*End // nil while the placement is being written
	doubts []time.Time         // of ends, until EndDoubts has told of them
}

// End says when a hold ends: once both of its fields are reached. The zero value is at once.
type End struct {
	// Revision is that of the last write to the placement's claims.
	Revision uint64
	// Time is set if the outcome of a write is unknown, which may yet take effect.
	Time time.Time
}

// Add holds the placement's devices until [Holds.Release].
func (h *Holds) Add(p *Placement) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ends == nil {
		h.ends = map[*Placement]*End{}
	}
	h.ends[p] = nil
}

// Release sets the end of a hold.
func (h *Holds) Release(p *Placement, end End) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, ok := h.ends[p]; ok {
		h.ends[p] = &end
	}
	if !end.Time.IsZero() {
		h.doubts = append(h.doubts, end.Time)
	}
}

// EndDoubts reports whether the time of a hold has come since the last call. No event tells of that.
func (h *Holds) EndDoubts(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := len(h.doubts)
	h.doubts = slices.DeleteFunc(h.doubts, func(end time.Time) bool { return !now.Before(end) })
	return len(h.doubts) < before
}

// List returns the placements that are still held, and forgets the others. The claims that go with
// the result must be of revision shown or a later one.
func (h *Holds) List(shown uint64, now time.Time) (held []*Placement) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for p, end := range h.ends {
		if end != nil && shown >= end.Revision && !now.Before(end.Time) {
			delete(h.ends, p)
			continue
		}
		held = append(held, p)
	}
	return held
}
