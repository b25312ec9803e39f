package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/engine"
	"skein.dev/skein/engine/programs"
	"skein.dev/skein/guard"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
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
	keys, err := readKeys(datadir.ConfigPath(dataDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return c, err
	}
	flags := pflag.NewFlagSet("config", pflag.ContinueOnError)
	c.AddFlags(flags)
	for _, key := range keys {
		_ = setFlag(flags, key) // `skein start` says what is wrong with it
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
	keys, _ := readKeys(path) // `skein start` says what is wrong with it
	for _, key := range keys {
		if key.Key == "data-dir" && len(key.Values) == 1 {
			return key.Values[0]
		}
	}
	return ""
}

// fixedSettings returns the settings that a peer keeps for life, each with the
// reason: the mesh or its containers, which go on while it is stopped, rely on it.
func fixedSettings() map[string]string {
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
func FixedFlags() []string { return slices.Sorted(maps.Keys(fixedSettings())) }

// Resume completes c, whose flags are fs, with the settings that the peer in
// c.DataDir was made with: those stay that fs was not told otherwise. It fails
// with fs.ErrNotExist if there is no peer.
func (c *Config) Resume(flags *pflag.FlagSet) error {
	kept, err := FindPeer(c.DataDir)
	if err == nil {
		err = join.FinishClassChange(kept.machine())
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
	if retypeScalar(c.Name) == kept.Name {
		c.Name = kept.Name // earlier versions made the peer 1 of the file's `name: 01`
	}
	reasons := fixedSettings()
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

// Launch has the guard's program and configuration, by which a peer is started.
type Launch struct {
	Guard  string       // the guard's program
	Config guard.Config // what it is told
}

// Prepare makes ready what the guard of the peer starts, with exe as the
// skein program: programs, directories, containerd's configuration. It may
// run while an older peer does.
func Prepare(ctx context.Context, c Config, exe string) (*Launch, error) {
	if err := datadir.CheckMember(c.DataDir, member.Name(c.Name)); err != nil {
		return nil, err
	}
	for _, dir := range []string{c.DataDir, c.StateDir} {
		if err := datadir.MakePrivate(dir); err != nil {
			return nil, err
		}
	}
	_ = os.Remove(filepath.Join(c.StateDir, parts.FailuresFile)) // of an earlier daemon; there may be none
	e, err := newEngine(c, exe, nil)
	if err != nil {
		return nil, err
	}
	if err := programs.Unpack(e.ProgramsDir()); err != nil {
		return nil, err
	}
	keys, own := c.keyringDir(), identity.UsePeer
	if c.worker {
		own = identity.UseWorkerServer
	}
	l := &Launch{
		Guard: filepath.Join(e.ProgramsDir(), programs.Guard),
		Config: guard.Config{
			StateDir: c.StateDir,
			Daemon: guard.Command{
				Path: exe, Argv: []string{"skein", "daemon", "--data-dir", c.DataDir},
				Env: disableProfiling(filterEnv(os.Environ())), Log: filepath.Join(c.DataDir, datadir.LogFile), Cgroup: c.CgroupParent + "/daemon",
			},
			Listen: net.JoinHostPort("", strconv.Itoa(c.GuardPort)),
			Cert:   keys.Path(own), Key: keys.Path(own), Pool: keys.CAPath(identity.Peers),
			Incarnation: filepath.Join(c.StateDir, datadir.IncarnationFile),
			Cgroup:      c.CgroupParent + "/guard",
		},
	}
	if c.APIOnly() {
		// No pods to keep apart from: it stays in the cgroup it was started in.
		l.Config.Cgroup, l.Config.Daemon.Cgroup = "", ""
		return l, nil
	}
	if err := l.standBy(c, exe); err != nil {
		return nil, err
	}
	l.Config.Watchdog = &guard.Command{
		Path: l.Guard, Argv: []string{programs.Guard, guard.WatchdogArg, filepath.Join(c.StateDir, datadir.GuardFile)},
		Env: []string{}, Cgroup: c.CgroupParent + "/watchdog",
	}
	if e.Embedded() {
		if err := e.Prepare(ctx); err != nil {
			return nil, err
		}
		p := e.Process()
		l.Config.Engine = &guard.Command{
			Path: p.Path, Argv: p.Argv, Env: describeOwnNetwork(c.sharedSettings()).ExtendEnv(p.Env),
			Log: filepath.Join(c.DataDir, "containerd.log"), Cgroup: c.CgroupParent + "/engine",
		}
	}
	return l, nil
}

// describeOwnNetwork returns what neither the daemon nor containerd may ask an HTTP proxy for.
func describeOwnNetwork(s datadir.Settings) noproxy.Cluster {
	return noproxy.Cluster{Domain: s.ClusterDomain, Ranges: slices.Concat(s.ClusterCIDRs, s.ServiceCIDRs)}
}

// standBy has the guard keep the cluster DNS answering while the daemon is away.
func (l *Launch) standBy(c Config, exe string) error {
	r, err := datadir.LoadRecord(c.DataDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // no peer yet: its addresses are not known
	}
	if err != nil {
		return err
	}
	l.Config.Sockets = dnsSockets(settings{r.Settings})
	l.Config.Standby = &guard.Command{
		Path: exe, Argv: []string{"skein", "standby", "--data-dir", c.DataDir},
		Env: l.Config.Daemon.Env, Log: filepath.Join(c.DataDir, datadir.StandbyLog), Cgroup: c.CgroupParent + "/standby",
	}
	return nil
}

// filterEnv returns the variables of env that the daemon gets: PATH and the like, proxies,
// locale, and those of the Go runtime. The others may be secrets of the user's shell.
func filterEnv(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		switch upper := strings.ToUpper(name); {
		case slices.Contains([]string{"PATH", "HOME", "LANG", "TZ", "TMPDIR", "SSL_CERT_FILE", "SSL_CERT_DIR"}, name):
			return false
		case strings.HasSuffix(upper, "_PROXY"), strings.HasPrefix(name, "LC_"), strings.HasPrefix(name, "GO"):
			return false
		}
		return true
	})
}

// disableProfiling returns env with heap profiling off, unless it says something of
// that: the runtime keeps a table of 1.5 MiB for it from the first allocations
// on. The API server turns it on when somebody asks for a heap profile.
func disableProfiling(env []string) []string {
	const debug, off = "GODEBUG=", "memprofilerate=0"
	out := slices.Clone(env)
	for i, e := range out {
		if rest, ok := strings.CutPrefix(e, debug); ok {
			if rest != "" && !strings.Contains(rest, "memprofilerate=") {
				out[i] = debug + rest + "," + off
			} else if rest == "" {
				out[i] = debug + off
			}
			return out
		}
	}
	return append(out, debug+off)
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
