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
	return replaceFile(path, mode, func(f *os.File) error {
		_, err := f.Write(data)
		return err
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
	if err := replaceFile(path, mode, func(f *os.File) error { return errors.Join(write(f), f.Sync()) }); err != nil {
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

// NameOfPart returns the name of the file of which a write that was cut off has left a part
// called name; ok is false if name is no such part's.
func NameOfPart(name string) (file string, ok bool) {
	end := strings.LastIndexByte(name, '.')
	if end < 2 || name[0] != '.' || strings.Trim(name[end+1:], "0123456789") != "" {
		return "", false
	}
	return name[1:end], true
}

func replaceFile(path string, mode os.FileMode, fill func(*os.File) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	if err = errors.Join(fill(f), f.Chmod(mode), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}
