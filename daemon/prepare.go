package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"

	"github.com/spf13/pflag"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/engine"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/flagfile"
	"skein.dev/skein/internal/host/launch"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/noproxy"
)

// LoadConfig returns the settings that the peer in dataDir was made with; it
// fails with fs.ErrNotExist if there is none.
func LoadConfig(dataDir string) (Config, error) {
	dataDir, err := filepath.Abs(dataDir)
	if err != nil {
		return Config{}, fmt.Errorf("resolve data directory: %w", err)
	}
	c := DefaultConfig()
	r, err := datadir.LoadRecord(dataDir)
	if err != nil {
		return c, err
	}
	fs := pflag.NewFlagSet("config", pflag.ContinueOnError)
	c.AddFlags(fs)
	if err := LoadFile(datadir.ConfigPath(dataDir), fs); err != nil {
		return c, err
	}
	c.DataDir, c.worker = dataDir, r.Worker
	return c, c.Complete()
}

// FindPeer returns the settings of the peer in dataDir as far as they can be
// read: whatever is wrong with one of them, or with the machine's network, the
// peer can be stopped and removed. It fails with fs.ErrNotExist if there is none.
func FindPeer(dataDir string) (Config, error) {
	c := DefaultConfig()
	dataDir, err := filepath.Abs(dataDir)
	if err != nil {
		return c, fmt.Errorf("resolve data directory: %w", err)
	}
	r, err := datadir.LoadRecord(dataDir)
	if err != nil {
		return c, err
	}
	keys, err := flagfile.ReadKeys(datadir.ConfigPath(dataDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return c, err
	}
	flags := pflag.NewFlagSet("config", pflag.ContinueOnError)
	c.AddFlags(flags)
	for _, key := range keys {
		_ = flagfile.Set(flags, key, FixedFlags()) // `skein start` says what is wrong with it
	}
	c.DataDir, c.Name, c.worker = dataDir, string(r.Name), r.Worker
	if len(c.Addresses) == 0 {
		c.Addresses, c.foundAddresses = r.Addresses, true
	}
	c.behindNAT = r.BehindNAT
	return c, nil
}

// FindDataDir returns where the peer's data are according to the configuration
// file at path, "" if that does not say.
func FindDataDir(path string) string {
	keys, _ := flagfile.ReadKeys(path) // `skein start` says what is wrong with it
	for _, key := range keys {
		if key.Key == "data-dir" && len(key.Values) == 1 {
			return key.Values[0]
		}
	}
	return ""
}

// explainFixedSettings returns the settings that a peer keeps for life, each with the
// reason: the mesh or its containers, which go on while it is stopped, rely on it.
func explainFixedSettings() map[string]string {
	out := map[string]string{
		"name":          "the mesh knows the peer and its Node by it",
		"state-dir":     "the sockets of its containers are there, which go on while it is stopped",
		"cgroup-parent": "its containers are below it, which go on while it is stopped",
		"engine":        "its Node and its range of pod addresses depend on it",
	}
	for _, name := range FirstPeerOnly() {
		out[name] = "all peers of the cluster share it"
	}
	return out
}

// FixedFlags returns the flags of a new peer that have no other value later.
func FixedFlags() []string { return slices.Sorted(maps.Keys(explainFixedSettings())) }

// Resume completes c, whose flags are fs, with the settings that the peer in
// c.DataDir was made with: those stay that fs was not told otherwise. It fails
// with fs.ErrNotExist if there is no peer.
func (c *Config) Resume(flags *pflag.FlagSet) error {
	kept, err := FindPeer(c.DataDir)
	if err == nil {
		err = join.FinishClassChange(describeMachine(kept))
	}
	if err != nil {
		return err
	}
	return c.Preview(flags) // it may be another now
}

// Preview does what [Config.Resume] does, but changes nothing on the disk.
func (c *Config) Preview(flags *pflag.FlagSet) error {
	kept, err := FindPeer(c.DataDir)
	if err != nil {
		return err
	}
	was := pflag.NewFlagSet("config", pflag.ContinueOnError)
	kept.AddFlags(was)
	if flagfile.RetypeScalar(c.Name) == kept.Name {
		c.Name = kept.Name // earlier versions made the peer 1 of the file's `name: 01`
	}
	reasons := explainFixedSettings()
	for _, name := range FixedFlags() {
		f := flags.Lookup(name)
		if name == "name" && string(foldName(c.Name)) == kept.Name {
			continue // spelled as it was given to `skein up`
		}
		if is := was.Lookup(name).Value.String(); f.Changed && f.Value.String() != is {
			if name == setting.VIP {
				return hint.Add(fmt.Errorf("vip %s: it is a setting of the whole mesh now", f.Value), "leave it out; `skein setting change vip ADDRESS` changes it")
			}
			return hint.Add(fmt.Errorf("%s %s: it is %s, and stays so: %s", name, f.Value, is, reasons[name]), "leave it out; only a new peer can have another")
		}
	}
	if err := LoadFile(datadir.ConfigPath(kept.DataDir), flags); err != nil {
		return err
	}
	c.DataDir, c.worker = kept.DataDir, kept.worker
	if err := c.Complete(); err != nil {
		return err
	}
	if err := c.checkEngineChange(kept); err != nil {
		return err
	}
	return c.checkMove(kept)
}

// describeOwnNetwork returns what neither the daemon nor containerd may ask an HTTP proxy for.
func describeOwnNetwork(s datadir.Settings) noproxy.Cluster {
	return noproxy.Cluster{Domain: s.ClusterDomain, Ranges: slices.Concat(s.ClusterCIDRs, s.ServiceCIDRs)}
}

// newEngine is the peer's container engine; log may be nil.
func newEngine(c Config, exe string, log *slog.Logger) (*engine.Engine, error) {
	return engine.New(engine.Config{
		DataDir: c.DataDir, StateDir: c.StateDir, Endpoint: c.RuntimeEndpoint, Executable: exe, CNIConfDir: c.CNIConfDir,
		DropInDir: c.DropInDir, LogLevel: "warn", Log: log,
	})
}

// ContainerEngine is the container engine of the peer that c describes, for commands
// that speak to it beside the daemon.
func ContainerEngine(c Config) (*engine.Engine, error) {
	if c.APIOnly() {
		return nil, errNoEngine
	}
	return newEngine(c, "", nil)
}

// Prepare makes ready what the guard of the peer starts, with exe as the skein program: programs,
// directories, containerd's configuration. It may run while an older peer does.
func Prepare(ctx context.Context, c Config, exe string) (*Launch, error) {
	return launch.Prepare(ctx, launch.Config{
		Machine: describeMachine(c), Program: exe, Worker: isWorker(c), GuardPort: c.GuardPort, CgroupParent: c.CgroupParent,
		NoProxy:     describeOwnNetwork(extractSettings(c)),
		NewEngine:   func() (*engine.Engine, error) { return newEngine(c, exe, nil) },
		ListSockets: dnsSockets,
	})
}
