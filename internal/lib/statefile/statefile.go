// Package statefile reads and writes state as JSON files that only their owner can read.
// [File] also keeps the value in memory (upstream: checkpoint).
//
// Its invariant: a file is replaced in one step, and a damaged one is an error, never an empty value.
package statefile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"skein.dev/skein/api/atomicfile"
)

const fileMode = 0o600

// Flags choose how [Write] encodes and stores a value.
type Flags uint

// Unsynced is for files that a boot discards or rewrites: after a power cut they may be empty.
const Unsynced Flags = 0

const (
	// Synced makes the file survive a power cut once Write has returned.
	Synced Flags = 1 << iota
	// IfChanged leaves a file alone that already has the content, which works on a full disk too.
	IfChanged
	// Indented indents by two spaces.
	Indented
	// FinalNewline ends the file with a newline.
	FinalNewline
)

// Write replaces the file at path with value as JSON. The directory must exist.
func Write(path string, value any, flags Flags) error {
	data, err := encodeValue(value, flags)
	if err != nil {
		return fmt.Errorf("encode %s: %w", path, err)
	}
	if flags&IfChanged != 0 {
		if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
			return nil
		}
	}
	if flags&Synced != 0 {
		return atomicfile.WriteSynced(path, data, fileMode)
	}
	return atomicfile.Write(path, data, fileMode)
}

func encodeValue(value any, flags Flags) (data []byte, err error) {
	if flags&Indented != 0 {
		data, err = json.MarshalIndent(value, "", "  ")
	} else {
		data, err = json.Marshal(value)
	}
	if flags&FinalNewline != 0 {
		data = append(data, '\n')
	}
	return data, err
}

// Read decodes the file at path into value. The error matches [fs.ErrNotExist] if there is no file,
// and satisfies [IsDamaged] if it cannot be decoded; value may then be partly filled.
func Read(path string, value any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, value); err != nil {
		return damageError{fmt.Errorf("decode %s: %w", path, err)}
	}
	return nil
}

// ReadIfExists is [Read], except that a missing file is no error and leaves value as it is.
func ReadIfExists(path string, value any) error {
	if err := Read(path, value); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// IsDamaged reports whether err is about a file that was read but could not be decoded.
func IsDamaged(err error) bool { return errors.As(err, new(damageError)) }

type damageError struct{ error }

func (e damageError) Unwrap() error { return e.error }
