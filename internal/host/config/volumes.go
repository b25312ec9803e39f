package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/localdisk"
)

// FindVolumesDir returns the directory of pods' volumes.
func FindVolumesDir(c Config) string {
	if c.VolumesDir != "" {
		return c.VolumesDir
	}
	return filepath.Join(c.DataDir, datadir.VolumesDir)
}

// checkVolumesDir returns why a new peer cannot have its volumes where it is told to. It must
// be seen whether their disk is mounted: the directory is missing then, and none is made.
func checkVolumesDir(dir string) error {
	if dir == "" {
		return nil
	}
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return hint.Add(fmt.Errorf("volumes-dir %s: there is no such directory", dir), "mount its disk, then create the directory")
	case err != nil:
		return fmt.Errorf("volumes-dir: %w", err)
	case !info.IsDir():
		return fmt.Errorf("volumes-dir %s: not a directory", dir)
	case !isOnSameDisk(dir, filepath.Dir(dir)):
		below := filepath.Join(dir, "skein")
		return hint.Add(
			fmt.Errorf("volumes-dir %s: a disk is mounted there; whenever it is not mounted, the volumes would seem lost", dir),
			fmt.Sprintf("use a directory on that disk: `mkdir %s` and --volumes-dir %s", below, below),
		)
	}
	return nil
}

// checkMove returns an error if the peer was told to have its volumes elsewhere than before,
// and they are still there, or cannot be where they are to be.
func (c Config) checkMove(before Config) error {
	from, to := FindVolumesDir(before), FindVolumesDir(c)
	if from == to {
		return nil
	}
	if n := localdisk.CountVolumes(from); n > 0 {
		return hint.Add(
			fmt.Errorf("volumes-dir %s: pods have volumes (%d) in %s", to, n, from),
			fmt.Sprintf("run `skein stop --all`, then move the directory's contents: `cp -a %s/. %s && rm -r %s`", from, to, from),
		)
	}
	return checkVolumesDir(c.VolumesDir)
}

// isOnSameDisk reports whether two paths are on one file system. A path that is not there is on
// none.
func isOnSameDisk(a, b string) bool {
	var at, other unix.Stat_t
	return unix.Stat(a, &at) == nil && unix.Stat(b, &other) == nil && at.Dev == other.Dev
}

// ReserveDiskBesideVolumes returns how many bytes volumes leave free on their disk: on that of the node,
// as much as it needs to take pods.
func ReserveDiskBesideVolumes(c Config, capacity int64) int64 {
	if !isOnSameDisk(FindVolumesDir(c), c.DataDir) {
		return 0
	}
	return c.computeDiskReserve(capacity)
}

// CountVolumes returns how many pods' volumes and snapshots of them are on the disk of the peer.
func CountVolumes(c Config) (n int) {
	for _, dir := range ListVolumeDirs(c) {
		n += localdisk.CountVolumes(dir)
	}
	return n
}

// ListVolumeDirs returns where the machine may have volumes: those of a peer that it was before
// are in the usual place, whatever this one was told.
func ListVolumeDirs(c Config) []string {
	return slices.Compact([]string{filepath.Join(c.DataDir, datadir.VolumesDir), filepath.Clean(FindVolumesDir(c))})
}
