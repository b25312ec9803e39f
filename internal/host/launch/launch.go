package launch

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"skein.dev/skein/api/member"
	"skein.dev/skein/engine"
	"skein.dev/skein/engine/programs"
	"skein.dev/skein/guard"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/noproxy"
)

// Config says which peer is launched.
type Config struct {
	datadir.Machine
	Program      string // the file of skein itself
	Worker       bool
	GuardPort    int
	CgroupParent string
	// NoProxy is what containerd must not ask an HTTP proxy for.
	NoProxy noproxy.Cluster
	// NewEngine returns the peer's container engine.
	NewEngine func() (*engine.Engine, error)
	// ListSockets returns those of the cluster DNS, which the guard keeps open.
	ListSockets func(datadir.Settings) []guard.Socket
}

// Launch has the guard's program and configuration, by which a peer is started.
type Launch struct {
	Guard  string       // the guard's program
	Config guard.Config // what it is told
}

// Prepare makes ready what the guard of the peer starts:
// programs, directories, containerd's configuration. It may
// run while an older peer does.
func Prepare(ctx context.Context, c Config) (*Launch, error) {
	if err := datadir.CheckMember(c.DataDir, member.Name(c.Name)); err != nil {
		return nil, err
	}
	for _, dir := range []string{c.DataDir, c.StateDir} {
		if err := datadir.MakePrivate(dir); err != nil {
			return nil, err
		}
	}
	_ = os.Remove(filepath.Join(c.StateDir, parts.FailuresFile)) // of an earlier daemon; there may be none
	e, err := c.NewEngine()
	if err != nil {
		return nil, err
	}
	if err := programs.Unpack(e.ProgramsDir()); err != nil {
		return nil, err
	}
	keys, own := c.Keys(), identity.UsePeer
	if c.Worker {
		own = identity.UseWorkerServer
	}
	l := &Launch{
		Guard: filepath.Join(e.ProgramsDir(), programs.Guard),
		Config: guard.Config{
			StateDir: c.StateDir,
			Daemon: guard.Command{
				Path: c.Program, Argv: []string{"skein", "daemon", "--data-dir", c.DataDir},
				Env: disableProfiling(filterEnv(os.Environ())), Log: filepath.Join(c.DataDir, datadir.LogFile), Cgroup: c.CgroupParent + "/daemon",
			},
			Listen: net.JoinHostPort("", strconv.Itoa(c.GuardPort)),
			Cert:   keys.Path(own), Key: keys.Path(own), Pool: keys.CAPath(identity.Peers),
			Incarnation: filepath.Join(c.StateDir, datadir.IncarnationFile),
			Cgroup:      c.CgroupParent + "/guard",
		},
	}
	if c.APIOnly {
		// No pods to keep apart from: it stays in the cgroup it was started in.
		l.Config.Cgroup, l.Config.Daemon.Cgroup = "", ""
		return l, nil
	}
	if err := l.standBy(c); err != nil {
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
			Path: p.Path, Argv: p.Argv, Env: c.NoProxy.ExtendEnv(p.Env),
			Log: filepath.Join(c.DataDir, "containerd.log"), Cgroup: c.CgroupParent + "/engine",
		}
	}
	return l, nil
}

// standBy has the guard keep the cluster DNS answering while the daemon is away.
func (l *Launch) standBy(c Config) error {
	r, err := datadir.LoadRecord(c.DataDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // no peer yet: its addresses are not known
	}
	if err != nil {
		return err
	}
	l.Config.Sockets = c.ListSockets(r.Settings)
	l.Config.Standby = &guard.Command{
		Path: c.Program, Argv: []string{"skein", "standby", "--data-dir", c.DataDir},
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
