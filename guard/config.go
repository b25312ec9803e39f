package guard

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"skein.dev/skein/internal/lib/statefile"
)

// DefaultListen is the address on which a guard answers probes of its machine.
const DefaultListen = ":6444"

// ExitConfig is the status with which a daemon says that starting it again
// is useless until a human changes something (EX_CONFIG of sysexits.h).
const ExitConfig = 78

// Command has the program of a guarded process and its surroundings. The process inherits
// only namespaces and capabilities from the guard.
type Command struct {
	Path string   `json:"path"` // absolute
	Argv []string `json:"argv"` // argv[0] included
	Env  []string `json:"env"`
	// Log is the file that gets stdout and stderr; empty means the guard's own.
	Log string `json:"log,omitempty"`
	// Cgroup is the process' cgroup, "/skein/daemon", in every hierarchy that
	// can be written; empty means the guard's.
	Cgroup string `json:"cgroup,omitempty"`
}

// Config configures a guard. It is kept as JSON in a file of mode 0600.
type Config struct {
	// StateDir keeps the guard's socket, lock and its record of processes. It
	// must be lost or be the same after a reboot; both are understood.
	StateDir string `json:"stateDir"`
	// Engine is containerd; nil when the container runtime is another's.
	Engine *Command `json:"engine,omitempty"`
	// Daemon is the peer. It is started after Engine.
	Daemon Command `json:"daemon"`
	// Standby does the daemon's work on Sockets while the daemon is away, also
	// after this guard has ended; nil: there is none. It ends with status 0 when
	// there is nothing that it could do.
	Standby *Command `json:"standby,omitempty"`
	// Watchdog is this program with [WatchdogArg]; nil: no pod is fenced here. It runs from
	// [StartWatchdog] on until the last such pod has ended, also after this guard.
	Watchdog *Command `json:"watchdog,omitempty"`
	// Sockets are those that Daemon and Standby share.
	Sockets []Socket `json:"sockets,omitempty"`
	// Listen is the TCP address of the answer "this machine lives"; empty
	// means DefaultListen.
	Listen string `json:"listen,omitempty"`
	// Cert, Key and Pool are PEM files: the peer's certificate and key, and
	// the CAs of the peers that may ask. They may appear or change later.
	Cert string `json:"cert"`
	Key  string `json:"key"`
	Pool string `json:"pool"`
	// Incarnation is a file whose content the answer carries; may be missing.
	Incarnation string `json:"incarnation,omitempty"`
	// Cgroup is the guard's own, as Command.Cgroup.
	Cgroup string `json:"cgroup,omitempty"`
	// Grace is how long a process has between SIGTERM and SIGKILL; 0 means 30 s.
	Grace time.Duration `json:"grace,omitempty"`
	// Beat is how often the daemon is asked whether it lives; 0 means 10 s.
	Beat time.Duration `json:"beat,omitempty"`

	// Log may be nil.
	Log *slog.Logger `json:"-"`
}

// Save writes cfg for [Load], readable by its owner only.
func (cfg Config) Save(path string) error {
	if err := statefile.Write(path, cfg, statefile.Indented); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// Load reads what [Config.Save] wrote.
func Load(path string) (Config, error) {
	var cfg Config
	if err := statefile.Read(path, &cfg); err != nil {
		return Config{}, fmt.Errorf("read guard configuration: %w", err)
	}
	return cfg, nil
}

func (cfg *Config) checkAndComplete() error {
	if !filepath.IsAbs(cfg.StateDir) {
		return fmt.Errorf("guard state directory %q: want an absolute path", cfg.StateDir)
	}
	if cfg.Cert == "" || cfg.Key == "" || cfg.Pool == "" {
		return errors.New("guard configuration: certificate, key and CA bundle are required")
	}
	if err := cfg.Daemon.checkPath(); err != nil {
		return fmt.Errorf("daemon: %w", err)
	}
	if cfg.Engine != nil {
		if err := cfg.Engine.checkPath(); err != nil {
			return fmt.Errorf("container engine: %w", err)
		}
	}
	if cfg.Standby != nil {
		if err := cfg.Standby.checkPath(); err != nil {
			return fmt.Errorf("standby: %w", err)
		}
	}
	if cfg.Watchdog != nil {
		if err := cfg.Watchdog.checkPath(); err != nil {
			return fmt.Errorf("watchdog: %w", err)
		}
	}
	if cfg.Listen == "" {
		cfg.Listen = DefaultListen
	}
	if cfg.Grace == 0 {
		cfg.Grace = 30 * time.Second
	}
	if cfg.Beat == 0 {
		cfg.Beat = 10 * time.Second
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return nil
}

func (c Command) checkPath() error {
	if !filepath.IsAbs(c.Path) || len(c.Argv) == 0 {
		return fmt.Errorf("command %q %q: want an absolute path and a name", c.Path, c.Argv)
	}
	return nil
}

// hashCommand tells one command from another.
func (c Command) hashCommand() string {
	b, _ := json.Marshal(c) // strings always encode
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:8])
}
