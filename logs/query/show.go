package query

import (
	"bytes"
	"encoding/hex"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Each byte of shortEscapes stands, after a backslash, for the one at its place in shortMeanings.
const (
	shortEscapes  = `"\/bfnrt`
	shortMeanings = "\"\\/\b\f\n\r\t"
)

// HasEscapes reports whether [Show] or the removal of colors may change text, or any part of it.
func HasEscapes(text []byte) bool {
	return hasPair(text, '\\', shortEscapes+"ux0") || hasPair(text, escape, "[]()")
}

// hasPair reports whether one of seconds follows first anywhere in text.
func hasPair(text []byte, first byte, seconds string) bool {
	for {
		at := bytes.IndexByte(text, first)
		if at < 0 || at == len(text)-1 {
			return false
		}
		if text = text[at+1:]; strings.IndexByte(seconds, text[0]) >= 0 {
			return true
		}
	}
}

// Show returns text, in buf if that has room, as a person sees it: with the escapes of JSON and of
// quoted strings decoded once, and without the sequences that a terminal obeys, be they escaped or not.
//
// The filters of blocks on disk have the words of its result: what it newly decodes, they would hide.
func Show(buf, text []byte) []byte {
	buf = append(buf[:0], text...)
	return replaceAll(replaceAll(replaceAll(buf, escape, skipControl), '\\', decodeEscape), escape, skipControl)
}

// replaceAll works in place. At each mark it calls replace, which appends no more bytes than it
// reports as read; none if the mark stands for itself.
func replaceAll(text []byte, mark byte, replace func(out, text []byte) ([]byte, int)) []byte {
	out := text[:0]
	for {
		at := bytes.IndexByte(text, mark)
		if at < 0 {
			return append(out, text...)
		}
		var read int
		if out, read = replace(append(out, text[:at]...), text[at:]); read == 0 {
			out, read = append(out, mark), 1
		}
		text = text[at+read:]
	}
}

// skipControl reads a sequence of ECMA-48: a color or movement, a link or title, or the choice of a character set.
func skipControl(out, text []byte) ([]byte, int) {
	if len(text) < 3 {
		return out, 0
	}
	switch text[1] {
	case '[':
		if rest := bytes.TrimLeft(text[2:], "0123456789:;<=>?"); len(rest) > 0 && rest[0] >= '@' && rest[0] <= '~' {
			return out, len(text) - len(rest) + 1
		}
	case ']':
		end := 2 + bytes.IndexAny(text[2:], "\a\x1b")
		if text[end] == '\a' {
			return out, end + 1
		}
		if bytes.HasPrefix(text[end:], []byte{escape, '\\'}) {
			return out, end + 2
		}
	case '(', ')':
		return out, 3
	}
	return out, 0
}

// decodeEscape reads one of JSON, \xHH as Go and Python write it, or \033.
func decodeEscape(out, text []byte) ([]byte, int) {
	if len(text) < 2 {
		return out, 0
	}
	if i := strings.IndexByte(shortEscapes, text[1]); i >= 0 {
		return append(out, shortMeanings[i]), 2
	}
	if bytes.HasPrefix(text, []byte(`\033`)) {
		return append(out, escape), 4
	}
	if c, ok := readHex(text, `\x`, 2); ok {
		return append(out, byte(c)), 4
	}
	r, ok := readHex(text, `\u`, 4)
	if !ok {
		return out, 0
	}
	if low, ok := readHex(text[6:], `\u`, 4); ok && utf16.DecodeRune(r, low) != utf8.RuneError {
		return utf8.AppendRune(out, utf16.DecodeRune(r, low)), 12
	}
	return utf8.AppendRune(out, r), 6
}

// readHex returns the number of two or four digits that follows the prefix at the start of text.
func readHex(text []byte, prefix string, digits int) (rune, bool) {
	text, ok := bytes.CutPrefix(text, []byte(prefix))
	if !ok || len(text) < digits {
		return 0, false
	}
	var number [2]byte
	_, err := hex.Decode(number[2-digits/2:], text[:digits])
	return rune(number[0])<<8 | rune(number[1]), err == nil
}
