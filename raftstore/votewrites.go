package raftstore

import (
	"sync"
	"time"
)

// A vote takes three writes, one after the other, at the candidate and then at each voter.
// On a slow disk that outlasts timeouts that suit a fast one, and each election would be
// interrupted by the next. So the waits follow what these writes take.
const (
	// writesPerElection is how many such writes may lie between a server's own and the result.
	writesPerElection = 6
	// slowestVoteWrite bounds what is waited for: a disk that is slower than this hangs.
	slowestVoteWrite = 2 * time.Second
	// voteWriteMemory is for how long a write says something about the disk.
	voteWriteMemory = time.Minute
)

// voteWrites times the writes of raft's term and vote.
type voteWrites struct {
	mu      sync.Mutex // guards the fields below
	began   time.Time  // of the last write
	took    time.Duration
	running bool
}

// measure calls write.
func (v *voteWrites) measure(write func() error) error {
	v.mu.Lock()
	v.began, v.running = time.Now(), true
	v.mu.Unlock()
	err := write()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.took, v.running = min(time.Since(v.began), slowestVoteWrite), false
	return err
}

// isElecting reports whether an election in which this server takes part may still succeed.
func (v *voteWrites) isElecting() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.running {
		return time.Since(v.began) < slowestVoteWrite
	}
	return time.Since(v.began) < (1+writesPerElection)*v.took
}

// electionTime returns how long an election may take with disks like this one; 0 if that is not known.
func (v *voteWrites) electionTime() time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	if time.Since(v.began) > voteWriteMemory {
		return 0
	}
	return writesPerElection * v.took
}
