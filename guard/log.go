package guard

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// logLimit is the size at which a log is moved aside.
const logLimit = 64 << 20

// openLog opens the file that a process writes to; for no name it is a
// duplicate of stderr. The caller closes it.
func openLog(path string) (*os.File, error) {
	if path == "" {
		fd, err := unix.FcntlInt(os.Stderr.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return nil, fmt.Errorf("duplicate stderr: %w", err)
		}
		return os.NewFile(uintptr(fd), "stderr"), nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("make log directory: %w", err)
	}
	if fi, err := os.Stat(path); err == nil && fi.Size() > logLimit {
		if err := os.Rename(path, path+".1"); err != nil {
			return nil, fmt.Errorf("rotate log: %w", err)
		}
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	return f, nil
}

// trimLog empties a log that has grown too large under a process that has it
// open, and keeps what was in it beside it if there is room. What the process
// writes in between is lost.
func trimLog(path string, limit int64) error {
	fi, err := os.Stat(path)
	if err != nil || fi.Size() <= limit {
		return nil //nolint:nilerr // none yet
	}
	kept := copyLog(path, path+".1")
	// Also when nothing could be kept: the store's data may be on the same disk.
	if err := os.Truncate(path, 0); err != nil { // it is written at its end, wherever that is
		return errors.Join(kept, fmt.Errorf("truncate log: %w", err))
	}
	return kept
}

// copyLog replaces the file to with a copy of from. When that fails, to is
// empty: half a copy would fill the disk.
func copyLog(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return fmt.Errorf("read log: %w", err)
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o640)
	if err != nil {
		return fmt.Errorf("keep log: %w", err)
	}
	if _, err = io.Copy(out, in); err != nil {
		err = errors.Join(err, out.Truncate(0))
	}
	if err = errors.Join(err, out.Close()); err != nil {
		return fmt.Errorf("keep log: %w", err)
	}
	return nil
}

// lastLine is the last line that a process wrote to its log: what it said
// before it gave up. Empty when there is none to read.
func lastLine(path string) string {
	const tail = 4 << 10
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return ""
	}
	b := make([]byte, min(end, tail))
	if _, err := f.ReadAt(b, end-int64(len(b))); err != nil && !errors.Is(err, io.EOF) {
		return ""
	}
	b = bytes.TrimSpace(b)
	return string(b[bytes.LastIndexByte(b, '\n')+1:])
}
