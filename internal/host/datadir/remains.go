package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/raftstore"
)

// CheckNoStore fails if a data directory without a record has the store of a peer that has run.
func CheckNoStore(dataDir string) error {
	used, err := raftstore.HasRun(filepath.Join(dataDir, RaftDir))
	if err != nil || !used {
		return err
	}
	return hint.Add(fmt.Errorf("%s holds the data of a cluster, but %s is missing", dataDir, RecordFile),
		"restore that file to keep the cluster, or move the directory away to start over")
}

// SetRemainsAside makes way for a new peer in a data directory without a record. Keys and a store
// there may be what a call has left that was cut off, or all that is left of a cluster. Nothing tells
// the two apart, so they are kept: the keys in lost-*/keys, the store in raft/lost*.
func SetRemainsAside(dataDir string) error {
	if err := raftstore.SetAside(filepath.Join(dataDir, RaftDir)); err != nil {
		return err
	}
	keys := filepath.Join(dataDir, KeysDir)
	if _, err := os.Lstat(keys); !errors.Is(err, fs.ErrNotExist) {
		lost, err := os.MkdirTemp(dataDir, "lost-")
		if err == nil {
			err = atomicfile.Rename(keys, filepath.Join(lost, KeysDir))
		}
		if err != nil {
			return fmt.Errorf("set old keys aside: %w", err)
		}
	}
	return os.RemoveAll(filepath.Join(dataDir, RestoringFile)) // it would be said of the new peer's store
}

// RemoveUnfinished removes the keys and the store that were made since [SetRemainsAside].
func RemoveUnfinished(dataDir string) error {
	err := errors.Join(os.RemoveAll(filepath.Join(dataDir, KeysDir)), raftstore.Discard(filepath.Join(dataDir, RaftDir)))
	if err == nil {
		err = os.RemoveAll(filepath.Join(dataDir, RestoringFile))
	}
	if err != nil {
		return fmt.Errorf("clean up after this attempt: %w", err)
	}
	return nil
}
