package raftstore

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"skein.dev/skein/api/member"
)

// A missing file means that the server forgot votes or entries on which others rely.
func TestADirectoryIsWholeOrLost(t *testing.T) {
	for _, c := range []struct {
		rule, remove string
		id           member.ServerID
		want         error
	}{
		{"the server's own directory", "", "a", nil},
		{"that of another server", "", "b", ErrLost},
		{"without its log", logFile, "a", ErrLost},
		{"without the newest entries", tailFile, "a", ErrLost},
		{"without its id", idFile, "a", ErrLost},
	} {
		t.Run(c.rule, func(t *testing.T) {
			dir := t.TempDir()
			if err := Create(dir, "a"); err != nil {
				t.Fatal(err)
			}
			if c.remove != "" {
				if err := os.Remove(filepath.Join(dir, c.remove)); err != nil {
					t.Fatal(err)
				}
			}
			files, err := openFiles(dir, c.id, slog.New(slog.DiscardHandler))
			if !errors.Is(err, c.want) || (err == nil) != (c.want == nil) {
				t.Errorf("got %v, want %v", err, c.want)
			}
			if err == nil {
				if err := files.Close(); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// Create puts its files in place one after the other. Wherever it was cut off, the directory is
// no server's, or the new one's, and a repetition ends the work.
func TestCreateCanBeCutOffAnywhere(t *testing.T) {
	files := []string{tailFile, logFile, idFile}
	for done := range len(files) + 1 {
		dir := t.TempDir()
		if err := errors.Join(Create(dir, "old"), Prepare(dir, "new"), moveFilesAside(dir)); err != nil {
			t.Fatal(err)
		}
		for _, name := range files[:done] {
			if err := os.Rename(filepath.Join(dir, nextDir, name), filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		if err := checkServerDir(dir, "new"); (err == nil) != (done == len(files)) {
			t.Errorf("with %d of %d files in place: %v", done, len(files), err)
		}
		if err := errors.Join(Create(dir, "new"), checkServerDir(dir, "new")); err != nil {
			t.Errorf("repeated with %d files in place: %v", done, err)
		}
		if id, err := readID(filepath.Join(dir, lostDir)); err != nil || id != "old" {
			t.Errorf("the old server's data are gone: %s, %v", id, err)
		}
	}
}

func TestSnapshotsThatWereCutOffAreRemovedAtTheStart(t *testing.T) {
	dir := t.TempDir()
	part, whole := filepath.Join(dir, snapshotsDir, "2-451-1.tmp"), filepath.Join(dir, snapshotsDir, "2-450-1")
	if err := errors.Join(Create(dir, "a"), os.MkdirAll(part, 0o700), os.MkdirAll(whole, 0o700), os.WriteFile(filepath.Join(part, "state.bin"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	files, err := openFiles(dir, "a", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	left, err := filepath.Glob(filepath.Join(dir, snapshotsDir, "*"))
	if err = errors.Join(err, files.Close()); err != nil || len(left) != 1 || left[0] != whole {
		t.Errorf("got %v, %v; want %s alone", left, err, whole)
	}
}
