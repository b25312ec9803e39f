package dataplane

import (
	"cmp"
	"errors"
	"io"
	"math"
	"net/http"
	"sync"
	"time"

	"skein.dev/skein/ingress/route"
)

// errSilent is why a request ends whose backend has said nothing for too long.
var errSilent = errors.New("timed out waiting for the pod to respond")

// silence ends a request when its backend takes nothing, or says nothing, for so long. Time in which the
// client is waited for does not count, nor how long all takes: downloads and streams may last.
type silence struct {
	send, read time.Duration // 0: any time
	timer      *time.Timer

	mu       sync.Mutex // guards the field below
	answered bool
}

// limitSilence begins to wait for the backend, and has end called when that takes too long.
func limitSilence(r *http.Request, o *route.Options, end func()) *silence {
	s := &silence{send: cmp.Or(o.SendTimeout, o.Timeout), read: o.Timeout, timer: time.AfterFunc(math.MaxInt64, end)}
	if s.read > 0 {
		s.wait(o.ConnectTimeout + s.read)
	}
	if r.Body != nil {
		r.Body = upload{r.Body, s}
	}
	return s
}

// wait begins anew with a limit; 0: with none.
func (s *silence) wait(limit time.Duration) {
	if limit > 0 {
		s.timer.Reset(limit)
	} else {
		s.timer.Stop()
	}
}

// waitForAnswer is like wait until the answer has begun: the timer is then that of its body.
func (s *silence) waitForAnswer(limit time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.answered {
		s.wait(limit)
	}
}

// watchSilence goes on with the limit, if there is one, while the answer is read.
func (c *call) watchSilence(resp *http.Response) {
	if c.silence != nil {
		c.silence.mu.Lock()
		defer c.silence.mu.Unlock()
		c.silence.answered = true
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
	u.waitForAnswer(0)
	defer u.waitForAnswer(u.send)
	return u.ReadCloser.Read(p)
}

// download is the body of an answer: while it is read the backend is waited for.
type download struct {
	io.ReadCloser
	*silence
}

func (d download) Read(p []byte) (int, error) {
	d.wait(d.read)
	defer d.timer.Stop()
	return d.ReadCloser.Read(p)
}
