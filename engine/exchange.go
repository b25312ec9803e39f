package engine

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/prometheus/client_golang/prometheus"
)

const (
	// maxTransfers bounds the large blobs that a peer sends at the same time. Raft's
	// messages share the machine's link with them.
	maxTransfers = 4
	// largeBlob is the size above which a blob counts as large.
	largeBlob = 1 << 20
	// sendBuffer is the size of the reads from the content store.
	sendBuffer = 1 << 20
)

// Exchange gives the images of this machine's containerd to other peers and gets theirs,
// so that an image comes from a registry once, or never. With another runtime it does
// neither.
//
// Content is only ever asked for by its digest. Peers are trusted with it: which pod
// may use an image is decided by the kubelet that runs the pod.
type Exchange struct {
	cfg      ExchangeConfig
	client   *http.Client
	sending  chan struct{} // a slot for each transfer
	received prometheus.Counter
}

// ExchangeConfig connects an Exchange with the other peers.
type ExchangeConfig struct {
	Engine *Engine
	// Listener yields the connections of other peers, and only of these; nil: this machine
	// gives nothing.
	Listener net.Listener
	// Prefix comes before all paths that the others are asked for; may be empty.
	Prefix string
	// Peers returns the names of the other peers that answer now.
	Peers func() []string
	// Dial connects to the listener of the peer of that name.
	Dial func(ctx context.Context, peer string) (net.Conn, error)
	// Log may be nil.
	Log *slog.Logger
}

// NewExchange checks cfg. It connects to nothing.
func NewExchange(cfg ExchangeConfig) (*Exchange, error) {
	if cfg.Engine == nil || cfg.Peers == nil || cfg.Dial == nil {
		return nil, errors.New("exchange images: engine, peers or dialer is missing")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		peer, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		return cfg.Dial(ctx, peer)
	}
	return &Exchange{
		cfg: cfg, sending: make(chan struct{}, maxTransfers),
		client: &http.Client{Transport: &http.Transport{
			DialContext: dial, DisableCompression: true, IdleConnTimeout: 30 * time.Second, ResponseHeaderTimeout: stallTimeout,
		}},
		received: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skein_images_received_bytes_total", Help: "Bytes of images that came from other peers instead of a registry",
		}),
	}, nil
}

// Metrics returns the exchange's metrics.
func (x *Exchange) Metrics() prometheus.Collector { return x.received }

// Run serves other peers until ctx ends.
func (x *Exchange) Run(ctx context.Context) error {
	if x.cfg.Listener == nil {
		x.catchUp(ctx)
		<-ctx.Done()
		return nil
	}
	srv := &http.Server{
		Handler: x.newHandler(func(images.Image) bool { return true }), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(x.cfg.Log.Handler(), slog.LevelDebug),
	}
	ctx, cancel := context.WithCancel(ctx)
	var late sync.WaitGroup
	late.Go(func() { x.catchUp(ctx) })
	defer late.Wait()
	defer cancel()
	context.AfterFunc(ctx, func() { _ = srv.Close() })
	if err := srv.Serve(x.cfg.Listener); ctx.Err() == nil {
		return fmt.Errorf("serve images to peers: %w", err)
	}
	return nil
}

// ImportedHandler serves the images that were imported, and their content: every pod may use
// them. Those that came from a registry it does not, for that may have asked for a password.
func (x *Exchange) ImportedHandler() http.Handler {
	return x.newHandler(func(img images.Image) bool { return !readImportTime(img).IsZero() })
}

// newHandler serves the images for which may is true.
func (x *Exchange) newHandler(may func(images.Image) bool) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /image", func(w http.ResponseWriter, r *http.Request) { x.serveImage(w, r, may) })
	mux.HandleFunc("GET /images", x.serveImported)
	mux.HandleFunc("GET /blob/{digest}", func(w http.ResponseWriter, r *http.Request) { x.serveBlob(w, r, may) })
	return mux
}

// copyOffer describes the image that a peer has under the name it was asked for.
type copyOffer struct {
	Target ocispec.Descriptor `json:"target"`
	// Imported is when the image was imported on some peer; zero: it was pulled.
	Imported time.Time `json:"imported,omitzero"`
}

// serveImage tells which content the image of a name has here.
func (x *Exchange) serveImage(w http.ResponseWriter, r *http.Request, may func(images.Image) bool) {
	client, err := x.cfg.Engine.openContainerd()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer client.Close()
	img, err := client.ImageService().Get(r.Context(), r.URL.Query().Get("name"))
	if err == nil && !may(img) {
		err = errdefs.ErrNotFound
	}
	if err != nil {
		refuseRequest(w, err)
		return
	}
	writeReply(w, copyOffer{Target: img.Target, Imported: readImportTime(img)})
}

// serveBlob sends content, or the range of it that the request asks for, if it belongs to an
// image for which may is true.
func (x *Exchange) serveBlob(w http.ResponseWriter, r *http.Request, may func(images.Image) bool) {
	want, err := digest.Parse(r.PathValue("digest"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	client, err := x.cfg.Engine.openContainerd()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer client.Close()
	if !belongsToImage(r.Context(), client, want, may) {
		refuseRequest(w, errdefs.ErrNotFound)
		return
	}
	blob, err := client.ContentStore().ReaderAt(r.Context(), ocispec.Descriptor{Digest: want})
	if err != nil {
		refuseRequest(w, err)
		return
	}
	defer blob.Close()
	if blob.Size() > largeBlob {
		select {
		case x.sending <- struct{}{}:
			defer func() { <-x.sending }()
		default:
			http.Error(w, "other transfers are running", http.StatusServiceUnavailable)
			return
		}
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	section := io.NewSectionReader(blob, 0, blob.Size())
	http.ServeContent(w, r, "", time.Time{}, &bufferedSection{section, bufio.NewReaderSize(section, sendBuffer)})
}

// belongsToImage reports whether the content is part of an image for which may is true.
func belongsToImage(ctx context.Context, client *containerd.Client, content digest.Digest, may func(images.Image) bool) bool {
	all, err := client.ImageService().List(ctx)
	if err != nil {
		return false
	}
	if !slices.ContainsFunc(all, func(img images.Image) bool { return !may(img) }) {
		return true // whatever there is
	}
	store, found := client.ContentStore(), false
	look := images.HandlerFunc(func(ctx context.Context, part ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if found = found || part.Digest == content; found {
			return nil, images.ErrStopHandler
		}
		parts, err := images.Children(ctx, store, part)
		if errdefs.IsNotFound(err) {
			return nil, nil // of another platform
		}
		return parts, err
	})
	for _, img := range all {
		if may(img) {
			_ = images.Walk(ctx, look, img.Target) // it ends with an error when the content is found
		}
	}
	return found
}

func refuseRequest(w http.ResponseWriter, err error) {
	code := http.StatusInternalServerError
	if errdefs.IsNotFound(err) {
		code = http.StatusNotFound
	}
	http.Error(w, err.Error(), code)
}

// bufferedSection reads content in large pieces: each is a call to containerd.
type bufferedSection struct {
	section *io.SectionReader
	buffer  *bufio.Reader
}

// Read implements io.Reader.
func (s *bufferedSection) Read(p []byte) (int, error) { return s.buffer.Read(p) }

// Seek implements io.Seeker.
func (s *bufferedSection) Seek(offset int64, whence int) (int64, error) {
	at, err := s.section.Seek(offset, whence)
	s.buffer.Reset(s.section)
	return at, err
}

// openContainerd returns a client for CRI's images and their content.
func (e *Engine) openContainerd() (*containerd.Client, error) {
	client, err := containerd.New(socketPath(e.Endpoint()), containerd.WithDefaultNamespace(namespace))
	if err != nil {
		return nil, fmt.Errorf("open containerd at %s: %w", e.Endpoint(), err)
	}
	return client, nil
}
