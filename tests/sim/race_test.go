//go:build race

package sim_test

import (
	"runtime"
	"testing"
)

const raceEnabled = true

// TestMain runs the tests on one thread: the race detector of Go 1.26 crashes when two fire a bubble's timers at once (golang/go#78156).
func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1)
	m.Run()
}
