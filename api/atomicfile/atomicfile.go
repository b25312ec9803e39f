// Package atomicfile replaces files in one step.
//
// Its invariant: whoever reads such a file finds the old or the new one, never a part.
package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// Write replaces a file. After a power cut it may be empty: for what is written anew
// then, or is gone with the machine's memory.
func Write(path string, data []byte, mode os.FileMode) error {
	return replaceFile(path, func(f *os.File) error {
		_, err := f.Write(data)
		return errors.Join(err, f.Chmod(mode))
	})
}

// WriteSynced replaces a file. After a power cut, too, it is the old or the new one; if
// WriteSynced has returned, it is the new one.
func WriteSynced(path string, data []byte, mode os.FileMode) error {
	return WriteSyncedFrom(path, mode, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// WriteSyncedFrom is [WriteSynced] for content that write makes.
func WriteSyncedFrom(path string, mode os.FileMode, write func(io.Writer) error) error {
	// The mode is synced, too: a program must not come back without its right to be executed.
	if err := replaceFile(path, func(f *os.File) error { return errors.Join(write(f), f.Chmod(mode), f.Sync()) }); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir has the names in a directory survive a power cut.
func SyncDir(path string) error {
	if runtime.GOOS == "windows" { // it refuses to flush a directory that was opened for reading
		return nil
	}
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// MkdirAll is [os.MkdirAll] for directories that must survive a power cut. Without that, the synced
// files in a new directory may be lost with it.
func MkdirAll(path string, mode os.FileMode) error {
	var missing []string
	for dir := filepath.Clean(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
			break
		}
		missing = append(missing, dir)
	}
	err := os.MkdirAll(path, mode)
	for i := 0; err == nil && i < len(missing); i++ {
		err = SyncDir(filepath.Dir(missing[i]))
	}
	return err
}

// Rename is [os.Rename], and survives a power cut once it has returned. The caller syncs the content first.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	if err := SyncDir(filepath.Dir(to)); err != nil || filepath.Dir(from) == filepath.Dir(to) {
		return err
	}
	return SyncDir(filepath.Dir(from))
}

// Remove is [os.Remove] for a file that must not be back after a power cut, such as the mark of
// unfinished work.
func Remove(path string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// NameOfPart returns the name of the file of which a write that was cut off has left a part
// called name; ok is false if name is no such part's.
func NameOfPart(name string) (file string, ok bool) {
	end := strings.LastIndexByte(name, '.')
	if end < 2 || name[0] != '.' || strings.Trim(name[end+1:], "0123456789") != "" {
		return "", false
	}
	return name[1:end], true
}

func replaceFile(path string, fill func(*os.File) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	if err = errors.Join(fill(f), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}
