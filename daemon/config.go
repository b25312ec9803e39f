package daemon

import (
	"context"

	"github.com/spf13/pflag"

	"skein.dev/skein/api/member"
	"skein.dev/skein/engine"
	"skein.dev/skein/internal/host/config"
)

// This file has the public names of a peer's settings. Their code is in internal/host/config.

type (
	// Config has the settings of one peer. Every field is a flag and, under the flag's name, a key of the
	// YAML configuration file.
	Config = config.Config
	// APIConfig has the API server's settings, each under the name of upstream's flag.
	APIConfig = config.APIConfig
	// HistoryConfig says which metrics and logs a machine records.
	HistoryConfig = config.HistoryConfig
	// LogsConfig says how much of the logs a machine keeps, and where it forwards them.
	LogsConfig = config.LogsConfig
	// Engine names the container engine of a peer.
	Engine = config.Engine
	// Control is one rule of the CIS Kubernetes Benchmark, as it applies to a peer.
	Control = config.Control
)

// The engines. Containerd also stands for an external engine at the runtime endpoint.
const (
	Containerd = config.Containerd
	NoEngine   = config.NoEngine
)

// DefaultConfigFile is read unless another file is named, and may be missing.
const DefaultConfigFile = config.DefaultConfigFile

// DefaultConfig returns the settings of a peer that is given no flags.
func DefaultConfig() Config { return config.DefaultConfig() }

// FirstPeerOnly returns the flags that all peers share. They apply when the cluster is created.
func FirstPeerOnly() []string { return config.FirstPeerOnly() }

// FixedFlags returns the flags that cannot change once a peer exists.
func FixedFlags() []string { return config.FixedFlags() }

// ChooseName returns this machine's name in lower case: given, or the host name if that is empty.
func ChooseName(given string) (member.Name, error) { return config.ChooseName(given) }

// LoadFile sets the flags that the file names and the command line did not. Its error joins one for
// each key that is unknown or has a wrong value.
func LoadFile(path string, fs *pflag.FlagSet) error { return config.LoadFile(path, fs) }

// SaveFile writes the flags' values for [LoadFile]. It omits unused settings that the previous release does not know.
func SaveFile(path string, fs *pflag.FlagSet) error { return config.SaveFile(path, fs) }

// LoadConfig returns the saved settings of the peer in dataDir. It fails with fs.ErrNotExist if there is no peer.
func LoadConfig(dataDir string) (Config, error) { return config.LoadConfig(dataDir) }

// FindPeer is [LoadConfig] without the checks, so that a peer with a bad setting can still be stopped and removed.
func FindPeer(dataDir string) (Config, error) { return config.FindPeer(dataDir) }

// FindDataDir returns the data directory that the configuration file at path names, "" if it names none.
func FindDataDir(path string) string { return config.FindDataDir(path) }

// Advise returns warnings about what does not keep the peer from starting.
func Advise(ctx context.Context, c Config) []string { return config.Advise(ctx, c) }

// CheckHardening compares a peer's settings and files with the CIS rules that a setting can break.
func CheckHardening(c Config, configFile string) []Control {
	return config.CheckHardening(c, configFile)
}

// ContainerEngine returns the peer's container engine, for commands that use it beside the daemon.
func ContainerEngine(c Config) (*engine.Engine, error) { return config.ContainerEngine(c) }

// ProbeEngine fails if c names an external container engine that does not answer or cannot run pods.
func ProbeEngine(ctx context.Context, c Config) error { return config.ProbeEngine(ctx, c) }

// CountVolumes returns the number of volumes and volume snapshots on the peer's disk.
func CountVolumes(c Config) int { return config.CountVolumes(c) }
