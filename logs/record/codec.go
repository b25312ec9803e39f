package record

import (
	"fmt"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// Codec compresses with Zstandard (RFC 8878), each frame with its size and a checksum. The zero
// value is ready and safe for concurrent use. An encoder takes a megabyte: it is in a pool, so
// that an idle peer has none.
type Codec struct{ encoders, decoders sync.Pool }

// Compress appends one frame with src to dst.
func (c *Codec) Compress(dst, src []byte) []byte {
	e, ok := c.encoders.Get().(*zstd.Encoder)
	if !ok {
		e, _ = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), // the options are valid
			zstd.WithWindowSize(128<<10), zstd.WithLowerEncoderMem(true), zstd.WithSingleSegment(true))
	}
	defer c.encoders.Put(e)
	return e.EncodeAll(src, dst)
}

// Decompress returns the content of a frame, in buf if that has room. A frame that would give
// more than limit bytes is damaged, and takes no memory.
func (c *Codec) Decompress(buf, frame []byte, limit int) ([]byte, error) {
	var h zstd.Header
	if h.Decode(frame) != nil || !h.HasFCS || !h.SingleSegment || h.FrameContentSize > uint64(limit) {
		return nil, ErrDamaged
	}
	d, ok := c.decoders.Get().(*zstd.Decoder)
	if !ok {
		d, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxMemory(64<<20)) // likewise
	}
	defer c.decoders.Put(d)
	const slack = 16 // lets the library copy in whole words
	content, err := d.DecodeAll(frame, slices.Grow(buf[:0], int(h.FrameContentSize)+slack))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if uint64(len(content)) != h.FrameContentSize {
		return nil, ErrDamaged // further frames have followed
	}
	return content, nil
}
