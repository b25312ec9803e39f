package pressure

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Transition is the default time for which a condition stays true after the last shortage
// (upstream: evictionPressureTransitionPeriod). Otherwise it would change with
// each evicted pod, and the scheduler would refill the node at once.
const Transition = 5 * time.Minute

// Monitor follows a node's signals over time. Its zero value has seen none.
type Monitor struct {
	// Transition replaces the constant of that name unless it is 0.
	Transition time.Duration

	lastShortAt map[corev1.NodeConditionType]time.Time
	shortSince  map[Threshold]time.Time // those that are crossed now
	observedAt  time.Time
	samples     map[Signal]int64 // what was available then
	timeLeft    time.Duration    // see TimeLeft; 0 if nothing falls
}

// Short is a signal below its threshold.
type Short struct {
	Threshold Threshold
	Sample    Sample
	Since     time.Time
}

// Observe records a measurement of the node and returns the signals for which pods have to go,
// the most urgent first: memory, because the kernel starts to kill, then process ids, then disk.
//
// A crossed threshold sets its condition at once. Pods go when its grace period is over, and
// from then on until the minimum reclaim is free on top of it.
func (m *Monitor) Observe(thresholds []Threshold, now time.Time, have map[Signal]Sample) []Short {
	if m.lastShortAt == nil {
		m.lastShortAt, m.shortSince = map[corev1.NodeConditionType]time.Time{}, map[Threshold]time.Time{}
	}
	var out []Short
	for _, t := range thresholds {
		s := have[t.Signal]
		since, crossed := m.shortSince[t]
		least := t.MinAvailable(s)
		if crossed && m.observedAt.Sub(since) >= t.Grace {
			least = t.Target(s)
		}
		if s.Capacity <= 0 || s.Available >= least {
			delete(m.shortSince, t)
			continue
		}
		if !crossed {
			since, m.shortSince[t] = now, now
		}
		m.lastShortAt[t.Signal.Condition()] = now
		if now.Sub(since) >= t.Grace {
			out = append(out, Short{t, s, since})
		}
	}
	m.recordTrend(thresholds, now, have)
	urgent := []corev1.NodeConditionType{corev1.NodeMemoryPressure, corev1.NodePIDPressure, corev1.NodeDiskPressure}
	slices.SortStableFunc(out, func(a, b Short) int {
		return slices.Index(urgent, a.Threshold.Signal.Condition()) - slices.Index(urgent, b.Threshold.Signal.Condition())
	})
	return out
}

// recordTrend compares a measurement with the one before, and keeps it.
func (m *Monitor) recordTrend(thresholds []Threshold, now time.Time, have map[Signal]Sample) {
	m.timeLeft = 0
	for _, t := range thresholds {
		s, ok := have[t.Signal]
		fallen := m.samples[t.Signal] - s.Available
		if !ok || fallen <= 0 || t.Soft {
			continue
		}
		room := s.Available - t.MinAvailable(s)
		if room < 0 {
			room = s.Available / 2
		}
		left := time.Duration(min(float64(now.Sub(m.observedAt))*float64(room)/float64(fallen), float64(time.Hour))) + 1
		m.timeLeft = min(left, cmp.Or(m.timeLeft, left))
	}
	m.observedAt, m.samples = now, map[Signal]int64{}
	for signal, s := range have {
		m.samples[signal] = s.Available
	}
}

// TimeLeft returns after how long a signal that goes on falling as it did reaches its hard
// threshold, or beyond that has lost half of what remains. It returns most if that is sooner.
func (m *Monitor) TimeLeft(most time.Duration) time.Duration {
	return min(most, cmp.Or(m.timeLeft, most))
}

// Conditions returns the conditions that are true now, sorted.
func (m *Monitor) Conditions(now time.Time) []corev1.NodeConditionType {
	var out []corev1.NodeConditionType
	for c, at := range m.lastShortAt {
		if now.Sub(at) < cmp.Or(m.Transition, Transition) {
			out = append(out, c)
		}
	}
	slices.Sort(out)
	return out
}
