package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"slices"

	"skein.dev/skein/logs/query"
	"skein.dev/skein/logs/record"
)

// A block is a file of four parts, of which a search reads only what it needs:
//
//	header   of fixed size, with a checksum
//	index    one compressed frame; for each chunk its stream, times and sizes
//	filters  the word filter of each chunk; their checksum is in the header
//	chunks   one compressed frame each, with lines of one stream
const blockFormat = "skeinlg1"

const (
	// chunkBytes is from how many bytes of lines on a stream begins another chunk.
	chunkBytes    = 96 << 10
	maxChunkBytes = chunkBytes + record.MaxText + 1<<10
	maxIndexBytes = 16 << 20
)

var errOtherVersion = errors.New("it was written by another version")

// header begins a block, in little-endian order.
type header struct {
	Format [8]byte
	Head   uint64 // the id of the head that it was made of
	// EndSeq follows the last sequence number of that head; 0 in copies.
	EndSeq                             uint64
	LineBytes, IndexBytes, FilterBytes uint32
	FilterSum, Sum                     uint32 // CRC-32 of the filters, and of the header up to Sum
}

const headerBytes = 44

// chunk is an entry of the index.
type chunk struct {
	stream           []byte // as record.ParseStream reads it
	minTime, maxTime int64
	lines            uint64
	// Where its frame is in the file, and its filter among the filters.
	offset, size, filterOffset, filterSize uint64
}

// streamLines has the lines of one stream that are about to be written.
type streamLines struct {
	stream *record.Stream
	chunks []*openChunk
	size   int
}

type openChunk struct {
	record.Encoder

	minTime, maxTime int64
	lines            uint64
}

// groupByStream returns the lines in chunks, the streams in the order of their first lines.
func groupByStream(lines *record.Batch) []*streamLines {
	var all []*streamLines
	byStream := map[*record.Stream]*streamLines{}
	// Chunks are made at their size: the garbage of growing them would have the daemon's heap triple.
	const lineOverhead = 16
	expected := map[*record.Stream]int{}
	for l := range lines.Lines() {
		expected[l.Stream] += len(l.Text) + lineOverhead
	}
	for l := range lines.Lines() {
		s := byStream[l.Stream]
		if s == nil {
			s = &streamLines{stream: l.Stream}
			byStream[l.Stream], all = s, append(all, s)
		}
		if len(s.chunks) == 0 || len(s.chunks[len(s.chunks)-1].Data) >= chunkBytes {
			room := make([]byte, 0, min(max(expected[l.Stream]-s.size, 0), chunkBytes+2<<10))
			s.chunks = append(s.chunks, &openChunk{Encoder: record.Encoder{Data: room}, minTime: l.Time, maxTime: l.Time})
		}
		c := s.chunks[len(s.chunks)-1]
		before := len(c.Data)
		c.Add(0, l)
		c.minTime, c.maxTime, c.lines = min(c.minTime, l.Time), max(c.maxTime, l.Time), c.lines+1
		s.size += len(c.Data) - before
	}
	return all
}

// encodeBlock returns the file of a block, and the times of its oldest and newest line. Of h it
// takes Head and EndSeq.
func encodeBlock(codec *record.Codec, h header, streams []*streamLines) (file []byte, minTime, maxTime int64) {
	var index, filters, frames, folded, shown []byte
	var hashes []uint64
	words := map[uint64]struct{}{}
	minTime, maxTime = math.MaxInt64, math.MinInt64
	for _, s := range streams {
		for _, c := range s.chunks {
			clear(words)
			_ = record.Decode(c.Data, []*record.Stream{s.stream}, func(l record.Line) bool { // written just now
				folded = query.Fold(folded, l.Text)
				hashes = query.AppendWordHashes(hashes[:0], folded)
				if query.HasEscapes(l.Text) {
					shown = query.Show(shown, l.Text)
					folded = query.Fold(folded, shown)
					hashes = query.AppendWordHashes(hashes, folded)
				}
				for _, hash := range hashes {
					words[hash] = struct{}{}
				}
				return true
			})
			filter, offset := newWordFilter(words), len(frames)
			filters, frames = append(filters, filter...), codec.Compress(frames, c.Data)
			index = binary.AppendVarint(record.AppendBytes(index, s.stream.String()), c.minTime)
			for _, n := range []uint64{uint64(c.maxTime - c.minTime), c.lines, uint64(len(frames) - offset), uint64(len(filter))} {
				index = binary.AppendUvarint(index, n)
			}
			minTime, maxTime = min(minTime, c.minTime), max(maxTime, c.maxTime)
		}
		h.LineBytes += uint32(s.size)
	}
	index = codec.Compress(nil, index)
	h.Format, h.IndexBytes, h.FilterBytes, h.FilterSum = [8]byte([]byte(blockFormat)), uint32(len(index)), uint32(len(filters)), crc32.ChecksumIEEE(filters)
	raw, _ := binary.Append(nil, binary.LittleEndian, &h) // its size is fixed
	raw = binary.LittleEndian.AppendUint32(raw[:headerBytes-4], crc32.ChecksumIEEE(raw[:headerBytes-4]))
	return slices.Concat(raw, index, filters, frames), minTime, maxTime
}

// blockReader reads one block after the other, with the same buffers.
type blockReader struct {
	codec *record.Codec

	file *os.File
	size uint64
	header
	raw, index, filters, lines []byte
	chunks                     []chunk
}

// openBlock reads the header of a block. After an error, too, closeBlock must be called.
func (r *blockReader) openBlock(path string, size int64) (err error) {
	if r.file, err = os.Open(path); err != nil {
		return err
	}
	r.size = uint64(size)
	if r.raw, err = r.readPart(r.raw, 0, headerBytes); err != nil {
		return err
	}
	_, _ = binary.Decode(r.raw, binary.LittleEndian, &r.header) // raw has its size
	switch {
	case string(r.Format[:]) != blockFormat && bytes.HasPrefix(r.raw, []byte(blockFormat[:len(blockFormat)-1])):
		return errOtherVersion
	case r.Sum != crc32.ChecksumIEEE(r.raw[:headerBytes-4]):
		return record.ErrDamaged
	}
	return nil
}

func (r *blockReader) closeBlock() {
	if r.file != nil {
		_ = r.file.Close() // only read
		r.file = nil
	}
}

func (r *blockReader) readPart(buf []byte, offset, size uint64) ([]byte, error) {
	if size > r.size || offset > r.size-size {
		return buf, record.ErrDamaged
	}
	buf = slices.Grow(buf[:0], int(size))[:size]
	if _, err := r.file.ReadAt(buf, int64(offset)); errors.Is(err, io.EOF) {
		return buf, record.ErrDamaged
	} else if err != nil {
		return buf, fmt.Errorf("read logs: %w", err)
	}
	return buf, nil
}

// readIndex fills r.chunks.
func (r *blockReader) readIndex() (err error) {
	if r.raw, err = r.readPart(r.raw, headerBytes, uint64(r.IndexBytes)); err != nil {
		return err
	}
	if r.index, err = r.codec.Decompress(r.index, r.raw, maxIndexBytes); err != nil {
		return err
	}
	r.chunks, r.filters = r.chunks[:0], r.filters[:0]
	in, c := record.Reader{Data: r.index}, chunk{offset: headerBytes + uint64(r.IndexBytes) + uint64(r.FilterBytes)}
	for len(in.Data) > 0 {
		c.offset, c.filterOffset = c.offset+c.size, c.filterOffset+c.filterSize
		c.stream, c.minTime = in.ReadBytes(), in.ReadInt()
		c.maxTime, c.lines, c.size, c.filterSize = c.minTime+int64(in.ReadUint()), in.ReadUint(), in.ReadUint(), in.ReadUint()
		if c.filterSize > uint64(r.FilterBytes)-c.filterOffset {
			return record.ErrDamaged
		}
		r.chunks = append(r.chunks, c)
	}
	return in.Err
}

// findFilter returns the word filter of a chunk. If the filters are damaged it lets all words pass.
func (r *blockReader) findFilter(c chunk) wordFilter {
	if len(r.filters) == 0 {
		var err error
		r.filters, err = r.readPart(r.filters, headerBytes+uint64(r.IndexBytes), uint64(r.FilterBytes))
		if err != nil || crc32.ChecksumIEEE(r.filters) != r.FilterSum {
			r.filters = append(r.filters[:0], 0) // they are not read again
		}
	}
	if len(r.filters) != int(r.FilterBytes) {
		return nil
	}
	return r.filters[c.filterOffset : c.filterOffset+c.filterSize]
}

// readChunk calls each for the lines of a chunk, whose texts are valid until the next call. If
// isWanted is not nil, it can refuse them all by their encoded data.
func (r *blockReader) readChunk(c chunk, stream *record.Stream, isWanted func([]byte) bool, each func(record.Line)) (err error) {
	if r.raw, err = r.readPart(r.raw, c.offset, c.size); err != nil {
		return err
	}
	if r.lines, err = r.codec.Decompress(r.lines, r.raw, maxChunkBytes); err != nil {
		return err
	}
	if isWanted != nil && !isWanted(r.lines) {
		return nil
	}
	return record.Decode(r.lines, []*record.Stream{stream}, func(l record.Line) bool { each(l); return true })
}
