package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

const (
	// stallTimeout is how long a peer may send nothing in the middle of a transfer.
	stallTimeout = 10 * time.Second
	// busyPause is the pause before peers are asked again that all had other transfers.
	busyPause = 500 * time.Millisecond
)

// errNoHolder is returned when none of the peers that have an image sends it.
var errNoHolder = errors.New("no peer that has the image can send it now")

// errBusyHolder is returned for a peer that has too many transfers.
var errBusyHolder = errors.New("the peer is busy with other transfers")

// holderSet are the peers from which an image is fetched. One that fails is left out
// from then on.
type holderSet struct {
	exchange *Exchange
	// patient is set if peers that have too many transfers are waited for. A registry
	// may have the image, too.
	patient bool

	mu    sync.Mutex // guards the field below
	peers []string
}

// listShuffled returns the peers in random order, so that they share the work.
func (h *holderSet) listShuffled() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := slices.Clone(h.peers)
	rand.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out
}

func (h *holderSet) dropPeer(peer string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.peers = slices.DeleteFunc(h.peers, func(p string) bool { return p == peer })
}

// Fetch implements remotes.Fetcher.
func (h *holderSet) Fetch(ctx context.Context, blob ocispec.Descriptor) (io.ReadCloser, error) {
	return &blobReader{ctx: ctx, holders: h, blob: blob}, nil
}

// blobReader reads one blob. When the peer that sends it fails, another one goes on
// where that one ended.
type blobReader struct {
	ctx     context.Context //nolint:containedctx // io.Reader has none
	holders *holderSet
	blob    ocispec.Descriptor
	offset  int64

	body io.ReadCloser // nil: no peer sends now
	from string        // the peer that sends
}

// Read implements io.Reader.
func (b *blobReader) Read(p []byte) (int, error) {
	for b.offset < b.blob.Size {
		if b.body == nil {
			if err := b.openBody(); err != nil {
				return 0, err
			}
		}
		n, err := b.body.Read(p[:min(int64(len(p)), b.blob.Size-b.offset)])
		b.offset += int64(n)
		b.holders.exchange.received.Add(float64(n))
		if err != nil && b.offset < b.blob.Size {
			_ = b.Close()
			b.holders.dropPeer(b.from)
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, io.EOF
}

// Seek implements io.Seeker, for transfers that begin where an earlier one ended.
func (b *blobReader) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart {
		return b.offset, errors.New("seek content: only io.SeekStart is supported")
	}
	b.offset = offset
	return offset, b.Close()
}

// Close implements io.Closer.
func (b *blobReader) Close() error {
	if b.body == nil {
		return nil
	}
	err := b.body.Close()
	b.body = nil
	return err
}

// openBody asks the peers until one sends.
func (b *blobReader) openBody() error {
	for {
		peers := b.holders.listShuffled()
		if len(peers) == 0 {
			return errNoHolder
		}
		for _, peer := range peers {
			body, err := b.holders.exchange.requestBlob(b.ctx, peer, b.blob, b.offset)
			if err == nil {
				b.body, b.from = body, peer
				return nil
			}
			if b.ctx.Err() != nil {
				return b.ctx.Err()
			}
			if !errors.Is(err, errBusyHolder) {
				b.holders.dropPeer(peer)
			}
		}
		if !b.holders.patient {
			return errNoHolder
		}
		select {
		case <-b.ctx.Done():
			return b.ctx.Err()
		case <-time.After(busyPause):
		}
	}
}

// requestBlob asks a peer for content from offset on.
func (x *Exchange) requestBlob(ctx context.Context, peer string, blob ocispec.Descriptor, offset int64) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+peer+x.cfg.Prefix+"/blob/"+blob.Digest.String(), nil)
	if err != nil {
		cancel()
		return nil, err
	}
	want := http.StatusOK
	if offset > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
		want = http.StatusPartialContent
	}
	res, err := x.client.Do(req)
	if err != nil {
		cancel()
		return nil, err
	}
	if res.StatusCode == want {
		return &watchedBody{ReadCloser: res.Body, cancel: cancel}, nil
	}
	_ = res.Body.Close()
	cancel()
	if res.StatusCode == http.StatusServiceUnavailable {
		return nil, errBusyHolder
	}
	return nil, fmt.Errorf("peer %s: %s", peer, res.Status)
}

// watchedBody ends a request whose other end has fallen silent.
type watchedBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

// Read implements io.Reader.
func (b *watchedBody) Read(p []byte) (int, error) {
	silent := time.AfterFunc(stallTimeout, b.cancel)
	defer silent.Stop()
	return b.ReadCloser.Read(p)
}

// Close implements io.Closer.
func (b *watchedBody) Close() error {
	b.cancel()
	return b.ReadCloser.Close()
}
