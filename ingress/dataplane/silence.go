package dataplane

import (
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// errSilent is why a request ends whose backend has said nothing for too long.
var errSilent = errors.New("the pod has said nothing for too long")

// silence ends a request when its backend says nothing for so long. Time in which the client is
// waited for does not count, nor how long all takes: downloads and streams may last.
type silence struct {
	limit    time.Duration
	timer    *time.Timer
	answered atomic.Bool
}

// limitSilence begins to wait for the backend, and has end called when it says nothing for too long.
func limitSilence(r *http.Request, limit time.Duration, end func()) *silence {
	s := &silence{limit: limit, timer: time.AfterFunc(limit, end)}
	if r.Body != nil {
		r.Body = upload{r.Body, s}
	}
	return s
}

// watchSilence goes on with the limit, if there is one, while the answer is read.
func (c *call) watchSilence(resp *http.Response) {
	if c.silence != nil {
		c.silence.answered.Store(true)
		c.silence.timer.Stop()
		resp.Body = download{resp.Body, c.silence}
	}
}

// upload is the body of a request: while it is read the client is waited for.
type upload struct {
	io.ReadCloser
	*silence
}

func (u upload) Read(p []byte) (int, error) {
	if !u.answered.Load() {
		u.timer.Stop()
		defer func() {
			if !u.answered.Load() {
				u.timer.Reset(u.limit)
			}
		}()
	}
	return u.ReadCloser.Read(p) //nolint:wrapcheck // the proxy looks at it
}

// download is the body of an answer: while it is read the backend is waited for.
type download struct {
	io.ReadCloser
	*silence
}

func (d download) Read(p []byte) (int, error) {
	d.timer.Reset(d.limit)
	defer d.timer.Stop()
	return d.ReadCloser.Read(p) //nolint:wrapcheck // the proxy looks at it
}
