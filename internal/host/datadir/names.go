package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/internal/host/parts"
)

// The data directory. A folder belongs to the package that is named beside it.
const (
	RecordFile  = "peer.json"   // the peer's identity
	configFile  = "config.yaml" // the flags it was made with
	KeysDir     = "keys"        // identity
	RaftDir     = "raft"        // raftstore
	KubeletDir  = "kubelet"     // kubelet
	NetworkDir  = "network"     // network
	VolumesDir  = "volumes"     // localdisk
	RegistryDir = "registry"    // the operator's settings, in a folder for each registry
	LoginsFile  = "config.json" // in the kubelet's folder: the operator's logins to registries
	// WireGuardKeyFile is not among the keys, which are replaced as a whole when the peer changes its class.
	WireGuardKeyFile      = "wireguard.key"
	LastKubeletConfigFile = "kubelet-config.json" // the kubelet's last valid configuration

	GuardLog   = "guard.log"   // the guard's log
	LogFile    = "skein.log"   // the daemon's log
	StandbyLog = "standby.log" // the log of the standby, which answers DNS in the daemon's place
)

// Files in the data directory that say where a protocol stands.
const (
	AttemptFile   = "joining.json" // from the request to join until the machine is a peer
	RestoringFile = "restoring"    // a restore from a backup has not finished
	LeaveFile     = "leaving.json" // what a leave has changed so far
	GoneFile      = "gone.json"    // the peer is no member any more
	RecoverFile   = "recover.json" // the next start goes on alone, as the incarnation that it names
	AcceptFile    = "accept-loss"  // the only voter may go on without its newest writes
)

// The state directory.
const (
	// DefaultStateDir belongs to Skein as a whole, whatever is in it.
	DefaultStateDir = "/run/skein"
	// GuardFile is the guard's configuration. It is made for each run, which a full disk must not prevent.
	GuardFile       = "guard.json"
	IncarnationFile = "incarnation"  // from which the guard tells other peers the incarnation
	leaveLock       = "leaving.lock" // see [Lock]
)

// The data and the state directory may hold other things, too: a user may name /srv or a whole
// disk. So only the names listed here are ever unmounted or removed.

// listRunDirs returns the folders of the data directory that only a peer which has run fills.
func listRunDirs() []string {
	return []string{KubeletDir, NetworkDir, "logs", "metrics", "pods", "containers", "containerd", "next", "next.new", "programs", "cni"}
}

// IsOwnData reports whether a name in the data directory is the peer's. The folder of the
// volumes is not: package localdisk knows what in it is.
func IsOwnData(name string) bool {
	if whole, ok := atomicfile.NameOfPart(name); ok {
		name = whole
	}
	logs := []string{GuardLog, LogFile, StandbyLog, "containerd.log"}
	return slices.Contains(logs, strings.TrimSuffix(name, ".1")) || strings.HasPrefix(name, KeysDir+".new-") ||
		slices.Contains(listRunDirs(), name) || IsOperatorsData(name) || slices.Contains([]string{
		RecordFile, configFile, KeysDir, RaftDir, WireGuardKeyFile, GoneFile, LeaveFile, AttemptFile, RecoverFile, RestoringFile, AcceptFile,
		LastKubeletConfigFile, "handlers.toml",
	}, name)
}

// IsOperatorsData reports whether a folder of the data directory belongs to the peer, but only goes
// when its operator says so: it has their settings, or keys that were set aside.
func IsOperatorsData(name string) bool {
	number, lost := strings.CutPrefix(name, "lost-")
	return lost && number != "" && strings.Trim(number, "0123456789") == "" || slices.Contains([]string{RegistryDir, "containerd.d", "providers"}, name)
}

// isOwnState reports whether a name in the state directory dir is the peer's.
func isOwnState(dir, name string) bool {
	if whole, ok := atomicfile.NameOfPart(name); ok {
		name = whole
	}
	return dir == DefaultStateDir || slices.Contains([]string{
		GuardFile, parts.FailuresFile, "names.json", IncarnationFile, leaveLock,
		"guard.sock", "guard.lock", "guard-processes.json", "halt.sock", "pulse.sock", "watchdog.sock", "watchdog.json", "lease-peers.json", "bpf",
		"c.sock", "c.sock.ttrpc", "containerd.toml", "containerd", "handlers.unread", "agents", "runc", "s", "tmp",
	}, name)
}

// ListEntries returns the entries of dir, which may be missing, whose names match.
func ListEntries(dir string, matches func(name string) bool) ([]fs.DirEntry, error) {
	all, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list directory: %w", err)
	}
	return slices.DeleteFunc(all, func(e fs.DirEntry) bool { return !matches(e.Name()) }), nil
}

// IsForeignData reports whether Skein did not make a name in the data directory.
func IsForeignData(name string) bool {
	return !IsOwnData(name) && name != VolumesDir && name != "lost+found"
}

// checkNoCollision refuses a directory for a new peer that is in other use and has folders with the
// names of the peer's: it would write into them, and a reset would remove them.
func checkNoCollision(dataDir string) error {
	foreign, err := ListEntries(dataDir, IsForeignData)
	if err != nil || len(foreign) == 0 {
		return err
	}
	isFilled := func(name string) bool {
		inside, _ := os.ReadDir(filepath.Join(dataDir, name)) // most are missing
		return slices.ContainsFunc(inside, func(e fs.DirEntry) bool {
			return e.Name() != "lost+found" && (name != KubeletDir || e.Name() != LoginsFile)
		})
	}
	if _, err := os.Lstat(filepath.Join(dataDir, LogFile)); err == nil || isFilled(RaftDir) {
		return nil // a peer has run here, and the folders are that one's
	}
	taken := slices.DeleteFunc(listRunDirs(), func(name string) bool { return !isFilled(name) })
	if isFilled(RegistryDir) && !hasRegistrySettings(dataDir) {
		taken = append(taken, RegistryDir)
	}
	// A keyring, and a worker's keys, are made of PEM files with these names.
	if ours, _ := filepath.Glob(filepath.Join(dataDir, KeysDir, "ca-*.pem")); len(ours) == 0 && isFilled(KeysDir) {
		taken = append(taken, KeysDir)
	}
	if len(taken) == 0 {
		return nil
	}
	return hint.Add(
		fmt.Errorf("data directory %s: it contains other files that a peer would mistake for its own: %s", dataDir, strings.Join(taken, ", ")),
		"use a dedicated directory: --data-dir "+filepath.Join(dataDir, "skein"),
	)
}

// hasRegistrySettings reports whether the folder for them has any: a registry keeps its images under
// that name, too.
func hasRegistrySettings(dataDir string) bool {
	files, _ := fs.Glob(os.DirFS(dataDir), RegistryDir+"/*/*") // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		return slices.Contains([]string{".toml", ".crt", ".cert"}, filepath.Ext(file))
	})
}

// ListOwnState returns the entries of the state directory that are the peer's.
func ListOwnState(stateDir string) ([]fs.DirEntry, error) {
	return ListEntries(stateDir, func(name string) bool { return isOwnState(stateDir, name) })
}
