// Package compress sends the API's lists in large pieces, and compresses these side by side. Kubernetes' library
// sends each 4 KiB by themselves and has Go's own deflate, on one core: that takes most of the time of a large list.
//
// Its invariant: once a client has decompressed an answer it has the same bytes as without this package.
package compress

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/klauspost/compress/flate"
	"k8s.io/apiserver/pkg/endpoints/request"
)

const (
	// minCompressed is the size above which an answer is compressed: upstream's.
	minCompressed = 128 << 10
	// An answer has at most maxPieces of pieceSize under way, and the one that fills.
	pieceSize, maxPieces = 256 << 10, 3
	// What stands before and behind the pieces: gzip's header (RFC 1952), and an empty last block (RFC 1951).
	gzipHeader, lastBlock = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x04\xff", "\x01\x00\x00\xff\xff"
)

// pools are shared by all answers.
type pools struct{ buffers, deflaters sync.Pool }

// Lists wraps the API's handler. The request's context must have its RequestInfo.
func Lists(next http.Handler) http.Handler {
	p := &pools{}
	p.buffers.New = func() any { return &bytes.Buffer{} }
	p.deflaters.New = func() any {
		w, _ := flate.NewWriter(nil, flate.BestSpeed) // the level is valid
		return w
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, ok := request.RequestInfoFrom(r.Context())
		if !ok || info.Verb != "list" || r.Header.Get("Upgrade") != "" {
			next.ServeHTTP(w, r)
			return
		}
		l := &listWriter{ResponseWriter: w, pools: p, status: http.StatusOK, piece: p.takeBuffer(), gzip: acceptsGzip(r.Header.Get("Accept-Encoding"))}
		if l.gzip {
			r = r.WithContext(r.Context())
			r.Header = r.Header.Clone()
			r.Header.Del("Accept-Encoding")
		}
		next.ServeHTTP(l, r)
		l.finishBody() // not after a panic: what was cut off must not look whole
	})
}

func acceptsGzip(header string) bool {
	return slices.ContainsFunc(strings.Split(header, ","), func(name string) bool { return strings.TrimSpace(name) == "gzip" })
}

func (p *pools) takeBuffer() *bytes.Buffer {
	b := p.buffers.Get().(*bytes.Buffer) // the pool has no other
	b.Reset()
	return b
}

// deflatePiece takes a piece, and returns blocks that refer to no others and end with a whole byte: so any may follow.
func (p *pools) deflatePiece(piece *bytes.Buffer) *bytes.Buffer {
	w, packed := p.deflaters.Get().(*flate.Writer), p.takeBuffer()
	w.Reset(packed)
	_, _ = piece.WriteTo(w) // a buffer takes all
	_ = w.Flush()
	p.deflaters.Put(w)
	p.buffers.Put(piece)
	return packed
}

// listWriter writes to the client only in its caller's goroutine, so nothing is left to end when that panics.
type listWriter struct {
	http.ResponseWriter
	*pools

	status        int
	gzip, started bool
	piece         *bytes.Buffer
	deflating     []chan *bytes.Buffer // the oldest first
	crc, size     uint32               // of the plain bytes
	err           error                // the first one of the client
}

func (l *listWriter) WriteHeader(status int) { l.status = status }

func (l *listWriter) Write(b []byte) (written int, _ error) {
	for written < len(b) && l.err == nil {
		n, _ := l.piece.Write(b[written:min(len(b), written+pieceSize-l.piece.Len())])
		if written += n; l.piece.Len() == pieceSize {
			l.sendPiece()
			l.piece = l.takeBuffer()
		}
	}
	return written, l.err
}

// Flush implements http.Flusher, for the API servers of others that stream. What may be compressed waits all the same.
func (l *listWriter) Flush() {
	if !l.gzip {
		l.sendPiece()
		l.piece = l.takeBuffer()
		_ = http.NewResponseController(l.ResponseWriter).Flush() // the next write fails too
	}
}

func (l *listWriter) sendHeader() {
	if l.started, l.gzip = true, l.gzip && l.piece.Len() > minCompressed; !l.gzip {
		l.ResponseWriter.WriteHeader(l.status)
		return
	}
	l.Header().Set("Content-Encoding", "gzip")
	l.Header().Add("Vary", "Accept-Encoding")
	l.Header().Del("Content-Length")
	l.ResponseWriter.WriteHeader(l.status)
	l.sendBytes([]byte(gzipHeader))
}

// sendPiece gives l.piece away.
func (l *listWriter) sendPiece() {
	if !l.started {
		l.sendHeader()
	}
	piece := l.piece
	if !l.gzip {
		l.sendBuffer(piece)
		return
	}
	l.crc, l.size = crc32.Update(l.crc, crc32.IEEETable, piece.Bytes()), l.size+uint32(piece.Len())
	done := make(chan *bytes.Buffer, 1)
	go func() { done <- l.deflatePiece(piece) }()
	if l.deflating = append(l.deflating, done); len(l.deflating) == maxPieces {
		l.sendBuffer(<-l.deflating[0])
		l.deflating = l.deflating[1:]
	}
}

func (l *listWriter) sendBuffer(b *bytes.Buffer) {
	// After an error HTTP/2 may still be sending from it, and would send another client's list.
	if l.sendBytes(b.Bytes()); l.err == nil {
		l.buffers.Put(b)
	}
}

func (l *listWriter) sendBytes(b []byte) {
	if l.err == nil && len(b) > 0 {
		_, l.err = l.ResponseWriter.Write(b)
	}
}

// finishBody sends the rest. An error means that the client has gone.
func (l *listWriter) finishBody() {
	if l.sendPiece(); !l.gzip {
		return
	}
	for _, done := range l.deflating {
		l.sendBuffer(<-done)
	}
	l.sendBytes(binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32([]byte(lastBlock), l.crc), l.size))
}
