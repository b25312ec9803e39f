package statefile_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"skein.dev/skein/internal/lib/statefile"
)

func TestWithoutADiskNothingIsAddedButThingsAreDropped(t *testing.T) {
	dir := t.TempDir()
	f := statefile.New[[]string](filepath.Join(dir, "state"))
	add := func(s string) error {
		return f.Update(func(v *[]string) error { *v = append(*v, s); return nil })
	}
	if f.Load() != nil || add("a") != nil || add("b") != nil {
		t.Fatal("it fails with a disk")
	}
	if err := os.Rename(dir, dir+"-away"); err != nil {
		t.Fatal(err)
	}
	if add("c") == nil {
		t.Error("no error")
	}
	f.Drop(func(v *[]string) { *v = (*v)[1:] })
	if got := *f.Get(); !slices.Equal(got, []string{"b"}) {
		t.Errorf("got %q, want b", got)
	}
	if err := os.Rename(dir+"-away", dir); err != nil {
		t.Fatal(err)
	}
	if err := f.Load(); err != nil || !slices.Equal(*f.Get(), []string{"a", "b"}) {
		t.Errorf("after a restart: %q, %v", *f.Get(), err)
	}
}
