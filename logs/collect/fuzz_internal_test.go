package collect

import (
	"bytes"
	"testing"

	"skein.dev/skein/logs/record"
)

// FuzzCRILog reads any file of a container: each output's text arrives whole and in order.
func FuzzCRILog(f *testing.F) {
	f.Add([]byte("2026-01-02T03:04:05.000000006Z stdout P a\n2026-01-02T03:04:05Z stderr F b\n2026-01-02T03:04:06+01:00 stdout F c\n"))
	f.Add([]byte("\x00\x00\x002026-01-02T03:04:05Z stdout F a\n9999-01-02T03:04:05Z stdout P:x b\n2026-01-02T03:04:05Z stdout P"))
	f.Fuzz(func(t *testing.T, file []byte) {
		a := assembler{streams: [2]*record.Stream{{Output: "stdout"}, {Output: "stderr"}}}
		var batch record.Batch
		want, got := map[string][]byte{}, map[string][]byte{}
		var at place
		for line := range bytes.SplitSeq(file, []byte("\n")) {
			if e, ok := parseEntry(line); ok {
				output := a.streams[e.output].Output
				want[output] = append(want[output], e.text...)
				a.addEntry(&batch, e, at)
			}
			at.offset += int64(len(line)) + 1
		}
		a.endLines(&batch)
		for l := range batch.Lines() {
			if l.Stream.Output == record.NoteOutput {
				t.Skip("lines were dropped, and that was said")
			}
			if l.Time < 0 || len(l.Text) > record.MaxText {
				t.Fatalf("a line of %d bytes at %d", len(l.Text), l.Time)
			}
			got[l.Stream.Output] = append(got[l.Stream.Output], l.Text...)
		}
		for output := range want {
			if !bytes.Equal(got[output], want[output]) {
				t.Fatalf("%s: got %q, want %q", output, got[output], want[output])
			}
		}
	})
}
