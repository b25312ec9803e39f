package cli

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/docker/go-units"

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
type meter struct{ bytes atomic.Int64 }

func (m *meter) Write(p []byte) (int, error) {
	m.bytes.Add(int64(len(p)))
	return len(p), nil
}

// showProgress runs work, prints a line now and then while that lasts, and cancels it when it
// stalls. work writes what it transfers to moved, and nothing to the standard error.
func (c Config) showProgress(ctx context.Context, what string, work func(ctx context.Context, moved io.Writer) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var m meter
	var stalled error
	var watch sync.WaitGroup
	watch.Go(func() {
		stalled = m.waitForStall(ctx, func(line string) { c.stepPrinter()(what + ": " + line) })
		cancel()
	})
	err := work(ctx, &m)
	cancel()
	watch.Wait()
	if err != nil && stalled != nil {
		return hint.Add(fmt.Errorf("%s: %w", what, stalled), "it may have been done in part; `skein status` tells what is wrong")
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
		case idle >= stallWithin+time.Duration(now/1e6)*time.Second:
			return fmt.Errorf("nothing has happened for %v", idle)
		default:
			say(fmt.Sprintf("waiting for %v", idle))
		}
	}
	return nil
}
