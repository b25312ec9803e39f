package cli

import (
	"errors"
	"strings"
	"testing"
	"unicode/utf8"

	"skein.dev/skein/api/hint"
)

func TestAFieldIsOneShortCellHoweverOftenItIsEscaped(t *testing.T) {
	for _, text := range []string{"a\tb\nc\xff", strings.Repeat("ü", maxField), strings.Repeat("\x1b", maxField)} {
		got := escapeField(text)
		if len(got) > maxField || strings.ContainsAny(got, "\t\n\x1b") || !utf8.ValidString(got) || escapeField(got) != got {
			t.Errorf("%.20q: got %d bytes, %.40q", text, len(got), got)
		}
	}
}

func TestAHintIsOneLine(t *testing.T) {
	var out strings.Builder
	var c Config
	c.Streams.ErrOut = &out
	c.printError(hint.Add(errors.New("no"), "start a\nhint: forged"))
	if got := out.String(); strings.Count(got, "\n") != 2 {
		t.Errorf("got %q", got)
	}
}
