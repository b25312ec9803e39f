package volume

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// openInVolume finds path in the volume at root and returns a handle on it. No
// symbolic link leads out of the volume, and the file is not opened, so devices
// and FIFOs are not affected.
func openInVolume(root, path string) (*os.File, error) {
	dir, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open volume: %w", err)
	}
	defer func() { _ = unix.Close(dir) }() // only a handle
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS}
	for try := 0; ; try++ {
		fd, err := unix.Openat2(dir, path, &how)
		if errors.Is(err, unix.EAGAIN) && try < 100 {
			continue // something was renamed meanwhile
		}
		if err != nil {
			return nil, fmt.Errorf("find %q in the volume: %w", path, err)
		}
		return os.NewFile(uintptr(fd), path), nil
	}
}

// procPathOf returns a path to the file behind a handle. It stays valid when
// the file is renamed or replaced.
func procPathOf(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// makeDirsInVolume makes the missing directories of path in the volume at root. They
// get the volume's own mode: whoever may write to the volume may write to them.
func makeDirsInVolume(root, path string) error {
	r, err := os.OpenRoot(root)
	if err != nil {
		return fmt.Errorf("open volume: %w", err)
	}
	defer func() { _ = r.Close() }() // only read
	info, err := r.Stat(".")
	if err != nil {
		return fmt.Errorf("read volume: %w", err)
	}
	mode := info.Mode().Perm() | info.Mode()&os.ModeSetgid
	made := ""
	for part := range strings.SplitSeq(filepath.Clean(path), "/") {
		made = filepath.Join(made, part)
		err := r.Mkdir(made, mode.Perm())
		if errors.Is(err, os.ErrExist) {
			continue
		}
		if err == nil {
			err = r.Chmod(made, mode) // Mkdir applies the umask
		}
		if err != nil {
			return fmt.Errorf("create %q in the volume: %w", made, err)
		}
	}
	return nil
}

// ReadFile returns the content of a regular file in the volume at root, or an
// error if it has more than most bytes. Other kinds of files are refused, as
// reading them may never end.
func ReadFile(root, path string, most int64) ([]byte, error) {
	h, err := openInVolume(root, path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = h.Close() }() // only a handle
	info, err := h.Stat()
	if err != nil {
		return nil, fmt.Errorf("read %q: %w", path, err)
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("read %q: not a regular file", path)
	}
	f, err := os.Open(procPathOf(h))
	if err != nil {
		return nil, fmt.Errorf("read %q: %w", path, err)
	}
	defer func() { _ = f.Close() }() // only read
	data, err := io.ReadAll(io.LimitReader(f, most+1))
	if err != nil {
		return nil, fmt.Errorf("read %q: %w", path, err)
	}
	if int64(len(data)) > most {
		return nil, fmt.Errorf("read %q: larger than %d bytes", path, most)
	}
	return data, nil
}
