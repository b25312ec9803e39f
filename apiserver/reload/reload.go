// Package reload follows the configuration files that an administrator may
// change while the server runs.
//
// Its invariant: a content that is refused changes nothing.
package reload

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/fsnotify/fsnotify"

	"skein.dev/skein/internal/userfile"
)

// quietPeriod must pass without a change before a file is read: editors write in
// steps.
const quietPeriod = 200 * time.Millisecond

// Files are configuration files and the functions that apply their contents.
type Files struct {
	log   *slog.Logger
	read  map[string][]byte // what each file held when it was last read
	apply map[string]func(context.Context, []byte) error
}

// New returns no files yet.
func New(log *slog.Logger) *Files {
	return &Files{log: log, read: map[string][]byte{}, apply: map[string]func(context.Context, []byte) error{}}
}

// Open reads a file. From then on Run calls apply with each new content; if
// that fails, the error is logged and the content before stays in force. All
// files are opened before Run.
func (f *Files) Open(path string, apply func(context.Context, []byte) error) ([]byte, error) {
	raw, err := userfile.Read(path)
	if err != nil {
		return nil, err
	}
	f.read[path], f.apply[path] = raw, apply
	return raw, nil
}

// Run applies changes until ctx ends.
func (f *Files) Run(ctx context.Context) error {
	if len(f.apply) == 0 {
		return nil
	}
	w, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch configuration: %w", err)
	}
	defer func() { _ = w.Close() }()
	for path := range f.apply {
		// The folder: editors and mounted ConfigMaps replace the file itself.
		if err := w.Add(filepath.Dir(path)); err != nil {
			return fmt.Errorf("watch configuration: %w", err)
		}
	}
	for waitUntilQuiet(ctx, w) {
		for path := range f.apply {
			f.reloadIfChanged(ctx, path)
		}
		select {
		case <-ctx.Done():
		case <-w.Events:
		case err := <-w.Errors:
			f.log.WarnContext(ctx, "changes of configuration files may be missed", "err", err)
		}
	}
	return nil
}

// reloadIfChanged applies a file if its content has changed.
func (f *Files) reloadIfChanged(ctx context.Context, path string) {
	raw, err := userfile.Read(path)
	if err != nil || bytes.Equal(raw, f.read[path]) {
		return // while it is being replaced there is none
	}
	f.read[path] = raw
	if err := f.apply[path](ctx, raw); err != nil {
		f.log.ErrorContext(ctx, "configuration rejected, keeping the previous one", "file", path, "err", err)
		return
	}
	f.log.InfoContext(ctx, "configuration reloaded", "file", path)
}

// waitUntilQuiet returns once nothing has happened for a moment; false: ctx has
// ended.
func waitUntilQuiet(ctx context.Context, w *fsnotify.Watcher) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-w.Events:
		case <-time.After(quietPeriod):
			return true
		}
	}
}
