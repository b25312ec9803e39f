package rootfile_test

import (
	"os"
	"path/filepath"
	"testing"

	"skein.dev/skein/api/rootfile"
)

func TestNoOtherUserCanReplaceAFileThatIsRead(t *testing.T) {
	for _, row := range []struct {
		path string
		mode os.FileMode
		ok   bool
	}{
		{"a/b/file", 0o644, true},
		{"a/b/file", 0o664, false},
		{"a/b", 0o777 | os.ModeSticky, false},
		{"a", 0o777, false},
		{"a", 0o777 | os.ModeSticky, true},
	} {
		dir := t.TempDir()
		file, link := filepath.Join(dir, "a/b/file"), filepath.Join(dir, "link")
		for _, err := range []error{
			os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, nil, 0o600), os.Symlink(file, link), os.Chmod(filepath.Join(dir, row.path), row.mode),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, path := range []string{file, link} {
			if _, err := rootfile.Read(path); row.ok != (err == nil) {
				t.Errorf("%s with %s at %v: got %v", path, row.path, row.mode, err)
			}
		}
	}
}
