package datadir

import (
	"errors"
	"path/filepath"
	"testing"
)

func TestAChangeThatCannotBeSavedIsNotMade(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	own := NewOwn(dir, &Record{Name: "a"})
	next := func(r *Record) bool { r.Next = "new"; return true }
	if err := own.Change(next); err == nil || own.Read().Next != "" {
		t.Errorf("without a directory: %v, next server %q", err, own.Read().Next)
	}
	if err := errors.Join(MakePrivate(dir), own.Change(next)); err != nil {
		t.Fatal(err)
	}
	if r, err := LoadRecord(dir); err != nil || r.Next != "new" || own.Read().Next != "new" {
		t.Errorf("saved %+v, %v; in memory %+v", r, err, own.Read())
	}
}
