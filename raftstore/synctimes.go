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

// measureLatest returns what the last three writes took at least and at most.
func (s *syncTimes) measureLatest() (least, most time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var last [3]time.Duration
	for i := range last {
		last[i] = s.recent[(s.count+len(s.recent)-1-i)%len(s.recent)]
	}
	return slices.Min(last[:]), slices.Max(last[:])
}

const (
	// syncsPerCommit is how many writes to a log an entry may wait for: at the leader and at a
	// follower the one under way, and its own.
	syncsPerCommit = 4
	// slowestSync bounds what is waited for: a disk that is slower than this hangs.
	slowestSync = 5 * time.Second
)

// stretchTimeout adds to a timeout what a commit takes on disks like this one.
func (s *syncTimes) stretchTimeout(timeout time.Duration) time.Duration {
	_, most := s.measureLatest()
	return timeout + syncsPerCommit*min(most, slowestSync)
}
