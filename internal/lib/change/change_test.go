package change_test

import (
	"testing"

	"skein.dev/skein/internal/lib/change"
)

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

func TestNotifyWakesThoseWhoWaitAndNobodyLater(t *testing.T) {
	var s change.Signal
	s.Notify() // nobody waits
	first, second := s.Next(), s.Next()
	if isClosed(first) {
		t.Error("woken by an earlier change")
	}
	s.Notify()
	if !isClosed(first) || !isClosed(second) {
		t.Error("a waiter was not woken")
	}
	if isClosed(s.Next()) {
		t.Error("a later waiter was woken")
	}
}
