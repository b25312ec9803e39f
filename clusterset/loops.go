package clusterset

import (
	"context"
	"sync"
	"time"

	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/internal/lib/backoff"
)

// dialer keeps one connection for each key. One goroutine may use it.
type dialer struct {
	running *sync.WaitGroup
	stops   map[string]context.CancelFunc
}

func newDialer(running *sync.WaitGroup) *dialer {
	return &dialer{running, map[string]context.CancelFunc{}}
}

// The pauses between two attempts to connect.
const firstRedial, lastRedial = 200 * time.Millisecond, 3 * time.Second

// keepRunning ends the connections that are not wanted any more, and begins the new ones. Each function makes
// a connection and returns when that has ended; it is called again and again.
func (d *dialer) keepRunning(ctx context.Context, want map[string]func(context.Context)) {
	for key, stop := range d.stops {
		if want[key] == nil {
			stop()
			delete(d.stops, key)
		}
	}
	for key, connect := range want {
		if d.stops[key] != nil {
			continue
		}
		own, stop := context.WithCancel(ctx)
		d.stops[key] = stop
		d.running.Go(func() {
			pause := backoff.New(firstRedial, lastRedial)
			for own.Err() == nil {
				began := time.Now()
				if connect(own); time.Since(began) > 2*handshakeTimeout {
					pause.Reset()
				}
				_ = pause.Wait(own) // the loop sees ctx
			}
		})
	}
}

// onChange returns a handler that calls note with each object that is added, changed or deleted; of a change
// with both states.
func onChange(note func(obj any)) cache.ResourceEventHandler {
	return cache.ResourceEventHandlerFuncs{
		AddFunc:    note,
		UpdateFunc: func(before, after any) { note(before); note(after) },
		DeleteFunc: func(obj any) {
			if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
				obj = gone.Obj
			}
			note(obj)
		},
	}
}

// wakeLoop puts a value into c, of capacity 1, unless it has one.
func wakeLoop(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
