//go:build race

package gossip_test

import (
	"runtime"
	"testing"
)

// seeds are few under the race detector, which is slow; a seed that races does so on any run.
const seeds = 8

// TestMain runs the tests on one thread. In Go 1.26 the timers of a bubble share one context of the race detector,
// which crashes when two threads fire them at once (golang/go#78156). It finds races by their order, not by their time.
func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1)
	m.Run()
}
