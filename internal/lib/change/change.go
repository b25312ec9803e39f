// Package change wakes the goroutines that wait for some state to change.
//
// Its invariant: a goroutine that calls Next before it reads the state misses no change.
package change

import "sync"

// Signal is a condition variable that can be used in a select. Its zero value is ready to use,
// and its methods may be called concurrently.
type Signal struct {
	mu   sync.Mutex    // guards the field below
	next chan struct{} // nil while nobody waits
}

// Next returns a channel that the next call of Notify closes.
func (s *Signal) Next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// Notify wakes all goroutines that wait.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}
