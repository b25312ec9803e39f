package store

import (
	"bytes"
	"cmp"
	"compress/flate"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"skein.dev/skein/api/history"
)

// A block has its series by name, in pages that are compressed and checked one by one. So a
// query reads only the pages of its metric, and a damaged page costs no other.
//
//	block  = "SKM1", length of index (4 bytes), its CRC-32 (4 bytes), index, pages
//	index  = for each page: first name, last name, length, CRC-32
//	page   = deflated, for each series: labels, number of chunks, chunks
//	chunk  = first time after the block's, duration, bytes
const (
	blockMagic      = "SKM1"
	blockHeaderSize = 12
	pageSize        = 64 << 10 // before compression; the last series may exceed it
	maxPageSize     = 2 * maxHeadSize
)

var errChecksum = errors.New("wrong checksum")

type blockSeries struct {
	name   string
	labels labels.Labels
	chunks []headChunk
}

// encodeBlock returns the block with these series, which it sorts, and the times that it spans.
func encodeBlock(all []blockSeries) (data []byte, minTime, maxTime int64) {
	slices.SortFunc(all, func(a, b blockSeries) int {
		return cmp.Or(cmp.Compare(a.name, b.name), labels.Compare(a.labels, b.labels))
	})
	minTime, maxTime = math.MaxInt64, math.MinInt64
	for _, s := range all {
		for _, c := range s.chunks {
			minTime, maxTime = min(minTime, c.minTime), max(maxTime, c.maxTime)
		}
	}
	var index, page []byte
	var pages bytes.Buffer
	deflate, _ := flate.NewWriter(nil, flate.DefaultCompression) // the level is valid
	first := 0
	for i, s := range all {
		page = binary.AppendUvarint(appendLabels(page, s.labels), uint64(len(s.chunks)))
		for _, c := range s.chunks {
			page = appendText(binary.AppendVarint(binary.AppendVarint(page, c.minTime-minTime), c.maxTime-c.minTime), c.xor.Bytes())
		}
		if len(page) < pageSize && i < len(all)-1 {
			continue
		}
		start := pages.Len()
		deflate.Reset(&pages)
		_, _ = deflate.Write(page) // into memory
		_ = deflate.Close()
		packed := pages.Bytes()[start:]
		index = appendText(appendText(index, all[first].name), s.name)
		index = binary.AppendUvarint(binary.AppendUvarint(index, uint64(len(packed))), uint64(crc32.ChecksumIEEE(packed)))
		page, first = page[:0], i+1
	}
	header := binary.BigEndian.AppendUint32([]byte(blockMagic), uint32(len(index)))
	return slices.Concat(binary.BigEndian.AppendUint32(header, crc32.ChecksumIEEE(index)), index, pages.Bytes()), minTime, maxTime
}

// blockReader reads blocks, one after the other, with the same buffers.
type blockReader struct {
	inflate io.Reader
	page    bytes.Buffer
}

// selectSeries calls yield with what sel asks for of a block, until that returns false. The error
// is about what could not be read; all else has been yielded.
func (r *blockReader) selectSeries(ctx context.Context, b history.Block, sel *Selector, yield func(Found) bool) error {
	file, err := os.Open(b.Path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // only read
	readChecked := func(offset int64, length, sum uint64) ([]byte, error) {
		if length > uint64(b.Size) {
			return nil, errMalformed
		}
		data := make([]byte, length)
		if _, err := file.ReadAt(data, offset); err != nil {
			return nil, err
		}
		if uint64(crc32.ChecksumIEEE(data)) != sum {
			return nil, errChecksum
		}
		return data, nil
	}
	var header [blockHeaderSize]byte
	if _, err := file.ReadAt(header[:], 0); err != nil || string(header[:4]) != blockMagic {
		return fmt.Errorf("read header: %w", cmp.Or(err, errMalformed))
	}
	data, err := readChecked(blockHeaderSize, uint64(binary.BigEndian.Uint32(header[4:])), uint64(binary.BigEndian.Uint32(header[8:])))
	if err != nil {
		return fmt.Errorf("read index: %w", err)
	}
	var damage error
	index, offset, name, goOn := decoder{rest: string(data)}, int64(blockHeaderSize+len(data)), sel.findName(), true
	for goOn && index.hasMore() {
		first, last, length, sum := index.readText(), index.readText(), index.readUint(), index.readUint()
		if name == "" || first <= name && name <= last {
			packed, err := readChecked(offset, length, sum)
			if err == nil {
				err = r.inflatePage(packed)
			}
			if err == nil {
				goOn, err = r.selectInPage(ctx, b.MinTime, sel, yield)
			}
			if err != nil {
				damage = fmt.Errorf("read page at %d: %w", offset, err)
			}
		}
		offset += int64(length)
	}
	return cmp.Or(damage, index.err)
}

func (r *blockReader) inflatePage(packed []byte) error {
	if used, ok := r.inflate.(flate.Resetter); !ok || used.Reset(bytes.NewReader(packed), nil) != nil {
		r.inflate = flate.NewReader(bytes.NewReader(packed))
	}
	r.page.Reset()
	_, err := r.page.ReadFrom(io.LimitReader(r.inflate, maxPageSize))
	return err
}

func (r *blockReader) selectInPage(ctx context.Context, baseTime int64, sel *Selector, yield func(Found) bool) (goOn bool, err error) {
	d := decoder{rest: r.page.String()}
	for d.hasMore() {
		if ctx.Err() != nil {
			return false, nil //nolint:nilerr // nothing is damaged
		}
		f := Found{Labels: d.readLabels()}
		matches := sel.Matches(f.Labels)
		for range d.readCount() {
			from, duration, chunk := baseTime+d.readInt(), d.readInt(), d.readText()
			if matches && sel.overlaps(from, from+duration) {
				f.Chunks = append(f.Chunks, Chunk(chunk))
			}
		}
		if d.err == nil && len(f.Chunks) > 0 && !yield(f) {
			return false, nil
		}
	}
	return true, d.err
}
