package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/engine"
	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/kubelet/cri"
)

// NewEngine returns the peer's container engine; log may be nil.
func NewEngine(c Config, exe string, log *slog.Logger) (*engine.Engine, error) {
	return engine.New(engine.Config{
		DataDir: c.DataDir, StateDir: c.StateDir, Endpoint: c.RuntimeEndpoint, Executable: exe, CNIConfDir: c.CNIConfDir,
		DropInDir: c.DropInDir, LogLevel: "warn", Log: log,
	})
}

// ContainerEngine returns the container engine of the peer that c describes, for commands
// that speak to it beside the daemon.
func ContainerEngine(c Config) (*engine.Engine, error) {
	if c.APIOnly() {
		return nil, errNoEngine
	}
	return NewEngine(c, "", nil)
}

// errNoEngine is returned where an API-only peer is asked for its container engine.
var errNoEngine = errors.New("this peer has no container engine: it is only an API server")

// ListPodLabels returns the labels by which this peer's pods are known in a container engine.
func ListPodLabels(c Config) map[string]string { return map[string]string{cri.LabelNode: c.Name} }

// checkEngineChange refuses another engine while pods of the one before run: the new one would
// start them a second time.
func (c *Config) checkEngineChange(before Config) error {
	was, err := NewEngine(before, "", nil)
	if err != nil {
		return nil //nolint:nilerr // no pod was started with it
	}
	is, err := NewEngine(*c, "", nil)
	if err != nil || is.Endpoint() == was.Endpoint() {
		return err
	}
	if cgroups.HasProcesses(path.Join(c.CgroupParent, "kubepods")) {
		return hint.Add(fmt.Errorf("runtime-endpoint: pods still run in %s", cmp.Or(before.RuntimeEndpoint, "the embedded containerd")), "run `skein stop --all` first")
	}
	return nil
}

// ProbeEngine returns why the container engine of another program does not answer or could
// run no pod, if c names one. The embedded one comes with the peer.
func ProbeEngine(ctx context.Context, c Config) error {
	if c.RuntimeEndpoint == "" {
		return nil
	}
	e, err := ContainerEngine(c)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := e.Probe(ctx); err != nil {
		return hint.Add(fmt.Errorf("no container engine answers at --runtime-endpoint: %w", err), "start it, or omit the flag to use the embedded containerd")
	}
	return e.CheckSettings(ctx)
}
