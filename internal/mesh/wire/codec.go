package wire

import (
	"bufio"
	"encoding/json"
	"io"
)

// Write sends v as one line of JSON.
func Write(w io.Writer, v any) error { return json.NewEncoder(w).Encode(v) }

// Read decodes one JSON value of at most limit bytes. It may read beyond the value.
func Read(r io.Reader, limit int64, into any) error {
	return json.NewDecoder(io.LimitReader(r, limit)).Decode(into)
}

// ReadLine decodes one line of JSON of at most limit bytes, and reads no byte beyond it.
func ReadLine(r io.Reader, limit int64, into any) error {
	line, err := NewExactReader(io.LimitReader(r, limit)).ReadBytes('\n')
	if err != nil {
		return err
	}
	return json.Unmarshal(line, into)
}

// NewExactReader returns a reader that takes no byte from r before it is asked for it. It is for
// the greeting on a connection that goes on in another protocol.
func NewExactReader(r io.Reader) *bufio.Reader { return bufio.NewReaderSize(oneByteReader{r}, 16) }

// oneByteReader keeps a buffered reader from reading ahead.
type oneByteReader struct{ io.Reader }

func (r oneByteReader) Read(b []byte) (int, error) { return r.Reader.Read(b[:min(1, len(b))]) }
