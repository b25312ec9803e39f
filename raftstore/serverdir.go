package raftstore

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/member"
)

// ErrLost says that a server does not find on its disk what others rely on: its
// votes, or entries that it has acknowledged. It must never vote again under its
// id; it may come back as a new server ([Create]).
var ErrLost = errors.New("the server's data is lost")

// ErrOtherVersion says that the data are in a form that only another version of
// this program reads. They are whole: it is never an ErrLost.
var ErrOtherVersion = errors.New("the data was written by another version of skein")

const (
	idFile  = "server-id"
	lostDir = "lost" // and lost-2, ...
	nextDir = "next" // the server that Create puts in place
	// snapshotsDir is made by raft when a server is opened.
	snapshotsDir = "snapshots"
)

// ServerID returns the id of the server whose data directory is dir, and makes a
// new server there if there is none. The id is kept with the data: a peer that
// lost them is a new server to raft, which must not count the votes of the old
// one.
func ServerID(dir string) (member.ServerID, error) {
	if id, err := readID(dir); !errors.Is(err, os.ErrNotExist) {
		return id, err
	}
	if _, err := os.Stat(filepath.Join(dir, logFile)); err == nil {
		return "", fmt.Errorf("read server id: %s has a log but no %s", dir, idFile)
	}
	id := member.ServerID(uuid.NewString())
	return id, createServerDir(dir, id)
}

// Prepare makes all files that [Create] has to put in place, beside the present
// ones: a full disk is noticed before any other peer was told of the new server
// id.
func Prepare(dir string, id member.ServerID) error {
	next := filepath.Join(dir, nextDir)
	if holdsServerData(dir, id) || holdsServerData(next, id) {
		return nil
	}
	if err := os.RemoveAll(next); err != nil {
		return fmt.Errorf("remove a server that was never used: %w", err)
	}
	return createServerDir(next, id)
}

// holdsServerData reports whether dir has all files of the server id.
func holdsServerData(dir string, id member.ServerID) bool {
	have, err := readID(dir)
	for _, name := range []string{tailFile, logFile} {
		_, missing := os.Stat(filepath.Join(dir, name))
		err = errors.Join(err, missing)
	}
	return err == nil && have == id
}

// HasRun reports whether a server has ever run on the data in dir: what [Create] alone
// has made holds nothing.
func HasRun(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, snapshotsDir))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("look for data of a server: %w", err)
	}
	return true, nil
}

// Create makes dir the data directory of the new server id, and moves what it held
// into a folder "lost", where an operator may look for data of which no other peer
// has a copy. A call that was cut off can be repeated.
func Create(dir string, id member.ServerID) error {
	if err := Prepare(dir, id); err != nil {
		return err
	}
	if holdsServerData(dir, id) {
		return nil
	}
	if err := moveFilesAside(dir); err != nil {
		return fmt.Errorf("set old data aside: %w", err)
	}
	next := filepath.Join(dir, nextDir)
	for _, name := range []string{tailFile, logFile, idFile} { // the id last: it says that all is there
		if err := atomicfile.Rename(filepath.Join(next, name), filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("put new server in place: %w", err)
		}
	}
	if err := os.RemoveAll(next); err != nil {
		return fmt.Errorf("put new server in place: %w", err)
	}
	return nil
}

// SetAside moves the data of the server in dir, if there are any, into a folder "lost", as
// [Create] does.
func SetAside(dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err := moveFilesAside(dir); err != nil {
		return fmt.Errorf("set old data aside: %w", err)
	}
	return nil
}

// Discard removes the server in dir. What was set aside there stays.
func Discard(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), lostDir) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	if err != nil {
		return fmt.Errorf("remove the new server: %w", err)
	}
	_ = syscall.Rmdir(dir) // stays if it holds more, or is a mount or a link
	return nil
}

// moveFilesAside moves the files in dir into a new folder within it: dir may be a mount.
func moveFilesAside(dir string) error {
	old, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	old = slices.DeleteFunc(old, func(e os.DirEntry) bool {
		return e.Name() == nextDir || strings.HasPrefix(e.Name(), lostDir) // lost+found, too
	})
	if len(old) == 0 {
		return nil
	}
	lost := filepath.Join(dir, lostDir)
	for n := 2; ; n++ {
		err := os.Mkdir(lost, 0o700)
		if err == nil {
			break
		}
		if !errors.Is(err, os.ErrExist) {
			return err
		}
		lost = filepath.Join(dir, fmt.Sprintf("%s-%d", lostDir, n))
	}
	for _, e := range old {
		err = errors.Join(err, atomicfile.Rename(filepath.Join(dir, e.Name()), filepath.Join(lost, e.Name())))
	}
	return err
}

// createServerDir makes all files of a new server, the id last. From then on a missing
// file means lost data.
func createServerDir(dir string, id member.ServerID) error {
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("make data directory: %w", err)
	}
	if err := makeTail(filepath.Join(dir, tailFile)); err != nil {
		return fmt.Errorf("make log's tail: %w", err)
	}
	db, err := openLog(dir)
	if err != nil {
		return err
	}
	if err := db.Close(); err != nil {
		return fmt.Errorf("make log: %w", err)
	}
	if err := atomicfile.WriteSynced(filepath.Join(dir, idFile), []byte(id+"\n"), 0o600); err != nil {
		return fmt.Errorf("write server id: %w", err)
	}
	return nil
}

func readID(dir string) (member.ServerID, error) {
	path := filepath.Join(dir, idFile)
	b, err := os.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("read server id: %w", err)
	}
	id := strings.TrimSpace(string(b))
	if id == "" || strings.Contains(id, "@") {
		return "", fmt.Errorf("read server id %s: malformed", path)
	}
	return member.ServerID(id), nil
}

// checkServerDir fails with ErrLost if dir is not id's, or no longer whole.
func checkServerDir(dir string, id member.ServerID) error {
	have, err := readID(dir)
	if errors.Is(err, os.ErrNotExist) {
		have, err = adoptFirstBuildData(dir, id)
	}
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%s holds no server: %w", dir, ErrLost)
	}
	if err != nil {
		return err
	}
	if have != id {
		return fmt.Errorf("%s holds server %s, not %s: %w", dir, have, id, ErrLost)
	}
	if _, err := os.Stat(filepath.Join(dir, logFile)); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%s has no %s: %w", dir, logFile, ErrLost)
	}
	return nil
}

// newIncarnation returns a name for the life of a cluster until its next recovery.
func newIncarnation() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return fmt.Sprintf("%016x", binary.BigEndian.Uint64(b[:]))
}

// incrementBootCount counts this start of the peer on disk, and returns the count.
func incrementBootCount(s raft.StableStore) (uint64, error) {
	key := []byte("skein-boot")
	n, err := getUint64(s, key)
	if err != nil {
		return 0, fmt.Errorf("read boot count: %w", err)
	}
	if err := s.SetUint64(key, n+1); err != nil {
		return 0, fmt.Errorf("write boot count: %w", err)
	}
	return n + 1, nil
}

// getUint64 reads a number that may never have been written. The stores of raft
// have no common error for that, only a common text.
func getUint64(s raft.StableStore, key []byte) (uint64, error) {
	n, err := s.GetUint64(key)
	if err != nil && err.Error() == "not found" {
		return 0, nil
	}
	return n, err
}
