package forward

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Why the receiver never gets a line.
const (
	reasonRejected = "rejected" // by the receiver
	reasonExpired  = "expired"  // it left the store first
)

const (
	// warnAfter lets a receiver restart without a warning; warnFor is how long one of dropped lines stays.
	warnAfter = time.Minute
	warnFor   = 15 * time.Minute
)

// Health tells how forwarding goes, as metrics and in words. It outlives a Forwarder. Its zero value
// is ready, and it is safe for concurrent use.
type Health struct {
	mu           sync.Mutex // guards the fields below
	failingSince time.Time  // zero after a success
	dropped      map[string]int
	droppedAt    time.Time
}

func (h *Health) noteAttempt(err error, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil {
		h.failingSince = time.Time{}
	} else if h.failingSince.IsZero() {
		h.failingSince = now
	}
}

func (h *Health) countDropped(reason string, lines int, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.dropped == nil {
		h.dropped = map[string]int{}
	}
	h.dropped[reason] += lines
	h.droppedAt = now
}

// ListWarnings returns what an administrator should know; nothing for a nil Health. It quotes no
// answer of the receiver, and its words stay the same while the trouble lasts.
func (h *Health) ListWarnings(now time.Time) (lines []string) {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	const where = ": see skein.log on that machine"
	if !h.failingSince.IsZero() && now.Sub(h.failingSince) >= warnAfter {
		lines = append(lines, "logs-forward has been failing since "+h.failingSince.UTC().Format(time.RFC3339)+where)
	}
	if now.Sub(h.droppedAt) < warnFor {
		lines = append(lines, "logs-forward has dropped lines"+where)
	}
	return lines
}

// Describe implements prometheus.Collector. It is free to describe nothing.
func (*Health) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (h *Health) Collect(ch chan<- prometheus.Metric) {
	dropped := prometheus.NewDesc("skein_logs_forward_dropped_lines_total", "Log lines that the receiver rejected, or that expired before they were forwarded.", []string{"reason"}, nil)
	failing := prometheus.NewDesc("skein_logs_forward_failing", "Whether the last attempt to forward logs failed.", nil, nil)
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, reason := range []string{reasonRejected, reasonExpired} {
		ch <- prometheus.MustNewConstMetric(dropped, prometheus.CounterValue, float64(h.dropped[reason]), reason)
	}
	isFailing := 0.0
	if !h.failingSince.IsZero() {
		isFailing = 1
	}
	ch <- prometheus.MustNewConstMetric(failing, prometheus.GaugeValue, isFailing)
}
