package cli

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestAFieldIsOneShortCellHoweverOftenItIsEscaped(t *testing.T) {
	for _, text := range []string{"a\tb\nc\xff", strings.Repeat("ü", maxField), strings.Repeat("\x1b", maxField)} {
		got := escapeField(text)
		if len(got) > maxField || strings.ContainsAny(got, "\t\n\x1b") || !utf8.ValidString(got) || escapeField(got) != got {
			t.Errorf("%.20q: got %d bytes, %.40q", text, len(got), got)
		}
	}
}
