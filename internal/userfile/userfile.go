// Package userfile reads the text files that people write, as their editors and shells save them:
// with a byte order mark, in UTF-16, with CRLF, or with an extension in capitals.
//
// Its invariant: a file gives the same text as its twin in plain UTF-8, or an error with its name
// and the cause; never a part of it.
package userfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf16"
)

// MaxSize is the size of the largest file that is read. The CRDs of a large operator have a tenth of it.
const MaxSize = 64 << 20

// NotUsedCondition is the type of a Node's condition that is True while its machine has files that
// are not used as they were written. The message names them.
const NotUsedCondition = "FilesNotUsed"

// Read returns the text of a file as [Decode] does. Its errors are of the type *fs.PathError.
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := ReadAll(f)
	if _, named := errors.AsType[*fs.PathError](err); err != nil && !named {
		err = &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return text, err
}

// ReadAll reads r to its end, and returns the text as [Decode] does.
func ReadAll(r io.Reader) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(r, MaxSize+1))
	if err != nil {
		return nil, err
	}
	if len(raw) > MaxSize {
		return nil, fmt.Errorf("it is larger than %d MiB", MaxSize>>20)
	}
	return Decode(raw)
}

// Decode returns raw in UTF-8, without byte order marks, and with LF at the end of lines. Bytes of
// another 8-bit encoding pass: they may be in a comment, and the text's parser knows.
func Decode(raw []byte) ([]byte, error) {
	if bytes.HasPrefix(raw, []byte("\xff\xfe\x00\x00")) || bytes.HasPrefix(raw, []byte("\x00\x00\xfe\xff")) {
		return nil, errors.New("it is in UTF-32: save it as UTF-8")
	}
	if order := findUTF16(raw); order != nil {
		if len(raw)%2 != 0 || endsInASCII(raw) {
			return nil, errors.New("it begins in UTF-16, but is truncated or continues in another encoding: save it as UTF-8")
		}
		units := make([]uint16, len(raw)/2)
		for i := range units {
			units[i] = order.Uint16(raw[2*i:])
		}
		raw = []byte(string(utf16.Decode(units)))
	}
	if before, _, found := bytes.Cut(raw, []byte{0}); found {
		return nil, fmt.Errorf("line %d has a NUL byte, as after a power cut or PowerShell's >>: save it as UTF-8", 1+bytes.Count(before, []byte("\n")))
	}
	lineEnd := "\r\n"
	if !bytes.Contains(raw, []byte("\n")) {
		lineEnd = "\r"
	}
	text := bytes.ReplaceAll(bytes.TrimLeft(raw, "\ufeff"), []byte(lineEnd), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\n\ufeff"), []byte("\n")), nil // cat leaves the mark of each file
}

// findUTF16 returns the byte order of UTF-16, nil for another encoding. Without a mark it goes by
// the first two characters, which are ASCII in all the formats that are read.
func findUTF16(raw []byte) binary.ByteOrder {
	isASCII := func(unit uint16) bool { return unit > 0 && unit < 0x80 }
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(raw) >= 2 && order.Uint16(raw) == 0xfeff || len(raw) >= 4 && isASCII(order.Uint16(raw)) && isASCII(order.Uint16(raw[2:])) {
			return order
		}
	}
	return nil
}

// endsInASCII reports whether raw ends as a line of ASCII does. In UTF-16 these bytes are two
// characters of scripts that do not go together.
func endsInASCII(raw []byte) bool {
	line, ok := bytes.CutSuffix(raw, []byte("\n"))
	return ok && len(line) >= 3 && !slices.ContainsFunc(line[len(line)-3:], func(c byte) bool { return (c < ' ' || c > '~') && c != '\r' })
}

// HasExtension reports whether name ends with one of the extensions, in any letter case. They are
// given with their dot, in lower case.
func HasExtension(name string, extensions ...string) bool {
	return slices.Contains(extensions, strings.ToLower(filepath.Ext(name)))
}
