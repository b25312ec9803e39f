package daemon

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

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/kubelet/volume"
	"skein.dev/skein/localdisk"
)

// The data and the state directory may hold other things, too: a user may name /srv or a whole
// disk. So only the names listed here are ever unmounted or removed.

// registryDir has the operator's settings for each registry, in a folder with its name.
const registryDir = "registry"

// loginsFile in the kubelet's folder has the operator's logins to registries.
const loginsFile = "config.json"

// listRunDirs returns the folders of the data directory that only a peer which has run fills.
func listRunDirs() []string {
	return []string{kubeletDir, networkDir, logsDir, metricsDir, "pods", "containers", "containerd", "next", "next.new", "programs", "cni"}
}

// isOwnData reports whether a name in the data directory is the peer's. The folder of the
// volumes is not: package localdisk knows what in it is.
func isOwnData(name string) bool {
	if whole, ok := atomicfile.NameOfPart(name); ok {
		name = whole
	}
	logs := []string{GuardLog, LogFile, StandbyLog, "containerd.log"}
	return slices.Contains(logs, strings.TrimSuffix(name, ".1")) || strings.HasPrefix(name, keysDir+".new-") ||
		slices.Contains(listRunDirs(), name) || isOperatorsData(name) || slices.Contains([]string{
		recordFile, configFile, keysDir, raftDir, wireGuardKeyFile, goneFile, leaveFile, attemptFile, recoverFile, restoringFile, acceptFile,
		lastKubeletConfigFile, "handlers.toml",
	}, name)
}

// isOperatorsData reports whether a folder of the data directory belongs to the peer, but only goes
// when its operator says so: it has their settings, or keys that were set aside.
func isOperatorsData(name string) bool {
	number, lost := strings.CutPrefix(name, "lost-")
	return lost && number != "" && strings.Trim(number, "0123456789") == "" || slices.Contains([]string{registryDir, "containerd.d", "providers"}, name)
}

// isOwnState reports whether a name in the state directory dir is the peer's.
func isOwnState(dir, name string) bool {
	if whole, ok := atomicfile.NameOfPart(name); ok {
		name = whole
	}
	return dir == DefaultConfig().StateDir || slices.Contains([]string{
		GuardFile, parts.FailuresFile, namesFile, incarnationFile, leaveLock,
		"guard.sock", "guard.lock", "guard-processes.json", "halt.sock", "pulse.sock", "watchdog.sock", "watchdog.json", "lease-peers.json", "bpf",
		"c.sock", "c.sock.ttrpc", "containerd.toml", "containerd", "handlers.unread", "agents", "runc", "s", "tmp",
	}, name)
}

// listEntries returns the entries of dir, which may be missing, whose names match.
func listEntries(dir string, matches func(name string) bool) ([]fs.DirEntry, error) {
	all, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list directory: %w", err)
	}
	return slices.DeleteFunc(all, func(e fs.DirEntry) bool { return !matches(e.Name()) }), nil
}

func (c Config) listOwnState() ([]fs.DirEntry, error) {
	return listEntries(c.StateDir, func(name string) bool { return isOwnState(c.StateDir, name) })
}

// unmountOwn unmounts what the peer has mounted in its directories. A disk that is mounted on a
// folder of the data directory is the administrator's: without it the store would seem lost.
func unmountOwn(c Config) error {
	state, err := c.listOwnState()
	for _, e := range state {
		if path := filepath.Join(c.StateDir, e.Name()); e.IsDir() {
			err = errors.Join(err, volume.UnmountBelow(path))
			_ = unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // few are mounts themselves
		}
	}
	data, unread := listEntries(c.DataDir, isOwnData)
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
	state, err := c.listOwnState()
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
	_ = (&Farewell{Since: time.Now()}).write(c.DataDir) // where the disk is full, half a peer is left if this is cut off
	var kept []string
	for _, dir := range c.listVolumeDirs() { // they may be elsewhere, in whole or in part
		if !withVolumes && localdisk.CountVolumes(dir) > 0 {
			kept = append(kept, dir+"/")
		} else if err := localdisk.DeleteAll(dir); err != nil {
			return err
		}
	}
	entries, err := listEntries(c.DataDir, isOwnData)
	if err != nil {
		return err
	}
	names := make([]string, 0, len(entries))
	for _, e := range entries {
		last := e.Name() == goneFile || e.Name() == recordFile
		holdsVolumes := slices.ContainsFunc(kept, func(dir string) bool { return strings.HasPrefix(dir, filepath.Join(c.DataDir, e.Name())+"/") })
		if !last && !holdsVolumes {
			names = append(names, e.Name())
		}
	}
	// The farewell before the record: alone it would say of a new peer that it is gone.
	for _, name := range append(names, goneFile, recordFile) {
		if err := remove(filepath.Join(c.DataDir, name)); err != nil {
			return fmt.Errorf("remove data of the peer: %w", err)
		}
	}
	removeIfEmpty(filepath.Join(c.DataDir, volumesDir))
	removeIfEmpty(c.DataDir)
	return nil
}

// DescribeRemains says what [RemoveData] has left in the data directory because it is not the
// peer's, "" if nothing.
func DescribeRemains(c Config) string {
	left, _ := listEntries(c.DataDir, isForeignData) // what cannot be read cannot be told
	if len(left) == 0 {
		return ""
	}
	names := make([]string, len(left))
	for i, e := range left {
		names[i] = fmt.Sprintf("%q", e.Name())
	}
	return fmt.Sprintf("left in %s, because Skein did not make it: %s", c.DataDir, joinSome(names))
}

func isForeignData(name string) bool {
	return !isOwnData(name) && name != volumesDir && name != "lost+found"
}

// checkNoCollision refuses a directory for a new peer that is in other use and has folders with the
// names of the peer's: it would write into them, and a reset would remove them.
func checkNoCollision(dataDir string) error {
	foreign, err := listEntries(dataDir, isForeignData)
	if err != nil || len(foreign) == 0 {
		return err
	}
	isFilled := func(name string) bool {
		inside, _ := os.ReadDir(filepath.Join(dataDir, name)) // most are missing
		return slices.ContainsFunc(inside, func(e fs.DirEntry) bool {
			return e.Name() != "lost+found" && (name != kubeletDir || e.Name() != loginsFile)
		})
	}
	if _, err := os.Lstat(filepath.Join(dataDir, LogFile)); err == nil || isFilled(raftDir) {
		return nil // a peer has run here, and the folders are that one's
	}
	taken := slices.DeleteFunc(listRunDirs(), func(name string) bool { return !isFilled(name) })
	if isFilled(registryDir) && !hasRegistrySettings(dataDir) {
		taken = append(taken, registryDir)
	}
	// A keyring, and a worker's keys, are made of PEM files with these names.
	if ours, _ := filepath.Glob(filepath.Join(dataDir, keysDir, "ca-*.pem")); len(ours) == 0 && isFilled(keysDir) {
		taken = append(taken, keysDir)
	}
	if len(taken) == 0 {
		return nil
	}
	return hint.Add(
		fmt.Errorf("data directory %s: it has other files, and a peer would take these for its own: %s", dataDir, strings.Join(taken, ", ")),
		"take a directory of its own: --data-dir "+filepath.Join(dataDir, "skein"),
	)
}

// hasRegistrySettings reports whether the folder for them has any: a registry keeps its images under
// that name, too.
func hasRegistrySettings(dataDir string) bool {
	files, _ := fs.Glob(os.DirFS(dataDir), registryDir+"/*/*") // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		return slices.Contains([]string{".toml", ".crt", ".cert"}, filepath.Ext(file))
	})
}
