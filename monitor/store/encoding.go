package store

import (
	"encoding/binary"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// MaxLabelBytes bounds the names and values of one series together.
const MaxLabelBytes = 4 << 10

var errMalformed = errors.New("malformed data")

func appendText[T string | []byte](b []byte, text T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}

func appendLabels(b []byte, ls labels.Labels) []byte {
	b = binary.AppendUvarint(b, uint64(ls.Len()))
	ls.Range(func(l labels.Label) { b = appendText(appendText(b, l.Name), l.Value) })
	return b
}

// decoder reads what the append functions have written, from bytes that may be anything. After
// the first fault it returns zero values, and err is set.
type decoder struct {
	rest    string
	err     error
	builder labels.ScratchBuilder
}

func (d *decoder) hasMore() bool { return len(d.rest) > 0 }

func (d *decoder) fail() { d.rest, d.err = "", errMalformed }

func (d *decoder) readUint() uint64 {
	v, n := binary.Uvarint([]byte(d.rest[:min(len(d.rest), binary.MaxVarintLen64)]))
	if n <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

func (d *decoder) readInt() int64 {
	v := d.readUint()
	return int64(v>>1) ^ -int64(v&1)
}

// readCount reads the number of items that follow, each of a byte or more.
func (d *decoder) readCount() int {
	n := d.readUint()
	if n > uint64(len(d.rest)) {
		d.fail()
		return 0
	}
	return int(n)
}

func (d *decoder) readText() string {
	n := d.readCount()
	text := d.rest[:n]
	d.rest = d.rest[n:]
	return text
}

// readLabels reads labels, which must be sorted, distinct and within MaxLabelBytes.
func (d *decoder) readLabels() labels.Labels {
	d.builder.Reset()
	previous, size := "", 0
	for range d.readCount() {
		name, value := d.readText(), d.readText()
		if size += len(name) + len(value); name <= previous || value == "" || size > MaxLabelBytes {
			d.fail()
			return labels.EmptyLabels()
		}
		d.builder.Add(name, value)
		previous = name
	}
	return d.builder.Labels()
}

// Chunk is up to 240 samples of one series, by time, in Prometheus's XOR encoding.
type Chunk []byte

// Iterator implements chunkenc.Iterable.
func (c Chunk) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	var xor chunkenc.XORChunk
	xor.Reset(c)
	return xor.Iterator(reuse)
}

// IsValid reports whether c can be read to its end and its times ascend.
func (c Chunk) IsValid() bool {
	if len(c) < 2 || binary.BigEndian.Uint16(c) > samplesPerChunk {
		return false
	}
	it, last := c.Iterator(nil), int64(-1)
	for it.Next() != chunkenc.ValNone {
		if it.AtT() <= last || it.AtT() > latestTime {
			return false
		}
		last = it.AtT()
	}
	return it.Err() == nil
}
