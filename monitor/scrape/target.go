package scrape

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/monitor/store"
)

const (
	// DefaultInterval is the time from one scrape of a target to the next.
	DefaultInterval = 30 * time.Second
	// DefaultTimeout ends a scrape for which no other is set.
	DefaultTimeout = 10 * time.Second
	// onSchedule is by how much a scrape may be late and keep its planned time, which takes one
	// bit in a chunk where any other takes sixteen.
	onSchedule = 100 * time.Millisecond
)

// target says what is scraped, and what becomes of its series.
type target struct {
	pool              string        // what has asked for it, as Prometheus's scrapePool
	version           string        // of that
	url               string        // empty for a part of the daemon
	labels            labels.Labels // that all its series get
	interval, timeout time.Duration

	honorLabels bool // a series keeps a label that the target has too, but for those that are pinned
	pinned      []string
	relabelings []*relabel.Config // of series
	keep        func(name string) bool
	sampleLimit int // a scrape with more samples, after their relabeling, fails; 0: none
}

// loop scrapes one target.
type loop struct {
	target
	store *store.Store
	read  func(context.Context, io.Writer) error
	warn  func(message string) // tells the target's owner
	stop  func()               // ends run and waits for it

	quota, reportQuota *store.Quota
	share              *share
	lines              map[uint64]line // of the last scrape, by the hash of their name and labels
	round              uint32
	reports            map[string]*store.Series // up and scrape_...
	wasWarned          bool

	mu       sync.Mutex // guards the fields below
	last     outcome
	metadata map[string]Metadata
}

// line is what an earlier scrape has made of a line of the exposition.
type line struct {
	series *store.Series // nil: it is dropped
	round  uint32        // in which it was last seen
}

type outcome struct {
	at   time.Time
	took time.Duration
	err  error
}

// errGone is the cause with which the loop of a target ends that no longer exists.
var errGone = errors.New("the target is gone")

// start scrapes, first after delay, until ctx ends or stop is called. The series of a target that
// is stopped end; those of a daemon that ends go on with the next.
func (l *loop) start(ctx context.Context, delay time.Duration, running *sync.WaitGroup) {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	l.lines, l.reports, l.metadata = map[uint64]line{}, map[string]*store.Series{}, map[string]Metadata{}
	l.stop = func() { cancel(errGone); <-done }
	running.Go(func() {
		defer close(done)
		if sleep.For(ctx, delay) == nil {
			l.run(ctx)
		}
		if errors.Is(context.Cause(ctx), errGone) {
			l.share.chargeMetadata(-len(l.metadata)) // only this goroutine writes it
			l.round++
			ends := l.endUnseen(nil)
			for _, s := range l.reports {
				ends = append(ends, store.EndSeries(s))
			}
			l.store.Commit(time.Now().UnixMilli()+1, ends) // after a scrape of this very millisecond
		}
	})
}

func (l *loop) run(ctx context.Context) {
	ticker := time.NewTicker(l.interval)
	defer ticker.Stop()
	for planned := (time.Time{}); ; planned = planned.Add(l.interval) {
		if now := time.Now().Round(0); now.Sub(planned).Abs() > onSchedule { // by the wall clock
			planned = now
		}
		l.scrapeTarget(ctx, planned)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// scrapeTarget reads the target once and commits its samples. Of a scrape that fails none counts.
func (l *loop) scrapeTarget(ctx context.Context, at time.Time) {
	began := time.Now()
	l.round++
	in := &ingester{loop: l, samples: make([]store.Sample, 0, len(l.lines)+8)}
	err := l.readWithin(ctx, in)
	if ctx.Err() != nil {
		return
	}
	up, kept := 1.0, len(in.samples)
	if err != nil {
		up, kept, in.samples = 0, 0, nil
		l.round++
	}
	samples, took := l.endUnseen(in.samples), time.Since(began)
	for name, v := range map[string]float64{
		"up": up, "scrape_duration_seconds": float64(float32(took.Seconds())), "scrape_samples_scraped": float64(in.scraped),
		"scrape_samples_post_metric_relabeling": float64(kept), "scrape_series_added": float64(in.added), "skein_scrape_samples_refused": float64(in.refused),
	} {
		if l.reports[name] == nil {
			s, err := l.store.AddSeries(labels.NewBuilder(l.labels).Set(nameLabel, name).Labels(), l.reportQuota)
			if err != nil {
				continue // its namespace has had too many targets of late
			}
			l.reports[name] = s
		}
		samples = append(samples, store.Sample{Series: l.reports[name], Value: v})
	}
	l.store.Commit(at.UnixMilli(), samples)
	if in.refused > 0 && !l.wasWarned {
		l.wasWarned = true
		l.warn(fmt.Sprintf("%d series of %s are not recorded: %v", in.refused, l.labels.Get("instance"), in.refusal))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = outcome{at, took, err}
}

func (l *loop) readWithin(ctx context.Context, in *ingester) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("internal error: %v", v)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, l.timeout)
	defer cancel()
	if err := l.read(ctx, in); err != nil {
		return err
	}
	return in.parseLastLine()
}

// endUnseen forgets the lines that this round has not seen, and appends the ends of their series.
func (l *loop) endUnseen(samples []store.Sample) []store.Sample {
	for hash, ln := range l.lines {
		if ln.round != l.round {
			delete(l.lines, hash)
			if ln.series != nil {
				samples = append(samples, store.EndSeries(ln.series))
			}
		}
	}
	return samples
}

// fetchMetrics copies the answer to a GET into w. It follows no redirect and sends no credentials.
func fetchMetrics(ctx context.Context, transport http.RoundTripper, url string, w io.Writer) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "text/plain;version=0.0.4,application/openmetrics-text;version=1.0.0;q=0.5,*/*;q=0.1")
	req.Header.Set("User-Agent", "skein-monitor")
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }() // only read
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("server returned HTTP status %d", resp.StatusCode)
	}
	if in, ok := w.(*ingester); ok {
		in.isOpenMetrics = strings.HasPrefix(resp.Header.Get("Content-Type"), "application/openmetrics-text")
	}
	_, err = io.CopyBuffer(w, resp.Body, make([]byte, 8<<10))
	return err
}
