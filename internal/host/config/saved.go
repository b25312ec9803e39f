package config

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/spf13/pflag"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/flagfile"
	"skein.dev/skein/internal/mesh/join"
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
		"name":          "it identifies the peer and its Node in the cluster",
		"state-dir":     "it holds the sockets of containers that keep running while the peer is stopped",
		"cgroup-parent": "it holds containers that keep running while the peer is stopped",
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
		err = join.FinishClassChange(DescribeMachine(kept))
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
				return hint.Add(fmt.Errorf("vip %s: it is a cluster-wide setting now", f.Value), "leave it out; `skein setting change vip ADDRESS` changes it")
			}
			return hint.Add(fmt.Errorf("%s %s: cannot be changed from %s: %s", name, f.Value, is, reasons[name]), "leave it out; only a new peer can have a different value")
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

// listNewSettings returns those that the version before does not know, and would refuse in a file.
func listNewSettings() []string {
	return []string{"access-log", "cloud-config", "cloud-provider", "controller-options", "dashboard", "history-copies", "image-credential-provider-bin-dir", "image-credential-provider-config", "kubelet-config", "kubelet-config-dir", "logging", "logs-forward", "logs-forward-ca-file", "logs-forward-cert-file", "logs-forward-headers-file", "logs-forward-key-file", "logs-max-size", "logs-retention", "manage-firewall", "manifests-dir", "monitoring", "monitoring-max-series", "monitoring-retention", "pod-probe", "providers-dir", "proxy-mode", "runtime-config-dir", "scheduler-config", "service-node-port-range", "tls-san", "vip"}
}

// SaveFile writes the flags' present values so that LoadFile reads them back. It leaves out new
// settings that are not used: there must be a way back to the version before.
func SaveFile(path string, fs *pflag.FlagSet) error {
	keys := map[string]any{}
	fs.VisitAll(func(f *pflag.Flag) {
		if s, ok := f.Value.(pflag.SliceValue); ok {
			if values := s.GetSlice(); len(values) > 0 {
				keys[f.Name] = values
			}
			return
		}
		keys[f.Name] = f.Value.String()
	})
	defaults := pflag.NewFlagSet("defaults", pflag.ContinueOnError)
	new(DefaultConfig()).AddFlags(defaults)
	for _, name := range listNewSettings() {
		if keys[name] == defaults.Lookup(name).Value.String() {
			delete(keys, name)
		}
	}
	raw, err := yaml.Marshal(keys)
	if err != nil {
		return fmt.Errorf("encode configuration: %w", err)
	}
	if err := datadir.ReplaceFile(path, raw); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	return nil
}

// Save writes the settings for [LoadConfig].
func (c Config) Save() error {
	if c.foundAddresses {
		c.Addresses = nil // they are found again at each start
	}
	fs := pflag.NewFlagSet("config", pflag.ContinueOnError)
	c.AddFlags(fs)
	return SaveFile(datadir.ConfigPath(c.DataDir), fs)
}

// LoadFile sets the flags that the file names and the command line did not. Its error joins one for
// each key that is unknown or has a wrong value.
func LoadFile(path string, fs *pflag.FlagSet) error { return flagfile.Load(path, fs, FixedFlags()) }
