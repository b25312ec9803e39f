// Package statefile forwards to internal/lib/statefile, so that its import path keeps working.
//
// Its invariant: it has no behaviour of its own.
package statefile

import "skein.dev/skein/internal/lib/statefile"

// File is a value of type T that is kept in memory and in a JSON file.
type File[T any] = statefile.File[T]

// New returns a File with T's zero value. It touches no disk, and no file is made until
// the value changes.
func New[T any](path string) *File[T] { return statefile.New[T](path) }
