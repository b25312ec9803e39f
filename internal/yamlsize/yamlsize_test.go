package yamlsize_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"skein.dev/skein/internal/yamlsize"
)

func TestAliasesCountWithTheirExpandedSize(t *testing.T) {
	long := strings.Repeat("a", 1000)
	aliases := func(anchored string, n int) string {
		return "a: &a " + anchored + "\nb: [" + strings.Repeat("*a, ", n) + "]\n"
	}
	var doubling strings.Builder
	doubling.WriteString("k0: &k0 []\n")
	for i := range 100 {
		fmt.Fprintf(&doubling, "k%d: &k%[1]d [*k%d, *k%[2]d]\n", i+1, i)
	}
	for name, c := range map[string]struct {
		text string
		want error
	}{
		"a few aliases":            {aliases(long, 8), nil},
		"aliases of a text":        {aliases(long, 10), yamlsize.ErrTooLarge},
		"aliases of a key":         {aliases("{"+long+": b}", 10), yamlsize.ErrTooLarge},
		"aliases of binary data":   {aliases("!!binary "+long, 10), yamlsize.ErrTooLarge},
		"merges":                   {"a: &a {b: " + long + "}\nc:\n" + strings.Repeat("- <<: *a\n", 10), yamlsize.ErrTooLarge},
		"an anchor that is reused": {"z: &a z\n" + aliases(long, 10), yamlsize.ErrTooLarge},
		"aliases of aliases":       {doubling.String(), yamlsize.ErrTooLarge},
		"an alias in its anchor":   {"a: &a [*a]", yamlsize.ErrTooLarge},
		"UTF-16":                   {"\xff\xfe" + strings.Join(strings.Split(aliases(long, 10), ""), "\x00") + "\x00", yamlsize.ErrTooLarge},
		"before a broken document": {aliases(long, 10) + "---\n[", yamlsize.ErrTooLarge},
		"a script":                 {"run: |\n  cd /a && rm *\n", nil},
		"JSON":                     {`{"a": "&a *a"}`, nil},
		"protobuf":                 {"k8s\x00&a *a", nil},
		"what the decoder refuses": {"a: [&a *b", nil},
		"nothing but a comment":    {"# &a *a", nil},
	} {
		if got := yamlsize.Check([]byte(c.text), 10_000); !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
