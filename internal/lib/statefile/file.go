package statefile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"

	"skein.dev/skein/api/atomicfile"
)

// File is a value of type T with its file. What is added to the value is on disk before
// anybody sees it. Its methods may be called concurrently.
type File[T any] struct {
	path  string
	value atomic.Pointer[T]

	mu         sync.Mutex // guards the fields below
	encoded    []byte     // value as JSON
	unreadable error      // why Load failed
}

// New returns a File with T's zero value. It touches no disk, and no file is made until
// the value changes.
func New[T any](path string) *File[T] {
	f := &File[T]{path: path}
	f.value.Store(new(T))
	return f
}

// Load reads the file, if there is one. After an error the value is T's zero value and cannot
// be changed: what the file said must not be overwritten, nor be taken for nothing.
func (f *File[T]) Load() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	value := new(T)
	err := ReadIfExists(f.path, value)
	if err == nil {
		f.encoded, err = json.Marshal(value)
	}
	if f.unreadable = nil; err != nil {
		value = new(T)
		f.unreadable = fmt.Errorf("read %s (drain the node, remove the file and restart skein): %w", f.path, err)
	}
	f.value.Store(value)
	return f.unreadable
}

// Err returns the error of the last Load.
func (f *File[T]) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.unreadable
}

// Get returns the value, without waiting for the disk. The caller must not change it.
func (f *File[T]) Get() *T { return f.value.Load() }

// Update has edit change a copy of the value, which takes its place once it is on disk.
// After an error, of edit or of the disk, nothing has changed. Edits run one at a time.
func (f *File[T]) Update(edit func(*T) error) error { return f.replaceValue(edit, true) }

// Drop is Update for an edit that only takes away, and takes effect although the file cannot
// be written: a full disk must not keep a pod from ending. What stays in the file then is
// dropped once more after a restart.
func (f *File[T]) Drop(edit func(*T)) {
	_ = f.replaceValue(func(v *T) error { edit(v); return nil }, false) // see above
}

func (f *File[T]) replaceValue(edit func(*T) error, mustWrite bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unreadable != nil {
		return f.unreadable
	}
	value := new(T)
	if err := json.Unmarshal(f.encoded, value); err != nil {
		return fmt.Errorf("copy the state of %s: %w", f.path, err)
	}
	if err := edit(value); err != nil {
		return err
	}
	data, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode %s: %w", f.path, err)
	}
	if bytes.Equal(data, f.encoded) {
		return nil
	}
	if err = atomicfile.WriteSynced(f.path, data, fileMode); err == nil || !mustWrite {
		f.encoded = data
		f.value.Store(value)
	}
	return err
}
