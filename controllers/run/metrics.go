package run

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/util/workqueue"

	"skein.dev/skein/api/metrics"
)

// queueMetrics has the metrics of all controllers' workqueues under client-go's names.
// Its own ones would wake each queue twice a second to see which work takes long; here
// that is looked up when somebody asks.
type queueMetrics struct {
	depth         *prometheus.GaugeVec
	adds, retries *prometheus.CounterVec
	waited        *prometheus.HistogramVec
	worked        *prometheus.HistogramVec

	mu         sync.Mutex // guards the field below
	unfinished map[*work]bool
}

// work is one reconcile that goes on.
type work struct {
	controller string
	began      time.Time
}

func newQueueMetrics() *queueMetrics {
	name, buckets := []string{"name"}, prometheus.ExponentialBuckets(10e-9, 10, 10)
	counter := func(metric, help string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: metric, Help: help}, name)
	}
	histogram := func(metric, help string) *prometheus.HistogramVec {
		return prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: metric, Help: help, Buckets: buckets}, name)
	}
	return &queueMetrics{
		depth:      prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "workqueue_depth", Help: "Current depth of workqueue"}, name),
		adds:       counter("workqueue_adds_total", "Total number of adds handled by workqueue"),
		retries:    counter("workqueue_retries_total", "Total number of retries handled by workqueue"),
		waited:     histogram("workqueue_queue_duration_seconds", "How long in seconds an item stays in workqueue before being requested."),
		worked:     histogram("workqueue_work_duration_seconds", "How long in seconds processing an item from workqueue takes."),
		unfinished: map[*work]bool{},
	}
}

// Metrics returns the metrics of the controllers' workqueues, by controller. There are
// some once the loop has run.
func (l *Loop) Metrics() metrics.Group {
	m := l.metrics
	return metrics.Group{m.depth, m.adds, m.retries, m.waited, m.worked, unfinishedWork{m}}
}

// beginWork notes that a controller reconciles a key, until the returned function is called.
func (m *queueMetrics) beginWork(controller string) (end func()) {
	w := &work{controller, time.Now()}
	m.mu.Lock()
	m.unfinished[w] = true
	m.mu.Unlock()
	return func() {
		m.worked.WithLabelValues(controller).Observe(time.Since(w.began).Seconds())
		m.mu.Lock()
		delete(m.unfinished, w)
		m.mu.Unlock()
	}
}

// unfinishedWork tells how long reconciles have been going on. It implements
// prometheus.Collector.
type unfinishedWork struct{ *queueMetrics }

// Describe implements prometheus.Collector. It is free to describe nothing.
func (unfinishedWork) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (u unfinishedWork) Collect(ch chan<- prometheus.Metric) {
	sums, most := map[string]float64{}, map[string]float64{}
	u.mu.Lock()
	for w := range u.unfinished {
		took := time.Since(w.began).Seconds()
		sums[w.controller] += took
		most[w.controller] = max(most[w.controller], took)
	}
	u.mu.Unlock()
	sum := prometheus.NewDesc("workqueue_unfinished_work_seconds", "How many seconds of work is in progress and hasn't been observed by work_duration.", []string{"name"}, nil)
	longest := prometheus.NewDesc("workqueue_longest_running_processor_seconds", "How many seconds has the longest running processor for workqueue been running.", []string{"name"}, nil)
	for name := range sums {
		ch <- prometheus.MustNewConstMetric(sum, prometheus.GaugeValue, sums[name], name)
		ch <- prometheus.MustNewConstMetric(longest, prometheus.GaugeValue, most[name], name)
	}
}

// newWorkqueue returns a workqueue without back-off that measures how long keys wait.
func (m *queueMetrics) newWorkqueue(controller string) workqueue.TypedDelayingInterface[Key] {
	m.depth.WithLabelValues(controller).Set(0) // an earlier run may have left keys
	return workqueue.NewTypedDelayingQueueWithConfig(workqueue.TypedDelayingQueueConfig[Key]{
		Queue: workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[Key]{Queue: &measuredKeys{
			Queue: workqueue.DefaultQueue[Key](), added: map[Key]time.Time{},
			depth: m.depth.WithLabelValues(controller), adds: m.adds.WithLabelValues(controller), waited: m.waited.WithLabelValues(controller),
		}}),
	})
}

// measuredKeys has the keys that wait in a workqueue, each once. The workqueue calls
// it under its lock.
type measuredKeys struct {
	workqueue.Queue[Key]
	added  map[Key]time.Time
	depth  prometheus.Gauge
	adds   prometheus.Counter
	waited prometheus.Observer
}

// Push implements workqueue.Queue.
func (q *measuredKeys) Push(key Key) {
	q.added[key] = time.Now()
	q.adds.Inc()
	q.depth.Inc()
	q.Queue.Push(key)
}

// Pop implements workqueue.Queue.
func (q *measuredKeys) Pop() Key {
	key := q.Queue.Pop()
	q.depth.Dec()
	q.waited.Observe(time.Since(q.added[key]).Seconds())
	delete(q.added, key)
	return key
}
