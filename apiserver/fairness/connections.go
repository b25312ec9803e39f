package fairness

import (
	"net"
	"runtime"
	"runtime/metrics"
	"time"
)

// longestPause bounds the time between two connections that are accepted.
const longestPause = 25 * time.Millisecond

// PaceConnections returns a listener that hands out a burst of connections no faster than their TLS
// handshakes find a CPU. All at once they would have raft's heartbeats wait behind them.
// One goroutine at a time may call its Accept.
func PaceConnections(l net.Listener) net.Listener {
	return &pacedListener{Listener: l, isBusy: isShortOfCPU}
}

type pacedListener struct {
	net.Listener
	isBusy   func() bool
	accepted time.Time // the last connection
}

// Accept implements net.Listener.
func (l *pacedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	for err == nil && time.Since(l.accepted) < longestPause && l.isBusy() {
		<-time.After(time.Millisecond)
	}
	l.accepted = time.Now()
	return c, err
}

// isShortOfCPU reports whether as many goroutines wait for a CPU as there are CPUs.
func isShortOfCPU() bool {
	sample := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64() >= uint64(runtime.GOMAXPROCS(0))
}
