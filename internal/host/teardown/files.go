package teardown

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/kubelet/volume"
	"skein.dev/skein/localdisk"
)

// unmountOwn unmounts what the peer has mounted in its directories. A disk that is mounted on a
// folder of the data directory is the administrator's: without it the store would seem lost.
func unmountOwn(c Config) error {
	state, err := datadir.ListOwnState(c.StateDir)
	for _, e := range state {
		if path := filepath.Join(c.StateDir, e.Name()); e.IsDir() {
			err = errors.Join(err, volume.UnmountBelow(path))
			_ = unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // few are mounts themselves
		}
	}
	data, unread := datadir.ListEntries(c.DataDir, datadir.IsOwnData)
	for _, e := range data {
		if e.IsDir() {
			err = errors.Join(err, volume.UnmountBelow(filepath.Join(c.DataDir, e.Name())))
		}
	}
	return errors.Join(err, unread)
}

// RemoveState removes the kubeconfig of a peer that has ended, and its files in the state directory.
func RemoveState(c Config) error { return removeState(c, RemoveTree) }

func removeState(c Config, remove func(path string) error) error {
	if err := unix.Unlink(c.Kubeconfig); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", c.Kubeconfig, err)
	}
	state, err := datadir.ListOwnState(c.StateDir)
	for _, e := range state {
		err = errors.Join(err, remove(filepath.Join(c.StateDir, e.Name())))
	}
	if err != nil {
		return fmt.Errorf("remove state of the peer: %w", err)
	}
	removeIfEmpty(c.StateDir)
	removeIfEmpty(filepath.Dir(c.Kubeconfig))
	return nil
}

// removeIfEmpty removes an empty directory. Unlike os.Remove it leaves a link alone.
func removeIfEmpty(dir string) { _ = unix.Rmdir(dir) }

// RemoveData removes the files of a peer that has ended from its data directory, but the pods'
// volumes only if that is asked for: there may be no other copy. A call that was cut off can be
// repeated: what is left is that of a peer which is gone, up to the last file.
func RemoveData(c Config, withVolumes bool) error {
	return removeData(c, withVolumes, RemoveTree)
}

func removeData(c Config, withVolumes bool, remove func(path string) error) error {
	_ = datadir.WriteFarewell(c.DataDir, &datadir.Farewell{Since: time.Now()}) // where the disk is full, half a peer is left if this is cut off
	var kept []string
	for _, dir := range c.VolumeDirs { // they may be elsewhere, in whole or in part
		if !withVolumes && localdisk.CountVolumes(dir) > 0 {
			kept = append(kept, dir+"/")
		} else if err := localdisk.DeleteAll(dir); err != nil {
			return err
		}
	}
	entries, err := datadir.ListEntries(c.DataDir, datadir.IsOwnData)
	if err != nil {
		return err
	}
	names := make([]string, 0, len(entries))
	for _, e := range entries {
		last := e.Name() == datadir.GoneFile || e.Name() == datadir.RecordFile
		holdsVolumes := slices.ContainsFunc(kept, func(dir string) bool { return strings.HasPrefix(dir, filepath.Join(c.DataDir, e.Name())+"/") })
		if !last && !holdsVolumes {
			names = append(names, e.Name())
		}
	}
	// The farewell before the record: alone it would say of a new peer that it is gone.
	for _, name := range append(names, datadir.GoneFile, datadir.RecordFile) {
		if err := remove(filepath.Join(c.DataDir, name)); err != nil {
			return fmt.Errorf("remove data of the peer: %w", err)
		}
	}
	removeIfEmpty(filepath.Join(c.DataDir, datadir.VolumesDir))
	removeIfEmpty(c.DataDir)
	return nil
}

// DescribeRemains says what [RemoveData] has left in the data directory because it is not the
// peer's, "" if nothing.
func DescribeRemains(c Config) string {
	left, _ := datadir.ListEntries(c.DataDir, datadir.IsForeignData) // what cannot be read cannot be told
	if len(left) == 0 {
		return ""
	}
	names := make([]string, len(left))
	for i, e := range left {
		names[i] = fmt.Sprintf("%q", e.Name())
	}
	return fmt.Sprintf("kept in %s, because Skein did not create it: %s", c.DataDir, JoinSome(names))
}

// RemoveTree removes path and all below it. A directory on which a file system is mounted
// stays, and is empty then.
func RemoveTree(path string) error {
	err := os.RemoveAll(path)
	if errors.Is(err, unix.EBUSY) {
		if left, readErr := os.ReadDir(path); readErr == nil && len(left) == 0 {
			return nil
		}
	}
	return err
}
