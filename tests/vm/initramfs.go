//go:build linux

package vm

import (
	"bufio"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
)

// Tree is a root file system in the making: a cpio archive that the kernel
// unpacks into memory.
type Tree struct {
	w    *bufio.Writer
	ino  int
	dirs map[string]bool
	// libraries are those that programs have brought.
	libraries []string
	err       error
}

// NewTree starts an archive on w; call Close when all is added.
func NewTree(w io.Writer) *Tree {
	return &Tree{w: bufio.NewWriterSize(w, 1<<20), dirs: map[string]bool{}}
}

// Dir adds a directory and its parents.
func (t *Tree) Dir(name string) {
	name = strings.Trim(name, "/")
	if name == "" || name == "." || t.dirs[name] {
		return
	}
	t.Dir(path.Dir(name))
	t.dirs[name] = true
	t.writeHeader(name, 0o040755, 0)
}

// Bytes adds a regular file.
func (t *Tree) Bytes(name string, mode fs.FileMode, data []byte) {
	t.Dir(path.Dir(strings.Trim(name, "/")))
	t.writeHeader(strings.Trim(name, "/"), 0o100000|uint32(mode.Perm()), int64(len(data)))
	t.writeBytes(data)
	t.writePadding(int64(len(data)))
}

// Link adds a symbolic link.
func (t *Tree) Link(name, target string) {
	t.Dir(path.Dir(strings.Trim(name, "/")))
	t.writeHeader(strings.Trim(name, "/"), 0o120777, int64(len(target)))
	t.writeBytes([]byte(target))
	t.writePadding(int64(len(target)))
}

// File adds a copy of the machine's file at from.
func (t *Tree) File(name, from string) {
	f, err := os.Open(from)
	if err != nil {
		t.keepError(err)
		return
	}
	defer f.Close()
	fi, err := f.Stat()
	if err != nil {
		t.keepError(err)
		return
	}
	t.Dir(path.Dir(strings.Trim(name, "/")))
	t.writeHeader(strings.Trim(name, "/"), 0o100000|uint32(fi.Mode().Perm()), fi.Size())
	if _, err := io.CopyN(t.w, f, fi.Size()); err != nil {
		t.keepError(err)
	}
	t.writePadding(fi.Size())
}

// Close ends the archive and returns the first error of any call.
func (t *Tree) Close() error {
	t.writeHeader("TRAILER!!!", 0, 0)
	t.keepError(t.w.Flush())
	if t.err != nil {
		return fmt.Errorf("write root file system: %w", t.err)
	}
	return nil
}

// writeHeader writes an entry of the "newc" format, which the kernel documents
// in Documentation/driver-api/early-userspace/buffer-format.rst.
func (t *Tree) writeHeader(name string, mode uint32, size int64) {
	t.ino++
	fields := []int64{int64(t.ino), int64(mode), 0, 0, 1, 0, size, 0, 0, 0, 0, int64(len(name) + 1), 0}
	t.writeBytes([]byte("070701"))
	for _, f := range fields {
		t.writeBytes(fmt.Appendf(nil, "%08x", f))
	}
	t.writeBytes(append([]byte(name), 0))
	t.writePadding(int64(110 + len(name) + 1)) // 110 bytes of header come before the name
}

// writePadding fills up to a multiple of 4 what had n bytes.
func (t *Tree) writePadding(n int64) { t.writeBytes(make([]byte, (4-n%4)%4)) }

func (t *Tree) writeBytes(b []byte) {
	_, err := t.w.Write(b)
	t.keepError(err)
}

func (t *Tree) keepError(err error) {
	if t.err == nil {
		t.err = err
	}
}
