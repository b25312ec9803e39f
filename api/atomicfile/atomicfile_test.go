package atomicfile_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"skein.dev/skein/api/atomicfile"
)

func TestAFileIsReplacedWholeOrNotAtAll(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	if err := atomicfile.Write(path, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	full := errors.New("no space")
	err := atomicfile.WriteSyncedFrom(path, 0o644, func(w io.Writer) error {
		_, err := io.WriteString(w, "ne")
		return errors.Join(err, full)
	})
	if got, _ := os.ReadFile(path); !errors.Is(err, full) || string(got) != "old" {
		t.Errorf("after a failed write: %q, %v", got, err)
	}
	if err := atomicfile.WriteSynced(path, []byte("new"), 0o640); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := os.ReadFile(path); string(got) != "new" || info.Mode() != 0o640 {
		t.Errorf("got %q with mode %s", got, info.Mode())
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestNamesAreMadeMovedAndRemoved(t *testing.T) {
	dir := t.TempDir()
	deep, moved := filepath.Join(dir, "a", "b", "c"), filepath.Join(dir, "moved")
	if err := errors.Join(atomicfile.MkdirAll(deep, 0o700), atomicfile.MkdirAll(deep, 0o700), atomicfile.Rename(deep, moved), atomicfile.Remove(moved)); err != nil {
		t.Fatal(err)
	}
	if err := atomicfile.Remove(moved); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("removing what is gone: %v", err)
	}
	if err := errors.Join(atomicfile.Write(moved, nil, 0o600), atomicfile.MkdirAll(filepath.Join(moved, "d"), 0o700)); err == nil {
		t.Error("a directory was made below a file")
	}
}
