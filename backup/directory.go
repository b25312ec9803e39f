package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
)

// directory is a Place on this machine. It is never made: below a mount point whose file
// system is not mounted, that would fill the machine's own disk.
type directory string

// List implements Place.
func (d directory) List(context.Context) ([]Kept, error) {
	entries, err := d.readEntries()
	if err != nil {
		return nil, err
	}
	var out []Kept
	for _, e := range entries {
		name, ok := ParseName(e.Name())
		if !ok {
			continue
		}
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue // removed a moment ago
		}
		if err != nil {
			return nil, fmt.Errorf("list backups: %w", err)
		}
		out = append(out, Kept{Name: name, Size: info.Size()})
	}
	return out, nil
}

func (d directory) readEntries() ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(string(d))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, hint.Add(fmt.Errorf("there is no directory %s", string(d)), "create or mount it: `mkdir -m 700 "+string(d)+"`")
	}
	if err != nil {
		return nil, fmt.Errorf("list backups: %w", err)
	}
	return entries, nil
}

// Write implements Place.
func (d directory) Write(ctx context.Context, name string, write func(io.Writer) error) error {
	if _, err := d.readEntries(); err != nil {
		return err
	}
	return atomicfile.WriteSyncedFrom(d.path(name), 0o600, func(w io.Writer) error {
		return errors.Join(write(w), ctx.Err())
	})
}

func (d directory) path(name string) string { return filepath.Join(string(d), name) }

// Open implements Place.
func (d directory) Open(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(d.path(name))
}

// Remove implements Place.
func (d directory) Remove(_ context.Context, name string) error {
	if err := os.Remove(d.path(name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// RemoveParts implements Place.
func (d directory) RemoveParts(_ context.Context, abandoned func(string, time.Time) bool) error {
	entries, err := d.readEntries()
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range entries {
		name, ok := atomicfile.NameOfPart(e.Name())
		if !ok || !strings.HasPrefix(name, namePrefix) {
			continue
		}
		if info, err := e.Info(); err == nil && abandoned(name, info.ModTime()) {
			errs = append(errs, os.Remove(d.path(e.Name())))
		}
	}
	return errors.Join(errs...)
}
