package upgrade

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"skein.dev/skein/api/atomicfile"
)

// ownProgram is the running program, whatever its file holds by now.
const ownProgram = "/proc/self/exe"

// Installation is the file from which this machine starts its peer, with those beside it:
//
//	skein            is started at boot
//	skein.next       was received and is tried next
//	skein.previous   is the one before
type Installation struct {
	path string

	mu      sync.Mutex          // held while programs are looked at or put back; guards the fields below
	running Build               // without a hash until that is asked for
	owner   *string             // the package of path; nil: not looked for yet
	seen    map[string]seenFile // by path
}

// seenFile is a program that was looked at, and how its file was then.
type seenFile struct {
	info  os.FileInfo
	build *Build
}

// NewInstallation returns that of the peer which this process is, started from the file at path.
// own describes the running program.
func NewInstallation(path string, own Output) *Installation {
	return &Installation{
		path: path, running: Build{Version: own.Version, Platform: own.Platform, Data: own.Data},
		seen: map[string]seenFile{},
	}
}

// Next returns the file that is tried next.
func (i *Installation) Next() string { return i.path + ".next" }

// Previous returns the file with the program before.
func (i *Installation) Previous() string { return i.path + ".previous" }

// State is a peer's program, as that peer tells it.
type State struct {
	// Path is the file from which the machine starts its peer.
	Path string `json:"path"`
	// Running is the program of the daemon that answers.
	Running Build `json:"running"`
	// Next is the one that was received last, Previous the one before; nil: there is none.
	Next     *Build `json:"next,omitempty"`
	Previous *Build `json:"previous,omitempty"`
	// UsedLevel is the feature level that the mesh uses.
	UsedLevel int `json:"usedLevel"`
	// Package is the system's package that Path belongs to, empty if it belongs to none.
	Package string `json:"package,omitempty"`
	// FreeBytes is the room beside Path.
	FreeBytes uint64 `json:"freeBytes"`
	// Trying says that the daemon that answers has not proven itself yet.
	Trying bool `json:"trying,omitempty"`
	// Failure is why the program that was tried last was given up.
	Failure string `json:"failure,omitempty"`
	// Unguarded says that no guard runs, which could replace the program.
	Unguarded bool `json:"unguarded,omitempty"`
}

// inspectFiles describes the installation.
func (i *Installation) inspectFiles(ctx context.Context) (*State, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.running.SHA256 == "" {
		var err error
		if i.running.SHA256, i.running.Bytes, err = hashFile(ownProgram); err != nil {
			return nil, err
		}
	}
	if i.owner == nil {
		owner := findPackage(ctx, i.path)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("look for the package of %s: %w", i.path, ctx.Err())
		}
		i.owner = &owner
	}
	s := &State{Path: i.path, Running: i.running, Package: *i.owner, Next: i.inspectFile(ctx, i.Next()), Previous: i.inspectFile(ctx, i.Previous())}
	if err := i.removeParts(); err != nil {
		return nil, err
	}
	var disk syscall.Statfs_t
	if err := syscall.Statfs(filepath.Dir(i.path), &disk); err != nil {
		return nil, fmt.Errorf("check free space next to %s: %w", i.path, err)
	}
	s.FreeBytes = disk.Bavail * uint64(disk.Bsize)
	return s, nil
}

// inspectFile describes a program, nil if there is none or a broken one. A file is read once.
func (i *Installation) inspectFile(ctx context.Context, path string) *Build {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	old, ok := i.seen[path]
	if ok && os.SameFile(old.info, info) && old.info.ModTime().Equal(info.ModTime()) && old.info.Size() == info.Size() {
		return old.build
	}
	b, err := InspectBuild(ctx, path)
	if ctx.Err() != nil {
		return nil // who asked has gone, and the file may be well
	}
	if err != nil {
		b = nil
	}
	i.seen[path] = seenFile{info, b}
	return b
}

// findPackage returns the package that a file belongs to, as Debian's or Red Hat's package
// manager knows it.
func findPackage(ctx context.Context, path string) string {
	for _, ask := range [][]string{{"dpkg-query", "--search", path}, {"rpm", "--query", "--file", path}} {
		out, err := exec.CommandContext(ctx, ask[0], ask[1:]...).Output()
		if err != nil {
			continue // it is not installed, or does not know the file
		}
		owner, _, _ := strings.Cut(strings.TrimSpace(string(out)), ": ")
		return owner
	}
	return ""
}

// receiveProgram writes the program that r yields, which must have the hash sum, to be tried next.
func (i *Installation) receiveProgram(ctx context.Context, sum string, r io.Reader) (*Build, error) {
	// Without the lock: who sends it may stop half-way, and say nothing for ever.
	if have, _, err := hashFile(i.Next()); err != nil || have != sum {
		h := sha256.New()
		err := atomicfile.WriteSyncedFrom(i.Next(), 0o755, func(w io.Writer) error {
			if _, err := io.Copy(io.MultiWriter(w, h), r); err != nil {
				return err
			}
			if got := hex.EncodeToString(h.Sum(nil)); got != sum {
				return fmt.Errorf("its SHA-256 is %s, want %s: it was corrupted in transit", got, sum)
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("receive binary: %w", err)
		}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	b, err := InspectBuild(ctx, i.Next())
	if err != nil {
		return nil, errors.Join(err, os.Remove(i.Next()))
	}
	if b.SHA256 != sum {
		return nil, errors.New("another client has uploaded a different binary in the meantime")
	}
	return b, nil
}

// cutOffAfter is the time without a write after which nobody receives a program any more.
const cutOffAfter = 10 * time.Minute

// removeParts deletes what is left of programs whose receiver has died: each has the size of a
// whole one.
func (i *Installation) removeParts() error {
	dir := filepath.Dir(i.path)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("look for partial uploads: %w", err)
	}
	for _, e := range entries {
		name, ok := atomicfile.NameOfPart(e.Name())
		if !ok || name != filepath.Base(i.path) && name != filepath.Base(i.Next()) {
			continue
		}
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > cutOffAfter {
			_ = os.Remove(filepath.Join(dir, e.Name())) // a peer that shares the directory may be faster
		}
	}
	return nil
}

// recallProgram has the program before, which has the hash sum, be tried next. Where peers share their
// files, as in a lab, another may have put it back already.
func (i *Installation) recallProgram(ctx context.Context, sum string) (*Build, error) {
	for _, path := range []string{i.Previous(), i.path} {
		if have, _, err := hashFile(path); err != nil || have != sum {
			continue
		}
		f, err := os.Open(path)
		if err != nil {
			return nil, fmt.Errorf("read the previous binary: %w", err)
		}
		defer f.Close()
		return i.receiveProgram(ctx, sum, f)
	}
	return nil, errors.New("the previous binary is no longer available")
}

// keepRunning makes the file from which the machine starts its peer the program that runs now,
// where somebody has put another one there since. What is tried next has not worked yet, nor
// has that one.
func (i *Installation) keepRunning() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	runs, err := os.Stat(ownProgram)
	if err != nil {
		return fmt.Errorf("read own binary: %w", err)
	}
	if is, err := os.Stat(i.path); err == nil && os.SameFile(runs, is) {
		return nil
	}
	own, err := os.Open(ownProgram)
	if err != nil {
		return fmt.Errorf("read own binary: %w", err)
	}
	defer own.Close()
	err = atomicfile.WriteSyncedFrom(i.path, runs.Mode().Perm(), func(w io.Writer) error {
		_, err := io.Copy(w, own)
		return err
	})
	if err != nil {
		return fmt.Errorf("restore the running binary: %w", err)
	}
	return nil
}
