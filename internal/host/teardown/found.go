package teardown

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/raftstore"
)

// Found is what a machine had in the places of a new peer before that was made. If the peer does not
// start, it tells the user's files from those of the attempt.
type Found struct {
	config Config
	// paths has the entries of the data and the state directory that have the peer's names, and those
	// directly in them. What lies deeper stays or goes with its folder.
	paths map[string]bool
	// replaced are files that the peer writes anew, by path.
	replaced map[string]fileCopy
}

type fileCopy struct {
	data []byte
	info fs.FileInfo
}

// NoteFound looks at the places of the peer that c describes. It must be called before the peer is made.
func NoteFound(c Config) (*Found, error) {
	if err := datadir.CheckUnused(c.DataDir); err != nil {
		return nil, err
	}
	f := &Found{config: c, paths: map[string]bool{}, replaced: map[string]fileCopy{}}
	data, err := datadir.ListEntries(c.DataDir, func(name string) bool {
		// Keys and a store are set aside, and the others would be said of the new peer.
		return datadir.IsOwnData(name) && !slices.Contains([]string{datadir.KeysDir, datadir.RaftDir, datadir.GoneFile, datadir.RecordFile, datadir.RestoringFile}, name)
	})
	if err != nil {
		return nil, err
	}
	state, err := datadir.ListOwnState(c.StateDir)
	if err != nil {
		return nil, err
	}
	err = errors.Join(f.noteEntries(c.DataDir, data), f.noteEntries(c.StateDir, state), f.copyFile(datadir.ConfigPath(c.DataDir)), f.copyFile(c.Kubeconfig))
	if err != nil {
		return nil, fmt.Errorf("look for pre-existing files: %w", err)
	}
	return f, nil
}

func (f *Found) noteEntries(dir string, entries []fs.DirEntry) error {
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if f.paths[path] = true; !e.IsDir() {
			continue
		}
		inside, err := os.ReadDir(path)
		if err != nil {
			return err
		}
		for _, one := range inside {
			f.paths[filepath.Join(path, one.Name())] = true
		}
	}
	return nil
}

func (f *Found) copyFile(path string) error {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return nil //nolint:nilerr // there is no file to lose
	}
	data, err := os.ReadFile(path)
	f.replaced[path] = fileCopy{data, info}
	return err
}

// RemoveMade removes the state and the data of a peer that has ended, except what was found. A kubeconfig or
// settings that the peer has replaced are put back.
func (f *Found) RemoveMade() error {
	err := removeState(f.config, f.removeNew)
	if err == nil {
		err = removeData(f.config, false, f.removeNew)
	}
	for path, old := range f.replaced {
		if failed := old.putBack(path); failed != nil {
			err = errors.Join(err, fmt.Errorf("restore %s: %w", path, failed))
		}
	}
	return err
}

// removeNew removes an entry of the data or the state directory, as far as it was not found.
func (f *Found) removeNew(path string) error {
	switch {
	case path == filepath.Join(f.config.DataDir, datadir.RaftDir):
		return raftstore.Discard(path)
	case filepath.Dir(path) == filepath.Clean(f.config.DataDir) && datadir.IsOperatorsData(filepath.Base(path)):
		removeIfEmpty(path)
		return nil
	case !f.paths[path]:
		return RemoveTree(path)
	}
	if info, err := os.Lstat(path); err != nil || !info.IsDir() {
		return nil //nolint:nilerr // it is gone, or stays whole
	}
	made, err := datadir.ListEntries(path, func(name string) bool { return !f.paths[filepath.Join(path, name)] })
	for _, e := range made {
		err = errors.Join(err, RemoveTree(filepath.Join(path, e.Name())))
	}
	removeIfEmpty(path)
	return err
}

func (c fileCopy) putBack(path string) error {
	if err := atomicfile.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := atomicfile.WriteSynced(path, c.data, c.info.Mode().Perm()); err != nil {
		return err
	}
	if owner, ok := c.info.Sys().(*syscall.Stat_t); ok {
		_ = os.Chown(path, int(owner.Uid), int(owner.Gid)) // only root may give a file away
	}
	return nil
}

// RemoveDataUnasked is [RemoveData] for a peer that makes way for a new one. Nobody has asked for more:
// the volumes, the operator's settings and logins, and what was set aside stay.
func RemoveDataUnasked(c Config) error {
	f := &Found{config: c, paths: map[string]bool{filepath.Join(c.DataDir, datadir.KubeletDir): true, filepath.Join(c.DataDir, datadir.KubeletDir, datadir.LoginsFile): true}}
	return removeData(c, false, f.removeNew)
}
