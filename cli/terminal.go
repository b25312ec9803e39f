package cli

import (
	"fmt"
	"reflect"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file keeps what users, workers and linked clusters wrote from acting on a terminal. Results,
// steps and errors pass escapeText on their way out. That leaves line breaks, so a verb that lays out
// the texts of others calls escapeField or escapeFields first. Escaping twice changes nothing.

// maxField bounds the bytes of a field, so that it cannot push the rest off the screen.
const maxField = 2000

// escapeControls writes what a terminal would obey, or would reorder the text by, as JSON does: \u001b.
// The result is one line.
func escapeControls(text string) string {
	var safe []byte
	for _, r := range text {
		if r != '\t' && unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			safe = fmt.Appendf(safe, `\u%04x`, r)
		} else {
			safe = utf8.AppendRune(safe, r)
		}
	}
	return string(safe)
}

// escapeText is escapeControls for each line of text.
func escapeText(text string) string {
	lines := strings.Split(text, "\n")
	for i := range lines {
		lines[i] = escapeControls(lines[i])
	}
	return strings.Join(lines, "\n")
}

// escapeField returns text as one cell of one line, cut at maxField.
func escapeField(text string) string {
	const cut = "..."
	safe := strings.ReplaceAll(escapeControls(text), "\t", `\u0009`)
	if len(safe) <= maxField {
		return safe
	}
	return strings.ToValidUTF8(safe[:maxField-len(cut)], "") + cut
}

// escapeFields applies escapeField to all exported strings that a pointer or a slice leads to, except
// those in maps. So a field that a reply gains later is covered, too.
func escapeFields(reply any) { escapeStrings(reflect.ValueOf(reply)) }

func escapeStrings(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		if v.CanSet() {
			v.SetString(escapeField(v.String()))
		}
	case reflect.Pointer:
		escapeStrings(v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			escapeStrings(v.Index(i))
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				escapeStrings(value)
			}
		}
	default:
	}
}
