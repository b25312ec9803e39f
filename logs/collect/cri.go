package collect

import (
	"bytes"
	"math"
	"time"

	"skein.dev/skein/logs/record"
)

// entry is one line of a log file in the format of the CRI: "TIME stdout|stderr TAGS TEXT"
// (Kubernetes design proposal "kubelet-cri-logging").
type entry struct {
	time    int64
	output  int  // 0 for stdout, 1 for stderr
	partial bool // the container's line goes on in the next entry of this output
	text    []byte
}

// parseEntry reads a line of the file, without its newline. Anything else is there after a power cut.
func parseEntry(line []byte) (e entry, ok bool) {
	space := []byte{' '}
	stamp, line, _ := bytes.Cut(line, space)
	output, line, _ := bytes.Cut(line, space)
	tags, text, _ := bytes.Cut(line, space)
	var at time.Time
	if at.UnmarshalText(stamp) != nil || at.Unix() < 0 || at.Unix() >= math.MaxInt64/int64(time.Second) || len(tags) == 0 {
		return e, false
	}
	e = entry{time: at.UnixNano(), partial: tags[0] == 'P', text: text}
	if string(output) == "stderr" {
		e.output = 1
	}
	return e, e.output == 1 || string(output) == "stdout"
}

// place is a position in a container's logs.
type place struct {
	file   string // its key
	offset int64
}

// assembler makes a container's lines of the entries of its files.
type assembler struct {
	streams [2]*record.Stream // by output
	begun   [2]begunLine
	limiter limiter
	// firstDropped is where the lines begin that the limiter has not told of yet.
	firstDropped place
}

// begunLine is a line of which only partial entries have come; none if its text is empty.
type begunLine struct {
	at   place
	time int64
	text []byte
}

// addEntry adds to the batch the line that e completes. One of more than record.MaxText becomes several.
func (a *assembler) addEntry(to *record.Batch, e entry, at place) {
	b := &a.begun[e.output]
	if len(b.text)+len(e.text) > record.MaxText {
		a.endLine(to, e.output)
	}
	for ; len(e.text) > record.MaxText; e.text, at.offset = e.text[record.MaxText:], at.offset+record.MaxText {
		a.addLine(to, e.output, begunLine{at, e.time, e.text[:record.MaxText]})
	}
	if len(b.text) == 0 && !e.partial {
		a.addLine(to, e.output, begunLine{at, e.time, e.text})
		return
	}
	if len(b.text) == 0 {
		b.at, b.time = at, e.time
	}
	if b.text = append(b.text, e.text...); !e.partial {
		a.endLine(to, e.output)
	}
}

func (a *assembler) endLine(to *record.Batch, output int) {
	if len(a.begun[output].text) > 0 {
		a.addLine(to, output, a.begun[output])
		a.begun[output] = begunLine{}
	}
}

func (a *assembler) addLine(to *record.Batch, output int, l begunLine) {
	a.limiter.addLine(to, record.Line{Stream: a.streams[output], Time: l.time, ID: uint64(l.at.offset), Text: l.text})
	if a.limiter.dropped == 1 {
		a.firstDropped = l.at
	}
}

// endLines adds all that is held back: the last words of a container need not end in a newline.
func (a *assembler) endLines(to *record.Batch) {
	a.endLine(to, 0)
	a.endLine(to, 1)
	a.limiter.noteDropped(to)
}

// listHeld returns where the entries begin that are in no batch yet.
func (a *assembler) listHeld() []place {
	var held []place
	for _, b := range a.begun {
		if len(b.text) > 0 {
			held = append(held, b.at)
		}
	}
	if a.limiter.dropped > 0 {
		held = append(held, a.firstDropped)
	}
	return held
}
