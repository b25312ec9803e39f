// Package storequota measures the store against its quota. The API server decides which writes
// are refused (apiserver/storage).
//
// Its invariant: both figures follow from a replica and from the memory of the full peers, and
// nothing of them is in the log. So peers that know no quota stay equal to those that do.
package storequota

import (
	"sync"
	"time"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/store"
)

const (
	// memoryShare is the part of a machine's memory that the store may have by default. A daemon
	// at work takes up to five times the size of its store.
	memoryShare = 8
	// The bounds of the default. Each snapshot writes the whole store, and each start reads it.
	leastDefault, mostDefault = 128 << 20, 8 << 30
	// podSurcharge stands for what the scheduler and the controllers keep of a pod: with it a pod
	// takes about memoryShare times what it counts (docs/reference/performance.md).
	podSurcharge = 4 << 10
	// memoryAge is for how long the memory of the peers is not looked up again.
	memoryAge = 5 * time.Second
)

// Replica is this peer's copy of the store.
type Replica interface {
	Local() store.View
	// Size returns the bytes of all keys and values.
	Size() int64
}

// Meter is safe for concurrent use. Its exported fields are required, and do not change after the first use.
type Meter struct {
	Replica Replica
	// PodPrefix is what the keys of pods begin with.
	PodPrefix string
	// ListMemory returns the bytes of memory of each full peer; 0: not known.
	ListMemory func() []int64

	mu           sync.Mutex // guards the fields below
	defaultQuota int64
	lookedUp     time.Time
}

// Measure returns how many bytes count against the quota, and the quota; 0: there is none.
func (m *Meter) Measure() (used, quota int64) {
	view := m.Replica.Local()
	used = m.Replica.Size() + podSurcharge*int64(view.Count(m.PodPrefix, m.PodPrefix))
	value := setting.Find(view, setting.StoreQuota)
	if value == setting.BySize {
		return used, m.findDefault()
	}
	quota, _ = setting.ParseStoreQuota(value) // Find has checked it
	return used, quota
}

func (m *Meter) findDefault() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.lookedUp) >= memoryAge {
		m.defaultQuota, m.lookedUp = chooseDefault(m.ListMemory()), time.Now()
	}
	return m.defaultQuota
}

// chooseDefault returns the quota for full peers with so much memory, in whole MiB.
func chooseDefault(memory []int64) int64 {
	quota := int64(mostDefault)
	for _, bytes := range memory {
		if bytes > 0 {
			quota = min(quota, bytes/memoryShare)
		}
	}
	return max(quota, leastDefault) &^ (1<<20 - 1)
}
