package query

import (
	"bytes"
	"encoding/binary"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// A word is a run of ASCII letters and digits. All else separates words, other scripts too: they
// are found as parts of the text, which suits those that are written without spaces.
//
// The filters of blocks on disk depend on Fold and AppendWordHashes: they change with the format.

const escape = 0x1b

func isWordByte(c byte) bool { return c-'a' < 26 || c-'0' < 10 }

// Fold returns text, in buf if that has room, as words are looked for in it: ASCII letters in lower
// case, and without the sequences that give a terminal's text its color (ECMA-48, SGR).
func Fold(buf, text []byte) []byte {
	const ones, high = 0x0101010101010101, 0x8080808080808080
	buf = append(buf[:0], text...)
	rest := buf
	for ; len(rest) >= 8; rest = rest[8:] { // eight at a time: searches spend much of their time here
		w := binary.LittleEndian.Uint64(rest)
		low := w &^ high
		upper := (low + (0x80-'A')*ones) &^ (low + (0x80-'Z'-1)*ones) &^ w & high
		binary.LittleEndian.PutUint64(rest, w|upper>>2)
	}
	for i, c := range rest {
		if c-'A' < 26 {
			rest[i] += 'a' - 'A'
		}
	}
	if !hasColors(buf) {
		return buf
	}
	return removeColors(buf)
}

func hasColors(text []byte) bool { return bytes.Contains(text, []byte{escape, '['}) }

// removeColors works in place.
func removeColors(text []byte) []byte {
	plain := text[:0]
	for len(text) > 0 {
		if len(text) > 2 && text[0] == escape && text[1] == '[' {
			if rest := bytes.TrimLeft(text[2:], "0123456789;"); len(rest) > 0 && rest[0] == 'm' {
				text = rest[1:]
				continue
			}
		}
		plain, text = append(plain, text[0]), text[1:]
	}
	return plain
}

// AppendWordHashes appends the hash of each word of a folded text.
func AppendWordHashes(hashes []uint64, folded []byte) []uint64 {
	for i := 0; i < len(folded); i++ {
		begin := i
		for i < len(folded) && isWordByte(folded[i]) {
			i++
		}
		if i > begin {
			hashes = append(hashes, xxhash.Sum64(folded[begin:i]))
		}
	}
	return hashes
}

// term is a folded text that a line must contain. It begins and ends where words do, but at an
// end that is open.
type term struct {
	text               []byte
	openStart, openEnd bool
}

// parseTerms splits words at spaces that are not within double quotes. A * opens an end.
func parseTerms(words string) []term {
	var terms []term
	for words = strings.TrimSpace(words); words != ""; words = strings.TrimSpace(words) {
		var text string
		if phrase, quoted := strings.CutPrefix(words, `"`); quoted && strings.Contains(phrase+" ", `" `) {
			text, words, _ = strings.Cut(phrase+" ", `" `)
		} else {
			text, words, _ = strings.Cut(words, " ")
		}
		var t term
		text, t.openStart = strings.CutPrefix(text, "*")
		text, t.openEnd = strings.CutSuffix(text, "*")
		if t.text = Fold(nil, []byte(text)); len(t.text) > 0 {
			t.openStart = t.openStart || !isWordByte(t.text[0])
			t.openEnd = t.openEnd || !isWordByte(t.text[len(t.text)-1])
			terms = append(terms, t)
		}
	}
	return terms
}

// appendHashes appends those of the words that are whole in the term.
func (t term) appendHashes(hashes []uint64) []uint64 {
	text := t.text
	for t.openStart && len(text) > 0 && isWordByte(text[0]) {
		text = text[1:]
	}
	for t.openEnd && len(text) > 0 && isWordByte(text[len(text)-1]) {
		text = text[:len(text)-1]
	}
	return AppendWordHashes(hashes, text)
}

func (t term) isIn(folded []byte) bool {
	for from := 0; ; {
		at := bytes.Index(folded[from:], t.text)
		if at < 0 {
			return false
		}
		begin, end := from+at, from+at+len(t.text)
		if (t.openStart || begin == 0 || !isWordByte(folded[begin-1])) && (t.openEnd || end == len(folded) || !isWordByte(folded[end])) {
			return true
		}
		from = begin + 1
	}
}
