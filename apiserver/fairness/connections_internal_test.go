package fairness

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// crowdedListener always has a connection waiting.
type crowdedListener struct{ net.Listener }

func (crowdedListener) Accept() (net.Conn, error) { return &net.TCPConn{}, nil }

func TestABurstOfConnectionsIsSpreadOnlyWhileCPUIsShort(t *testing.T) {
	for busy, want := range map[bool]time.Duration{false: 0, true: 9 * longestPause} {
		synctest.Test(t, func(t *testing.T) {
			l := &pacedListener{Listener: crowdedListener{}, isBusy: func() bool { return busy }}
			begun := time.Now()
			for range 10 {
				if _, err := l.Accept(); err != nil {
					t.Fatal(err)
				}
			}
			if got := time.Since(begun); got != want {
				t.Errorf("busy %t: ten connections have taken %v, want %v", busy, got, want)
			}
		})
	}
}
