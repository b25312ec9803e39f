package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/atomicfile"
)

// MakePrivate makes dir, or makes it private: it holds keys and the Secrets of
// pods, and may be a disk that was mounted there world-readable.
func MakePrivate(dir string) error {
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create directory: %w", err)
	}
	if err := os.Chmod(dir, 0o700); err != nil {
		return fmt.Errorf("make directory private: %w", err)
	}
	return nil
}

// ReplaceFile writes a file that after a power cut is the old or the new one. One that has
// these data is left alone: a full disk must not keep a peer from starting, which makes
// room on it.
func ReplaceFile(path string, data []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil
	}
	return atomicfile.WriteSynced(path, data, 0o600)
}

// IsSameFile reports whether two paths name one file.
func IsSameFile(a, b string) (bool, error) {
	x, err := os.Stat(a)
	if err != nil {
		return false, fmt.Errorf("compare files: %w", err)
	}
	y, err := os.Stat(b)
	if err != nil {
		return false, fmt.Errorf("compare files: %w", err)
	}
	return os.SameFile(x, y), nil
}

// ErrLocked says that another process takes the peer out of the mesh, or changes its class.
var ErrLocked = errors.New("another `skein leave`, `reset`, `promote` or `demote` is running")

// Lock makes this process the one that takes the peer out of the mesh, or changes its class,
// until release is called or the process ends.
func Lock(stateDir string) (release func(), err error) {
	if err := MakePrivate(stateDir); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(stateDir, leaveLock), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open lock: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, ErrLocked
		}
		return nil, fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return func() { _ = f.Close() }, nil
}
