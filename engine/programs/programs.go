// Package programs contains the small static programs that run beside skein:
// guard, cni, containerd-shim-runc-v2, runc and pause.
//
// Its invariant: a program on disk is complete and executable at every moment,
// also while it is replaced, because processes of an older version may start
// it.
package programs

import (
	"bytes"
	"compress/gzip"
	"embed"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"skein.dev/skein/api/atomicfile"
)

//go:embed all:bin
var bin embed.FS

// Names of the programs; each is also the name of its file.
const (
	Guard = "guard"
	CNI   = "cni"
	Shim  = "containerd-shim-runc-v2"
	Runc  = "runc"
	Pause = "pause"
)

// All returns the names of all programs.
func All() []string { return []string{Guard, CNI, Shim, Runc, Pause} }

// ErrNotBuilt is returned if this binary was linked before `make programs`.
var ErrNotBuilt = errors.New("this binary was built without it (run `make programs`, then build again)")

// Read returns the content of a program.
func Read(name string) ([]byte, error) {
	p, err := findProgram(name)
	if err != nil {
		return nil, fmt.Errorf("program %s: %w", name, err)
	}
	var out bytes.Buffer
	out.Grow(int(p.size))
	if err := p.copyTo(&out); err != nil {
		return nil, fmt.Errorf("program %s: %w", name, err)
	}
	return out.Bytes(), nil
}

// IsCurrent reports whether the file at path is the program of that name as this binary has it, or
// whether this binary has none.
func IsCurrent(name, path string) bool {
	p, err := findProgram(name)
	return err != nil || p.matchesFile(path)
}

// packedProgram is a program as it is embedded in the binary: a gzip file. Its
// last bytes contain checksum and size (RFC 1952, section 2.3.1), so a program
// that is already unpacked can be recognised without reading the rest into
// memory.
type packedProgram struct {
	name string
	sum  uint32 // CRC-32 of the program
	size int64
}

const trailerSize = 8 // CRC-32 and size, 4 bytes each, little-endian

// findProgram returns an embedded program with its checksum and size.
func findProgram(name string) (packedProgram, error) {
	f, err := bin.Open(embeddedPath(name))
	if errors.Is(err, fs.ErrNotExist) {
		return packedProgram{}, ErrNotBuilt
	} else if err != nil {
		return packedProgram{}, err
	}
	defer f.Close()
	var last [trailerSize]byte
	if _, err := f.(io.Seeker).Seek(-trailerSize, io.SeekEnd); err != nil {
		return packedProgram{}, err
	}
	if _, err := io.ReadFull(f, last[:]); err != nil {
		return packedProgram{}, err
	}
	return packedProgram{name, binary.LittleEndian.Uint32(last[:4]), int64(binary.LittleEndian.Uint32(last[4:]))}, nil
}

func embeddedPath(name string) string { return "bin/" + name + ".gz" }

// copyTo writes the unpacked program to w.
func (p packedProgram) copyTo(w io.Writer) error {
	f, err := bin.Open(embeddedPath(p.name))
	if err != nil {
		return err
	}
	defer f.Close()
	unzip, err := gzip.NewReader(f)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, unzip)
	return errors.Join(err, unzip.Close())
}

// Unpack writes all programs into dir, which it makes if it is missing. A file
// that is up to date is left alone. Another one is replaced by a rename, so
// processes that run the old program keep it. Unpack may be repeated, and may
// run at the same time as that of another process.
func Unpack(dir string) error {
	for _, name := range All() {
		if err := Install(name, filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("unpack program %s: %w", name, err)
		}
	}
	return nil
}

// Install writes one program to path as [Unpack] does.
func Install(name, path string) error {
	p, err := findProgram(name)
	if err != nil {
		return err
	}
	if p.matchesFile(path) {
		return nil
	}
	if err := atomicfile.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("make programs directory: %w", err)
	}
	return atomicfile.WriteSyncedFrom(path, 0o755, p.copyTo)
}

// Uninstall removes the file at path if it is that program.
func Uninstall(name, path string) error {
	p, err := findProgram(name)
	if err != nil || !p.matchesFile(path) {
		return err
	}
	return os.Remove(path)
}

// matchesFile reports whether the file at path is this program.
func (p packedProgram) matchesFile(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	if have, err := f.Stat(); err != nil || have.Size() != p.size || have.Mode() != 0o755 {
		return false
	}
	sum := crc32.NewIEEE()
	_, err = io.Copy(sum, f)
	return err == nil && sum.Sum32() == p.sum
}
