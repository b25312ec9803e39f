package ingress

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"skein.dev/skein/ingress/feed"
)

// gatherWithin is how long a scrape waits for the data plane. It goes on without its metrics then.
const gatherWithin = 3 * time.Second

// maxParts bounds the messages and strings of one scrape: two bytes on the wire can be hundreds when decoded.
// A Service with requests has some 80.
const maxParts = 400_000

// Metrics shows the metrics of the data plane, while one runs. It implements prometheus.Collector.
type Metrics struct {
	from atomic.Pointer[metricSource]
}

type metricSource struct {
	orders     *feed.Channel
	hangsAfter time.Duration
}

// NewMetrics returns metrics that show nothing yet.
func NewMetrics() *Metrics { return &Metrics{} }

// Describe implements prometheus.Collector. It is free to describe nothing.
func (*Metrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	from := m.from.Load()
	if from == nil {
		return
	}
	answer := make(chan feed.Metrics, 1)
	go func() {
		var r feed.Metrics
		_ = from.orders.Call(from.hangsAfter, feed.Order{Gather: true}, &r) // Run learns of it by its own next call
		answer <- r
	}()
	select {
	case <-time.After(gatherWithin):
	case r := <-answer:
		for _, family := range decodeMetrics(r.Families) {
			for _, one := range family.Metric {
				ch <- newRelayed(family, one)
			}
		}
	}
}

// decodeMetrics leaves out what is not the ingress's, not well-formed or too much: a data plane that has been
// taken over is neither to speak for the API server, nor to make its metrics fail.
func decodeMetrics(encoded []byte) (all []*dto.MetricFamily) {
	const depth = 6 // family, metric, histogram, bucket, exemplar, label
	for left := maxParts; left > 0; left-- {
		text, n := protowire.ConsumeBytes(encoded)
		if n < 0 {
			break
		}
		encoded = encoded[n:]
		parts := countParts(text, depth)
		if parts > left {
			continue
		}
		left -= parts
		family := &dto.MetricFamily{}
		if proto.Unmarshal(text, family) == nil && slices.ContainsFunc([]string{"nginx_ingress_controller_", "skein_gateway_", "skein_ingress_"}, func(prefix string) bool {
			return strings.HasPrefix(family.GetName(), prefix)
		}) {
			all = append(all, family)
		}
	}
	all, _ = prometheus.Gatherers{prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return all, nil })}.Gather() // it returns those that pass its checks
	return all
}

// countParts returns how many messages and strings a protocol buffer has, down to some depth. It may count
// too many, for it takes strings for messages.
func countParts(message []byte, depth int) (count int) {
	for depth > 0 {
		_, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			break
		}
		if kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(message)
			part, _ := protowire.ConsumeBytes(message[tag:])
			count += 1 + countParts(part, depth-1)
		}
		message = message[size:]
	}
	return count
}

// relayed is a metric of another process. It implements prometheus.Metric.
type relayed struct {
	desc   *prometheus.Desc
	metric *dto.Metric
}

func newRelayed(family *dto.MetricFamily, m *dto.Metric) relayed {
	var labels []string
	for _, l := range m.Label {
		labels = append(labels, l.GetName())
	}
	return relayed{prometheus.NewDesc(family.GetName(), family.GetHelp(), labels, nil), m}
}

// Desc implements prometheus.Metric.
func (r relayed) Desc() *prometheus.Desc { return r.desc }

// Write implements prometheus.Metric.
func (r relayed) Write(to *dto.Metric) error {
	to.Label, to.Counter, to.Gauge, to.Histogram = r.metric.Label, r.metric.Counter, r.metric.Gauge, r.metric.Histogram
	return nil
}
