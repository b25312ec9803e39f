// Package engine manages the container engine of a peer: the containerd inside
// the skein binary, or any other CRI runtime.
//
// Its invariant: the engine shares no file, socket, cgroup or mount with that
// of another peer on the same machine. It outlives the daemon: the guard starts
// it, and this package only connects to it.
package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/engine/containerd"
	"skein.dev/skein/engine/programs"
	"skein.dev/skein/internal/host/userns"
)

// maxStateDir is the maximum length of the state directory's path. The longest
// socket path below it, a shim's "<state>/s/<64 hex digits>", must fit into the
// 107 bytes that the kernel accepts.
const maxStateDir = 40

const (
	// defaultPluginDir is where runtimes look for network plugins, and installers put them.
	defaultPluginDir = "/opt/cni/bin"
	// systemPath is where containerd finds shims and runtimes that are not the peer's own.
	systemPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// Config places an engine. DataDir and StateDir belong to the peer; the engine
// makes directories of its own in them.
type Config struct {
	// DataDir is the absolute path of the directory for images, containers and
	// the unpacked programs.
	DataDir string
	// StateDir is the absolute path of the directory for sockets and other
	// files that a reboot may delete, best on a tmpfs such as /run. It has at
	// most 40 bytes (see maxStateDir). Pods with a user namespace start only if
	// all users may search the directories above it.
	StateDir string
	// Endpoint is the unix socket of another CRI runtime ("unix:///..." or a
	// path). Empty means the embedded containerd.
	Endpoint string
	// Executable is the skein binary that runs as containerd. Empty means that
	// of this process.
	Executable string
	// CNIConfDir is the directory of containerd's network configurations; the
	// first by name is used. Empty means <DataDir>/cni/net.d.
	CNIConfDir string
	// CNIBinDirs are searched for network plugins after the unpacked programs.
	// Nil means /opt/cni/bin.
	CNIBinDirs []string
	// DropInDir is the directory of files with further runtime handlers. Empty
	// means <DataDir>/containerd.d.
	DropInDir string
	// LogLevel is containerd's. Empty means "info".
	LogLevel string
	// Log may be nil.
	Log *slog.Logger
}

// Engine gives access to one peer's container engine. It is safe for concurrent
// use.
type Engine struct {
	cfg Config
	log *slog.Logger
}

// New checks cfg and sets its defaults. It changes nothing on the machine.
func New(cfg Config) (*Engine, error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	e := &Engine{cfg: cfg, log: cfg.Log}
	if !e.Embedded() {
		e.cfg.Endpoint = "unix://" + strings.TrimPrefix(cfg.Endpoint, "unix://")
		if !filepath.IsAbs(socketPath(e.cfg.Endpoint)) {
			return nil, fmt.Errorf("runtime endpoint %q: want unix:// and an absolute path", cfg.Endpoint)
		}
		e.cfg.CNIConfDir = cmp.Or(cfg.CNIConfDir, "/etc/cni/net.d") // where every such engine looks unless told otherwise
		return e, nil
	}
	if !filepath.IsAbs(cfg.DataDir) || !filepath.IsAbs(cfg.StateDir) {
		return nil, fmt.Errorf("engine directories %q and %q: want absolute paths", cfg.DataDir, cfg.StateDir)
	}
	if len(cfg.StateDir) > maxStateDir {
		return nil, fmt.Errorf("state directory %s: the path is %d bytes long, but socket path limits allow only %d", cfg.StateDir, len(cfg.StateDir), maxStateDir)
	}
	if cfg.CNIConfDir == "" {
		e.cfg.CNIConfDir = filepath.Join(cfg.DataDir, "cni", "net.d")
	}
	if cfg.CNIBinDirs == nil {
		e.cfg.CNIBinDirs = []string{defaultPluginDir}
	}
	e.cfg.DropInDir = cmp.Or(cfg.DropInDir, filepath.Join(cfg.DataDir, "containerd.d"))
	if cfg.LogLevel == "" {
		e.cfg.LogLevel = "info"
	}
	if cfg.Executable == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("find own executable: %w", err)
		}
		e.cfg.Executable = self
	}
	return e, nil
}

// Embedded reports whether the engine is the embedded containerd, which the
// guard starts. If not, Process is empty and Prepare does nothing.
func (e *Engine) Embedded() bool { return e.cfg.Endpoint == "" }

// Endpoint returns the CRI socket in the form unix:///path.
func (e *Engine) Endpoint() string {
	if !e.Embedded() {
		return e.cfg.Endpoint
	}
	return "unix://" + filepath.Join(e.cfg.StateDir, "c.sock")
}

// CNIConfDir returns the directory for the network configuration.
func (e *Engine) CNIConfDir() string { return e.cfg.CNIConfDir }

// CNIVersion returns the newest version of CNI's specification that the runtime is sure to know.
func (e *Engine) CNIVersion() string {
	if !e.Embedded() {
		return "1.0.0" // containerd 1.6 knows no later one
	}
	return "1.1.0"
}

// AgentDir returns a directory with nothing in it but containerd.sock, for agents that
// look for /run/containerd.
func (e *Engine) AgentDir() string { return filepath.Join(e.cfg.StateDir, "agents") }

// OwnsAgentSocket reports whether agents are to find this engine in /run/containerd. They are not
// if the machine has a containerd of its own.
func (e *Engine) OwnsAgentSocket() bool { return e.Embedded() && !containerd.IsAnotherInstalled() }

// ProgramsDir returns the directory into which [Engine.Prepare] unpacks guard,
// cni, shim, runc and pause.
func (e *Engine) ProgramsDir() string { return filepath.Join(e.cfg.DataDir, "programs") }

// Process is the command with which the guard starts containerd.
type Process struct {
	Path string   // the file to execute
	Argv []string // Argv[0] makes skein containerd
	Env  []string // the whole environment, nothing is inherited
}

// Process returns containerd's command. Call [Engine.Prepare] before it is
// started. For an external runtime it returns the zero Process.
func (e *Engine) Process() Process {
	if !e.Embedded() {
		return Process{}
	}
	p := Process{
		Path: e.cfg.Executable,
		Argv: []string{containerd.Program, "--config", e.configPath(), "--log-level", e.cfg.LogLevel},
		Env: []string{
			"PATH=" + e.searchPath(), containerd.CNIResults + "=" + filepath.Join(e.cfg.DataDir, "cni"),
			containerd.SocketLink + "=" + socketPath(e.Endpoint()) + ":" + filepath.Join(e.AgentDir(), "containerd.sock"),
		},
	}
	// The proxy is for image pulls: containerd is the one that makes them.
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(strings.ToUpper(kv), "="); name == "HTTP_PROXY" || name == "HTTPS_PROXY" || name == "NO_PROXY" {
			p.Env = append(p.Env, kv)
		}
	}
	return p
}

func (e *Engine) searchPath() string { return e.ProgramsDir() + ":" + systemPath }

func (e *Engine) configPath() string { return filepath.Join(e.cfg.StateDir, "containerd.toml") }

// Prepare unpacks the programs and writes containerd's configuration and
// directories. It may be called while containerd runs.
func (e *Engine) Prepare(ctx context.Context) error {
	if !e.Embedded() {
		return nil
	}
	if err := programs.Unpack(e.ProgramsDir()); err != nil {
		return err
	}
	s := e.makeSettings()
	for _, dir := range []string{s.Root, s.State, s.ShimSockets, s.RegistryHosts, s.CNIConfDir, e.AgentDir()} {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return fmt.Errorf("make engine directory: %w", err)
		}
	}
	for _, dir := range e.cfg.CNIBinDirs { // for the installers of other networks
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("make directory of network plugins: %w", err)
		}
	}
	// The root file systems of containers are below it. The root user of a user
	// namespace has no rights of its own on the machine, but must get there.
	if err := errors.Join(os.Chmod(e.cfg.StateDir, 0o711), os.Chmod(s.State, 0o711)); err != nil {
		return fmt.Errorf("open engine directory: %w", err)
	}
	if err := e.writeConfig(); err != nil {
		return err
	}
	if s.RestrictOOMScore {
		e.log.WarnContext(ctx, "no permission to lower oom scores, so pods cannot have a lower score than this process")
	}
	return nil
}

func (e *Engine) writeConfig() error {
	if err := atomicfile.Write(e.configPath(), []byte(renderConfig(e.makeSettings())), 0o600); err != nil {
		return fmt.Errorf("write containerd configuration: %w", err)
	}
	return nil
}

// makeSettings returns the peer's part of containerd's configuration.
func (e *Engine) makeSettings() containerdSettings {
	dir := e.cfg.StateDir
	return containerdSettings{
		Root:             filepath.Join(e.cfg.DataDir, "containerd"),
		State:            filepath.Join(dir, "containerd"),
		Socket:           socketPath(e.Endpoint()),
		ShimSockets:      filepath.Join(dir, "s"),
		Temp:             filepath.Join(dir, "tmp"), // short as well: runc's console sockets are made in it
		RuncRoot:         filepath.Join(dir, "runc"),
		Runc:             filepath.Join(e.ProgramsDir(), programs.Runc),
		Handlers:         e.handlersPath(),
		PauseImage:       PauseImage,
		RegistryHosts:    filepath.Join(e.cfg.DataDir, "registry"),
		CNIBinDirs:       append([]string{e.ProgramsDir()}, e.cfg.CNIBinDirs...),
		CNIConfDir:       e.cfg.CNIConfDir,
		RestrictOOMScore: !mayLowerOOMScores(),
		DisableAppArmor:  userns.Inside(),
		PodSysctls:       MaySetPodSysctls(),
	}
}

func socketPath(endpoint string) string { return strings.TrimPrefix(endpoint, "unix://") }

// ErrExternal is returned by calls that need containerd if the configured
// endpoint belongs to another runtime.
var ErrExternal = errors.New("the external runtime is not containerd")
