package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/docker/go-units"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/sleep"
)

const (
	// progressEvery is the time between two lines about a wait.
	progressEvery = 10 * time.Second
	// stallWithin is how long a wait may last in which no byte moves. A second is added for each
	// megabyte that has moved, which the other side may have to unpack and pass on.
	stallWithin = 5 * time.Minute
)

// meter counts the bytes of a transfer that are written to it.
type meter struct {
	bytes atomic.Int64
	grace time.Duration // is added to stallWithin
}

func (m *meter) Write(p []byte) (int, error) {
	m.bytes.Add(int64(len(p)))
	return len(p), nil
}

// showProgress runs work, prints a line now and then while that lasts, and cancels it when it
// stalls. work writes what it transfers to moved, and nothing to the standard error.
func (c Config) showProgress(ctx context.Context, what string, work func(ctx context.Context, moved io.Writer) error) error {
	var m meter
	return c.followMeter(ctx, what, &m, func(ctx context.Context) error { return work(ctx, &m) })
}

// showWait is showProgress for work that transfers nothing to speak of.
func (c Config) showWait(ctx context.Context, what string, work func(context.Context) error) error {
	return c.followMeter(ctx, what, new(meter), work)
}

// addWaits returns cfg with showWait around each request but watches, which their callers bound.
func (c Config) addWaits(cfg *rest.Config, what string) *rest.Config {
	cfg = rest.CopyConfig(cfg)
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (resp *http.Response, _ error) {
			if r.URL.Query().Has("watch") {
				return next.RoundTrip(r)
			}
			var body bytes.Buffer
			if err := c.showProgress(r.Context(), what, func(ctx context.Context, moved io.Writer) error {
				got, err := next.RoundTrip(r.WithContext(ctx))
				if err != nil {
					return err
				}
				defer got.Body.Close()
				resp = got
				_, err = body.ReadFrom(io.TeeReader(got.Body, moved))
				return err
			}); err != nil {
				return nil, err
			}
			resp.Body = io.NopCloser(&body)
			return resp, nil
		})
	})
	return cfg
}

func (c Config) followMeter(ctx context.Context, what string, m *meter, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var stalled error
	var watch sync.WaitGroup
	watch.Go(func() {
		stalled = m.waitForStall(ctx, func(line string) { c.stepPrinter()(what + ": " + line) })
		cancel()
	})
	err := work(ctx)
	cancel()
	watch.Wait()
	if err != nil && stalled != nil {
		return hint.Add(fmt.Errorf("%s: %w", what, stalled), "it may have partly completed; `skein status` shows what is wrong")
	}
	return err
}

// waitForStall returns an error once no byte has moved for too long, and nil when ctx ends.
func (m *meter) waitForStall(ctx context.Context, say func(string)) error {
	var last int64
	for since := time.Now(); sleep.For(ctx, progressEvery) == nil; {
		now, idle := m.bytes.Load(), time.Since(since).Round(time.Second)
		switch {
		case now != last:
			last, since = now, time.Now()
			say(units.HumanSize(float64(now)) + " so far")
		case idle >= stallWithin+m.grace+time.Duration(now/1e6)*time.Second:
			return fmt.Errorf("nothing has happened for %v", idle)
		default:
			say(fmt.Sprintf("waiting for %v", idle))
		}
	}
	return nil
}
