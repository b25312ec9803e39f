package userfile_test

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"

	"skein.dev/skein/internal/userfile"
)

func encodeUTF16(order binary.AppendByteOrder, text string) string {
	var raw []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		raw = order.AppendUint16(raw, unit)
	}
	return string(raw)
}

func TestAFileIsReadAsItsPlainTwin(t *testing.T) {
	const plain = "zone: Zürich 🚀\nregion: eu\n"
	windows := strings.ReplaceAll(plain, "\n", "\r\n")
	for name, raw := range map[string]string{
		"plain":                 plain,
		"Notepad":               "\ufeff" + windows,
		"CR alone":              strings.ReplaceAll(plain, "\n", "\r"),
		"joined by cat":         "\ufeff" + strings.Replace(plain, "\n", "\n\ufeff", 1),
		"marked twice":          "\ufeff\ufeff" + plain,
		"PowerShell":            encodeUTF16(binary.LittleEndian, "\ufeff"+windows),
		"big-endian":            encodeUTF16(binary.BigEndian, "\ufeff"+plain),
		"UTF-16 without a mark": encodeUTF16(binary.LittleEndian, plain),
	} {
		if got, err := userfile.Decode([]byte(raw)); err != nil || string(got) != plain {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
	for _, raw := range []string{"", "a", "# caf\xe9\n", "\xef\xbd\x81"} {
		if got, err := userfile.Decode([]byte(raw)); err != nil || string(got) != raw {
			t.Errorf("%q becomes %q, %v", raw, got, err)
		}
	}
}

func TestWhatCannotBeReadIsNamed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if _, err := userfile.Read(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: got %v", err)
	}
	for raw, want := range map[string]string{
		"\xff\xfea\x00b": "truncated", "\xff\xfe\x00\x00a\x00\x00\x00": "UTF-32",
		"\xff\xfe#\x00A=bcd\n": "continues in another encoding", // echo >> FILE
		"A=b\nC\x00=\x00d\x00": "line 2 has a NUL",              // PowerShell's >>
	} {
		if err := os.WriteFile(path, []byte(raw), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := userfile.Read(path); err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want the file and %q", raw, err, want)
		}
	}
	if _, err := userfile.Read("/dev/zero"); err == nil || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("an endless file: got %v", err)
	}
}

func TestSettingsAreAsTyped(t *testing.T) {
	got, err := userfile.ParseSettings([]byte("---\nzone: &z no\nregion: 010\nlog:\npeer:\n- '[fd00::1]:1'\n- *z\n- [fd00::2]\n---\nhard: {a: 1.10}\nnone: []\n<<: {b: ''}\n"))
	want := []userfile.Setting{
		{Key: "zone", Line: 2, Values: []string{"no"}},
		{Key: "region", Line: 3, Values: []string{"010"}},
		{Key: "log", Line: 4},
		{Key: "peer", Line: 5, Values: []string{"[fd00::1]:1", "no", "[fd00::2]"}, IsList: true},
		{Key: "hard", Line: 10, Values: []string{"1.10"}, Names: []string{"a"}},
		{Key: "none", Line: 11, IsList: true},
		{Key: "b", Line: 12, Values: []string{""}},
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	for text, want := range map[string]string{
		"# c\nzone=east":    "line 2: want key: value",
		"a: 1\nb: 2\na: 3":  "line 3: a is already set in line 1",
		"a: 1\n---\na: 3":   "line 3: a is already set in line 1",
		"a: 1\nb: [{c: d}]": "line 2: b: want plain values",
		"a: 1\n# caf\xe9":   "line 2: it is not in UTF-8",
		"```yaml\na: 1":     "line 1: ",
		"a:\u00a01\nb: 2":   "line 2: mapping values are not allowed in this context (line 1 has a no-break space",
		"a: 1\nb: c: d":     "line 2: ",
	} {
		if _, err := userfile.ParseSettings([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestWhatADecoderWouldDropIsFound(t *testing.T) {
	for _, row := range []struct {
		check      func([]byte) error
		text, want string
	}{
		{userfile.CheckOneDocument, "---\na: 1\n---\n# nothing\n", ""},
		{userfile.CheckOneDocument, "a: 1\n---\nb: 2\n", "line 3"},
		{userfile.CheckOneDocument, "  a: 1\n  b: 2\nc: 3\n", "near line"},
		{userfile.CheckOneDocument, `{"a": 1}` + "\n" + `{"b": 2}`, "line 2"},
		{userfile.CheckOneDocument, "a:\n- b: [1]\n  b: [2]\n", "line 3 repeats the key of line 2"},
		{userfile.CheckDocuments, "kind: A\n---\nkind: B\nlabels: {a: 1, a: 1}\n", ""},
		{userfile.CheckDocuments, "kind: A\n---\nkind: B\nkind: C\n", "line 4 repeats the key of line 3"},
	} {
		if err := row.check([]byte(row.text)); (err == nil) != (row.want == "") || err != nil && !strings.HasPrefix(err.Error(), row.want) {
			t.Errorf("%q: got %v, want %q", row.text, err, row.want)
		}
	}
}
