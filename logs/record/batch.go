package record

import (
	"encoding/binary"
	"iter"
)

const (
	// streamOverhead is about what a stream takes in memory beside its text.
	streamOverhead = 320
	// maxStreams bounds those of a batch that is read; 4 MiB of Size have fewer.
	maxStreams = 16 << 10
)

// Batch holds lines in the order in which they were added. The zero value is empty. A copy of a
// Batch can be read, as it was then, while lines are added to the original.
type Batch struct {
	streams     []*Stream
	numbers     map[Stream]int // places in streams
	streamBytes int
	lines       Encoder
	count       int
}

// Add appends a line; its text is copied.
func (b *Batch) Add(l Line) {
	number, ok := b.numbers[*l.Stream]
	if !ok {
		number = b.addStream(l.Stream)
	}
	b.lines.Add(number, l)
	b.count++
}

func (b *Batch) addStream(s *Stream) int {
	if b.numbers == nil {
		b.numbers = map[Stream]int{}
	}
	b.numbers[*s] = len(b.streams)
	b.streams = append(b.streams, s)
	b.streamBytes += StreamSize(s)
	return len(b.streams) - 1
}

// StreamSize returns about how many bytes a stream takes in a batch.
func StreamSize(s *Stream) int { return len(s.String()) + streamOverhead }

// Len returns the number of lines.
func (b *Batch) Len() int { return b.count }

// Size returns about how many bytes the batch takes, and no less than Marshal gives.
func (b *Batch) Size() int { return b.streamBytes + len(b.lines.Data) }

// Lines returns all lines. Those of one stream have the same pointer. Texts must not be changed.
func (b *Batch) Lines() iter.Seq[Line] {
	return func(yield func(Line) bool) {
		_ = Decode(b.lines.Data, b.streams, yield) // written by Add, or checked by Unmarshal
	}
}

// Marshal returns the batch as [Unmarshal] reads it.
func (b *Batch) Marshal() []byte {
	data := binary.AppendUvarint(make([]byte, 0, b.Size()), uint64(len(b.streams)))
	for _, s := range b.streams {
		data = AppendBytes(data, s.String())
	}
	return append(data, b.lines.Data...)
}

// Unmarshal reads and validates a batch, which keeps data and takes no further lines.
func Unmarshal(data []byte) (*Batch, error) {
	r, b := Reader{Data: data}, &Batch{}
	streams := r.ReadUint()
	if r.Err != nil || streams > maxStreams {
		return nil, ErrDamaged
	}
	for range streams {
		s, err := ParseStream(string(r.ReadBytes()))
		if err != nil {
			return nil, err
		}
		b.addStream(s)
	}
	b.lines.Data = r.Data
	if err := Decode(r.Data, b.streams, func(Line) bool { b.count++; return true }); err != nil {
		return nil, err
	}
	return b, nil
}
