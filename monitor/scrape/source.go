package scrape

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/prometheus/model/labels"

	"skein.dev/skein/monitor/store"
)

// Source is a target that the daemon trusts: its series may name any namespace and pod.
type Source struct {
	Job      string
	Instance string // empty: the node's name
	Path     string // the label metrics_path, if the job has several
	// Read writes the metrics in Prometheus's text format.
	Read func(context.Context, io.Writer) error
	// Keep reports whether series of this name are recorded; nil: all are.
	Keep      func(name string) bool
	Interval  time.Duration // 0: DefaultInterval
	MaxSeries int           // 0: 3,000
}

func (s *Scraper) newSourceLoop(ctx context.Context, source Source) *loop {
	node := string(s.cfg.Kit.Peer)
	ls := labels.FromStrings("job", source.Job, "instance", cmp.Or(source.Instance, node), store.NodeLabel, node)
	return &loop{
		target: target{
			pool: source.Job + source.Path, labels: labels.NewBuilder(ls).Set("metrics_path", source.Path).Labels(),
			interval: cmp.Or(source.Interval, DefaultInterval), timeout: DefaultTimeout,
			honorLabels: true, pinned: []string{"job", store.NodeLabel}, keep: source.Keep,
		},
		store: s.cfg.Store, read: source.Read, quota: &store.Quota{Limit: cmp.Or(source.MaxSeries, 3000)},
		warn: func(message string) {
			s.cfg.Kit.Log.WarnContext(ctx, "some metrics are not recorded", "job", source.Job, "err", message)
		},
	}
}

// ReadHandler returns the Read of a source that calls h with a GET of path.
func ReadHandler(h http.Handler, path string) func(context.Context, io.Writer) error {
	return func(ctx context.Context, w io.Writer) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, path, http.NoBody)
		if err != nil {
			return err
		}
		answer := &answerWriter{w: w, header: http.Header{}}
		h.ServeHTTP(answer, req)
		return answer.err
	}
}

// answerWriter implements http.ResponseWriter.
type answerWriter struct {
	w      io.Writer
	header http.Header
	err    error
}

// Header implements http.ResponseWriter.
func (a *answerWriter) Header() http.Header { return a.header }

// WriteHeader implements http.ResponseWriter.
func (a *answerWriter) WriteHeader(status int) {
	if status != http.StatusOK {
		a.err = fmt.Errorf("server returned HTTP status %d", status)
	}
}

// Write implements http.ResponseWriter.
func (a *answerWriter) Write(p []byte) (int, error) {
	if a.err == nil {
		_, a.err = a.w.Write(p)
	}
	return len(p), nil
}

// ReadURL returns the Read of a source that is served by HTTP.
func ReadURL(url string) func(context.Context, io.Writer) error {
	transport := &http.Transport{DisableKeepAlives: true, DisableCompression: true}
	return func(ctx context.Context, w io.Writer) error { return fetchMetrics(ctx, transport, url, w) }
}

// ReadGatherer returns the Read of a source that writes the metrics of g that keep wants. Those
// histograms that sumBy names are summed up by the labels that it has for them.
func ReadGatherer(g prometheus.Gatherer, keep func(name string) bool, sumBy map[string][]string) func(context.Context, io.Writer) error {
	return func(_ context.Context, w io.Writer) error {
		families, err := g.Gather()
		for _, f := range families {
			if by, ok := sumBy[f.GetName()]; ok {
				f.Metric = sumHistograms(f.Metric, by)
			}
			if keep(f.GetName()) && len(f.Metric) > 0 {
				_, failed := expfmt.MetricFamilyToText(w, f)
				err = errors.Join(err, failed)
			}
		}
		return err
	}
}

// sumHistograms adds up the histograms, all of the same buckets, that agree in some labels.
func sumHistograms(all []*dto.Metric, by []string) []*dto.Metric {
	var sums []*dto.Metric
	for _, m := range all {
		kept := slices.DeleteFunc(slices.Clone(m.Label), func(l *dto.LabelPair) bool { return !slices.Contains(by, l.GetName()) })
		i := slices.IndexFunc(sums, func(sum *dto.Metric) bool {
			return slices.EqualFunc(sum.Label, kept, func(a, b *dto.LabelPair) bool { return a.GetValue() == b.GetValue() })
		})
		if i < 0 {
			sums = append(sums, &dto.Metric{Label: kept, Histogram: m.Histogram})
			continue
		}
		sum, h := sums[i].GetHistogram(), m.GetHistogram()
		sum.SampleCount, sum.SampleSum = new(sum.GetSampleCount()+h.GetSampleCount()), new(sum.GetSampleSum()+h.GetSampleSum())
		for j, b := range h.Bucket[:min(len(h.Bucket), len(sum.Bucket))] {
			sum.Bucket[j].CumulativeCount = new(sum.Bucket[j].GetCumulativeCount() + b.GetCumulativeCount())
		}
	}
	return sums
}
