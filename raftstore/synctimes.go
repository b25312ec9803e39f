package raftstore

import (
	"slices"
	"sync"
	"time"
)

// syncTimes keeps how long the last writes to the log took.
type syncTimes struct {
	mu     sync.Mutex // guards the fields below
	recent [15]time.Duration
	count  int // of all writes so far
}

func (s *syncTimes) record(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recent[s.count%len(s.recent)] = took
	s.count++
}

// median returns what a write takes as a rule; 0 while too few were made to tell.
func (s *syncTimes) median() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count < len(s.recent) {
		return 0
	}
	sorted := s.recent
	slices.Sort(sorted[:])
	return sorted[len(sorted)/2]
}
