package record

import (
	"cmp"
	"encoding/binary"
)

// MaxText bounds the text of a line, in bytes.
const MaxText = 64 << 10

// Line is one line of a log.
type Line struct {
	Stream *Stream
	Time   int64 // in nanoseconds since 1970
	// ID tells the lines of one writer and time apart. It is the same whenever and wherever the
	// line is recorded: its offset in a log file, the resource version of an event.
	ID uint64
	// Seq is the line's place in the order in which its machine has recorded; 0 in copies.
	Seq  uint64
	Text []byte // without the newline
}

// Compare orders lines by time. It returns 0 for two records of one line.
func Compare(a, b Line) int {
	if a.Time != b.Time {
		return cmp.Compare(a.Time, b.Time)
	}
	return cmp.Or(compareWriters(a.Stream, b.Stream), cmp.Compare(a.ID, b.ID), cmp.Compare(a.Stream.Output, b.Stream.Output))
}

// Encoder writes lines, each as its difference from the one before. The zero value has none.
type Encoder struct {
	Data []byte
	last Line
}

// Add appends a line, whose stream the reader finds under number. It cuts the text at MaxText.
func (e *Encoder) Add(number int, l Line) {
	e.Data = binary.AppendUvarint(e.Data, uint64(number))
	e.Data = binary.AppendVarint(e.Data, l.Time-e.last.Time)
	e.Data = binary.AppendVarint(e.Data, int64(l.ID-e.last.ID))
	e.Data = binary.AppendVarint(e.Data, int64(l.Seq-e.last.Seq))
	e.Data = AppendBytes(e.Data, l.Text[:min(len(l.Text), MaxText)])
	e.last = Line{Time: l.Time, ID: l.ID, Seq: l.Seq}
}

// Decode calls each for the lines that an Encoder has written, until it returns false. Their
// texts are parts of data.
func Decode(data []byte, streams []*Stream, each func(Line) bool) error {
	var l Line
	for r := (Reader{Data: data}); len(r.Data) > 0; {
		number := r.ReadUint()
		l.Time += r.ReadInt()
		l.ID += uint64(r.ReadInt())
		l.Seq += uint64(r.ReadInt())
		l.Text = r.ReadBytes()
		if r.Err != nil || number >= uint64(len(streams)) || len(l.Text) > MaxText {
			return ErrDamaged
		}
		if l.Stream = streams[number]; !each(l) {
			break
		}
	}
	return nil
}

// AppendBytes appends text after its length.
func AppendBytes[T string | []byte](dst []byte, text T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

// Reader takes values from the front of Data. After the first that is damaged Err is set, Data
// is empty, and all values are zero.
type Reader struct {
	Data []byte
	Err  error
}

// ReadUint reads what binary.AppendUvarint has written.
func (r *Reader) ReadUint() uint64 {
	v, n := binary.Uvarint(r.Data)
	if n <= 0 {
		r.Data, r.Err = nil, ErrDamaged
		return 0
	}
	r.Data = r.Data[n:]
	return v
}

// ReadInt reads what binary.AppendVarint has written.
func (r *Reader) ReadInt() int64 {
	v := r.ReadUint()
	return int64(v>>1) ^ -int64(v&1)
}

// ReadBytes reads what AppendBytes has written, as a part of Data.
func (r *Reader) ReadBytes() []byte {
	n := r.ReadUint()
	if n > uint64(len(r.Data)) {
		r.Data, r.Err = nil, ErrDamaged
		return nil
	}
	text := r.Data[:n:n]
	r.Data = r.Data[n:]
	return text
}
