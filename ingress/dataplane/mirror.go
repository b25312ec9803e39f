package dataplane

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"skein.dev/skein/ingress/route"
)

// Bounds of mirroring, which never holds up the request itself: beyond them there is no copy.
const (
	maxMirrored     = 128 // requests at a time
	maxMirroredBody = 1 << 20
	mirrorTimeout   = 10 * time.Second
)

// mirrors sends copies of requests to other backends.
type mirrors struct {
	slots  chan struct{} // has a value for each request that is being copied or sent
	copies chan *mirrored
}

func newMirrors() *mirrors {
	return &mirrors{slots: make(chan struct{}, maxMirrored), copies: make(chan *mirrored, maxMirrored)}
}

// mirrored is the copy of a request. As the body of the original it keeps what is read.
type mirrored struct {
	io.ReadCloser

	request *http.Request
	rule    *route.Rule
	targets targets
	to      []*route.Backend
	body    bytes.Buffer
	settle  func(send bool) // only its first call counts
}

// copyRequest has a request mirrored as its call wants, once all of its body has been read. It
// returns what is to be read in place of that.
func (m *mirrors) copyRequest(r *http.Request, c *call) io.ReadCloser {
	var to []*route.Backend
	for i, one := range c.backend.Filters.Mirrors {
		if rand.IntN(one.Denominator) < one.Numerator {
			to = append(to, &c.backend.Filters.Mirrors[i].Backend)
		}
	}
	if len(to) == 0 || r.ContentLength > maxMirroredBody || r.Header.Get("Upgrade") != "" {
		return r.Body
	}
	select {
	case m.slots <- struct{}{}:
	default:
		return r.Body
	}
	dup := &mirrored{ReadCloser: r.Body, request: r.Clone(r.Context()), rule: c.Rule, targets: c.targets, to: to}
	var once sync.Once
	dup.settle = func(send bool) {
		once.Do(func() {
			if send {
				m.copies <- dup // there is room for each slot
			} else {
				<-m.slots
			}
		})
	}
	if r.Body == nil {
		dup.settle(true)
		return nil
	}
	context.AfterFunc(r.Context(), func() { dup.settle(false) })
	return dup
}

// Read implements io.Reader.
func (d *mirrored) Read(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	if n > 0 && d.body.Len() <= maxMirroredBody {
		d.body.Write(p[:n])
	}
	if fits := d.body.Len() <= maxMirroredBody; !fits || errors.Is(err, io.EOF) {
		d.settle(fits)
	}
	return n, err // the transport looks for the end
}

// sendCopies sends by to until ctx ends.
func (m *mirrors) sendCopies(ctx context.Context, to http.RoundTripper) {
	var sending sync.WaitGroup
	defer sending.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case dup := <-m.copies:
			sending.Go(func() {
				var all sync.WaitGroup
				for _, backend := range dup.to {
					all.Go(func() { dup.send(ctx, to, backend) })
				}
				all.Wait()
				<-m.slots
			})
		}
	}
}

func (d *mirrored) send(ctx context.Context, to http.RoundTripper, backend *route.Backend) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer time.AfterFunc(mirrorTimeout, func() { end(errDeadline) }).Stop()
	c := &call{Rule: d.rule, backend: backend, targets: d.targets, end: end}
	defer c.countLoad()()
	r := d.request.WithContext(context.WithValue(ctx, callKey{}, c))
	if r.Body != nil {
		r.Body = io.NopCloser(bytes.NewReader(d.body.Bytes()))
	}
	if resp, err := to.RoundTrip(r); err == nil {
		_, _ = io.Copy(io.Discard, resp.Body) // so that the connection serves again
		_ = resp.Body.Close()
	}
}
