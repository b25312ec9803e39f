package cli

import (
	"bufio"
	"compress/bzip2"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"skein.dev/skein/api/hint"
)

// unpackArchive returns a reader of the tar file in r, which may be compressed. It goes by the first
// bytes, not by a name. Machines are sent the plain tar file, which those of all versions take.
func unpackArchive(r io.Reader) (io.Reader, error) {
	const howToSave = "import images with `docker save IMAGE | skein image import -`"
	in := bufio.NewReader(r)
	raw, err := in.Peek(10)
	switch head := string(raw); {
	case head == "" && errors.Is(err, io.EOF):
		return nil, hint.Add(errors.New("it is empty"), howToSave)
	case head == "":
		return nil, err
	case strings.HasPrefix(head, "\x1f\x8b"):
		plain, err := gzip.NewReader(in)
		if err != nil {
			return nil, fmt.Errorf("unpack gzip: %w", err)
		}
		return plain, nil
	case strings.HasPrefix(head, "\x28\xb5\x2f\xfd"), strings.HasPrefix(head[1:], "\x2a\x4d\x18"): // pzstd begins with a skippable frame
		plain, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1)) // then it has no goroutine to be closed
		if err != nil {
			return nil, fmt.Errorf("unpack zstd: %w", err)
		}
		return plain, nil
	case strings.HasPrefix(head, "BZh") && strings.HasSuffix(head, "1AY&SY"):
		return bzip2.NewReader(in), nil
	case strings.HasPrefix(head, "\xfd7zXZ\x00"):
		plain, err := xz.NewReader(in)
		if err != nil {
			return nil, fmt.Errorf("unpack xz: %w", err)
		}
		return plain, nil
	case strings.HasPrefix(head, "PK\x03\x04"):
		return nil, hint.Add(errors.New("it is a zip file"), "unzip it, and import the tar file in it")
	case strings.HasPrefix(head, "\xff\xfe"):
		return nil, hint.Add(errors.New("it is in UTF-16: PowerShell's > has turned it into text"), "save it again with `docker save -o FILE IMAGE`")
	}
	return in, nil
}

// archiveReader keeps the error of an archive that is damaged: who it is sent to only sees it end early.
type archiveReader struct {
	r      io.Reader
	damage atomic.Pointer[error]
}

func (a *archiveReader) Read(p []byte) (int, error) {
	n, err := a.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		a.damage.Store(&err)
	}
	return n, err
}
