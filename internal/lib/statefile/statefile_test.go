package statefile_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"skein.dev/skein/internal/lib/statefile"
)

func TestFlagsChooseTheBytesAndTheFileIsPrivate(t *testing.T) {
	for flags, want := range map[statefile.Flags]string{
		statefile.Unsynced:                          `{"a":1}`,
		statefile.Synced:                            `{"a":1}`,
		statefile.Indented:                          "{\n  \"a\": 1\n}",
		statefile.Indented | statefile.FinalNewline: "{\n  \"a\": 1\n}\n",
	} {
		path := filepath.Join(t.TempDir(), "state")
		if err := statefile.Write(path, map[string]int{"a": 1}, flags); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("flags %b: got %q, %v; want %q", flags, got, err, want)
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
			t.Errorf("flags %b: got %v, %v; want mode 0600", flags, info, err)
		}
	}
}

func TestIfChangedReplacesOnlyAFileThatDiffers(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state")
	writeValue := func(value int) fs.FileInfo {
		if err := statefile.Write(path, value, statefile.IfChanged); err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		return info
	}
	first := writeValue(1)
	if !os.SameFile(first, writeValue(1)) {
		t.Error("the same value replaced the file")
	}
	if os.SameFile(first, writeValue(2)) {
		t.Error("a new value did not replace the file")
	}
}

func TestMissingUnreadableAndDamagedFilesAreToldApart(t *testing.T) {
	dir := t.TempDir()
	path, value := filepath.Join(dir, "state"), 7
	if err := statefile.Read(path, &value); !errors.Is(err, fs.ErrNotExist) || statefile.IsDamaged(err) {
		t.Errorf("a missing file: got %v", err)
	}
	if err := statefile.ReadIfExists(path, &value); err != nil || value != 7 {
		t.Errorf("a missing optional file: got %d, %v; want 7 and no error", value, err)
	}
	if err := statefile.ReadIfExists(dir, &value); err == nil || statefile.IsDamaged(err) {
		t.Errorf("a directory: got %v", err)
	}
	for _, content := range []string{"", "{", `"text"`, "1 2", "\x00\x00"} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := statefile.ReadIfExists(path, &value); !statefile.IsDamaged(err) {
			t.Errorf("content %q: got %v, want a damaged file", content, err)
		}
	}
}
