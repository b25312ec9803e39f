package sched

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"skein.dev/skein/api/metrics"
)

// The results of an attempt to schedule a pod.
const (
	resultScheduled     = "scheduled"
	resultUnschedulable = "unschedulable"
	resultError         = "error"
)

// schedulerMetrics counts and measures attempts under the names of kube-scheduler.
type schedulerMetrics struct {
	attempts   *prometheus.CounterVec
	durations  *prometheus.HistogramVec // of attempts
	algorithm  prometheus.Histogram
	sli        *prometheus.HistogramVec
	tries      prometheus.Histogram
	preemption prometheus.Counter
	victims    prometheus.Histogram
}

func newSchedulerMetrics() *schedulerMetrics {
	seconds := prometheus.ExponentialBuckets(0.001, 2, 15)
	return &schedulerMetrics{
		attempts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "scheduler_schedule_attempts_total", Help: "Number of attempts to schedule pods, by the result.",
		}, []string{"profile", "result"}),
		durations: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "scheduler_scheduling_attempt_duration_seconds", Help: "Scheduling attempt latency in seconds (scheduling algorithm + binding)", Buckets: seconds,
		}, []string{"profile", "result"}),
		algorithm: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "scheduler_scheduling_algorithm_duration_seconds", Help: "Scheduling algorithm latency in seconds", Buckets: seconds,
		}),
		sli: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "scheduler_pod_scheduling_sli_duration_seconds", Help: "End-to-end latency of scheduling a pod, from its first attempt, by the number of attempts.",
			Buckets: prometheus.ExponentialBuckets(0.01, 2, 20),
		}, []string{"attempts"}),
		tries: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "scheduler_pod_scheduling_attempts", Help: "Number of attempts to successfully schedule a pod.", Buckets: prometheus.ExponentialBuckets(1, 2, 5),
		}),
		preemption: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "scheduler_preemption_attempts_total", Help: "Total preemption attempts in the cluster till now",
		}),
		victims: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "scheduler_preemption_victims", Help: "Number of selected preemption victims", Buckets: prometheus.ExponentialBuckets(1, 2, 7),
		}),
	}
}

// recordAttempt notes how the attempt for a pod that was popped at this time ended.
func (m *schedulerMetrics) recordAttempt(qp *queuedPod, result string) {
	m.attempts.WithLabelValues(qp.profile, result).Inc()
	m.durations.WithLabelValues(qp.profile, result).Observe(time.Since(qp.poppedAt).Seconds())
	if result == resultScheduled {
		m.tries.Observe(float64(qp.attempts))
		m.sli.WithLabelValues(strconv.Itoa(min(qp.attempts, 15))).Observe(time.Since(qp.firstPoppedAt).Seconds())
	}
}

// Metrics returns the scheduler's metrics. On peers that do not hold its role nothing
// is counted and no pod waits.
func (s *Scheduler) Metrics() metrics.Group {
	m := s.metrics
	all := metrics.Group{m.attempts, m.durations, m.algorithm, m.sli, m.tries, m.preemption, m.victims}
	for name, in := range map[string]subqueue{"active": activeQueue, "backoff": backoffQueue, "unschedulable": unschedulablePods} {
		all = append(all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "scheduler_pending_pods", Help: "Number of pending pods, by the queue type.", ConstLabels: prometheus.Labels{"queue": name},
		}, func() float64 { return float64(s.countPending(in)) }))
	}
	return all
}

// countPending returns how many pods wait in a part of the queue.
func (s *Scheduler) countPending(in subqueue) int {
	now := s.running.Load()
	if now == nil {
		return 0
	}
	now.mu.Lock()
	defer now.mu.Unlock()
	switch in {
	case activeQueue:
		return len(now.queue.active)
	case backoffQueue:
		return len(now.queue.backoff)
	case unschedulablePods:
		return len(now.queue.unschedulable)
	case inFlight:
	}
	return 0
}
