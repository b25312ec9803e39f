package join

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/raftstore"
)

// nextKubeconfig is the kubeconfig in the directory of the next peer.
const nextKubeconfig = "kubeconfig.yaml"

// nextPath returns the directory of the peer that takes the place of the one in the data
// directory: the next start does what is left of that.
func nextPath(c datadir.Machine) string { return filepath.Join(c.DataDir, "next") }

// unfinishedPath returns where the next peer is until it is complete. Nothing counts there.
func unfinishedPath(c datadir.Machine) string { return nextPath(c) + ".new" }

// FinishClassChange puts the next peer in place if a promotion or demotion was cut off over that,
// and removes one that was never complete.
func FinishClassChange(c datadir.Machine) error {
	_, ready := os.Lstat(nextPath(c))
	_, begun := os.Lstat(unfinishedPath(c))
	if errors.Is(ready, fs.ErrNotExist) && errors.Is(begun, fs.ErrNotExist) {
		return nil
	}
	release, err := datadir.Lock(c.StateDir) // else it is being made right now
	if err != nil {
		return err
	}
	defer release()
	if err := os.RemoveAll(unfinishedPath(c)); err != nil {
		return fmt.Errorf("clean up the unfinished promotion or demotion: %w", err)
	}
	return placeNextPeer(c)
}

// placeNextPeer puts the next peer, if there is one, in the place of the present one.
func placeNextPeer(c datadir.Machine) error {
	next, err := datadir.LoadRecord(nextPath(c))
	if errors.Is(err, fs.ErrNotExist) { // its record went last: only remains are there
		next, err = nil, os.RemoveAll(nextPath(c))
	}
	if err != nil || next == nil {
		return err
	}
	for _, step := range placeSteps(c, next) {
		if err := step(); err != nil {
			return fmt.Errorf("move the new peer's data into place: %w", err)
		}
	}
	return nil
}

// placeSteps returns the steps by which the next peer takes the place of the present one. After a
// cut all are done again, from the first.
func placeSteps(c datadir.Machine, next *datadir.Record) []func() error {
	from := nextPath(c)
	return []func() error{
		func() error { return placeStore(c, next) },
		func() error { return placeDir(filepath.Join(from, datadir.KeysDir), string(c.Keys())) },
		func() error { // that of a full peer is an administrator's
			raw, err := os.ReadFile(filepath.Join(from, nextKubeconfig))
			if err != nil {
				return err
			}
			return datadir.ReplaceFile(c.Kubeconfig, raw)
		},
		func() error { // from here on the directory is the new peer's
			return atomicfile.Rename(filepath.Join(from, datadir.RecordFile), filepath.Join(c.DataDir, datadir.RecordFile))
		},
		func() error { return os.RemoveAll(from) },
	}
}

// placeStore makes the data of the next peer's server, or deletes those of a full peer that is to
// be a worker. Their directory may be a mount, so it is not replaced itself.
func placeStore(c datadir.Machine, next *datadir.Record) error {
	dir := filepath.Join(c.DataDir, datadir.RaftDir)
	if !next.Worker {
		return raftstore.Create(dir, next.ServerID)
	}
	old, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range old {
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	_ = os.Remove(dir) // stays if it is a mount
	return nil
}

// placeDir replaces the directory to by from, if that has not been done.
func placeDir(from, to string) error {
	if _, err := os.Lstat(from); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := os.RemoveAll(to); err != nil {
		return err
	}
	return atomicfile.Rename(from, to)
}
