package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/engine/programs"
)

// loopbackPlugin is the network plugin that containerd runs for every pod before the configured
// one, unless it is told to do without. Our plugin does its work under that name.
const loopbackPlugin = "loopback"

// externalSettings are those settings of another program's runtime that concern the peer.
type externalSettings struct {
	pluginDirs     []string // of network plugins; never empty
	confDir        string   // of network configurations; "": not told
	needsLoopback  bool
	systemdCgroups bool
}

// parseSettings reads the configuration that containerd tells in its verbose status. Another
// runtime, for which it returns false, gets the conventions.
func parseSettings(config string) (s externalSettings, isContainerd bool) {
	var c struct {
		Containerd struct {
			DefaultRuntimeName string
			Runtimes           map[string]struct{ Options struct{ SystemdCgroup bool } }
		}
		CNI struct {
			BinDir, ConfDir     string
			BinDirs             []string // since 2.1
			UseInternalLoopback bool
		}
	}
	_ = json.Unmarshal([]byte(config), &c) // what has another form stays empty
	isContainerd = c.Containerd.DefaultRuntimeName != ""
	if len(c.CNI.BinDirs) == 0 {
		c.CNI.BinDirs = []string{cmp.Or(c.CNI.BinDir, defaultPluginDir)}
	}
	return externalSettings{
		pluginDirs: c.CNI.BinDirs, confDir: c.CNI.ConfDir, needsLoopback: isContainerd && !c.CNI.UseInternalLoopback,
		systemdCgroups: c.Containerd.Runtimes[c.Containerd.DefaultRuntimeName].Options.SystemdCgroup,
	}, isContainerd
}

// askSettings asks the runtime for its settings.
func (e *Engine) askSettings(ctx context.Context) (s externalSettings, err error) {
	err = e.withRuntimeService(func(c runtimeapi.RuntimeServiceClient) error {
		reply, err := c.Status(ctx, &runtimeapi.StatusRequest{Verbose: true})
		if err != nil {
			return err
		}
		var isContainerd bool
		if s, isContainerd = parseSettings(reply.GetInfo()["config"]); isContainerd {
			return nil
		}
		config, err := c.RuntimeConfig(ctx, &runtimeapi.RuntimeConfigRequest{})
		if status.Code(err) == codes.Unimplemented {
			return nil
		}
		s.systemdCgroups = config.GetLinux() != nil && config.GetLinux().GetCgroupDriver() == runtimeapi.CgroupDriver_SYSTEMD
		return err
	})
	if err != nil {
		return s, fmt.Errorf("read the settings of %s: %w", socketPath(e.Endpoint()), err)
	}
	return s, nil
}

// CheckSettings returns why an external runtime could start no pod of this peer.
func (e *Engine) CheckSettings(ctx context.Context) error {
	s, err := e.askSettings(ctx)
	if err != nil {
		return err
	}
	return e.judgeSettings(s)
}

func (e *Engine) judgeSettings(s externalSettings) error {
	switch socket := socketPath(e.Endpoint()); {
	case s.systemdCgroups:
		return hint.Add(fmt.Errorf("the engine at %s uses the systemd cgroup driver, but skein needs cgroupfs", socket),
			`set SystemdCgroup = false for containerd, cgroup_manager = "cgroupfs" for CRI-O`)
	case s.confDir != "" && filepath.Clean(s.confDir) != e.cfg.CNIConfDir:
		return hint.Add(fmt.Errorf("the engine at %s reads its CNI configuration from %s, not from %s", socket, s.confDir, e.cfg.CNIConfDir),
			"use --cni-conf-dir "+s.confDir)
	}
	return nil
}

// prepareExternal gives an external runtime the network plugins that pods need. They are copies:
// through a link the installer of another network would overwrite the peer's own program.
func (e *Engine) prepareExternal(ctx context.Context) error {
	s, err := e.askSettings(ctx)
	if err != nil {
		return err
	}
	if err := e.judgeSettings(s); err != nil {
		return fmt.Errorf("%w: %s", err, hint.Of(err)[0]) // for the Node's condition, which has no hints
	}
	names := []string{programs.CNI}
	if s.needsLoopback && !slices.ContainsFunc(s.pluginDirs, hasLoopbackPlugin) {
		names = append(names, loopbackPlugin)
	}
	for _, name := range names {
		if err := programs.Install(programs.CNI, filepath.Join(s.pluginDirs[0], name)); err != nil {
			return fmt.Errorf("install network plugin: %w", err)
		}
	}
	return nil
}

func hasLoopbackPlugin(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, loopbackPlugin))
	return err == nil
}

// StopPods ends the pods with these labels in an external runtime, which takes their networks
// down. A runtime that does not run is no error: then the caller's killing of processes must do.
func (e *Engine) StopPods(ctx context.Context, labels map[string]string) error {
	return e.forEachPod(ctx, labels, func(c runtimeapi.RuntimeServiceClient, id string) error {
		_, err := c.StopPodSandbox(ctx, &runtimeapi.StopPodSandboxRequest{PodSandboxId: id})
		return err
	})
}

// Clean removes the pods with these labels from an external runtime, if that runs, and the
// network plugins that the peer has installed for it. Images stay.
func (e *Engine) Clean(ctx context.Context, labels map[string]string) error {
	if e.Embedded() || e.Probe(ctx) != nil {
		return nil //nolint:nilerr // a runtime that does not answer cannot be cleaned
	}
	if err := e.forEachPod(ctx, labels, func(c runtimeapi.RuntimeServiceClient, id string) error {
		_, err := c.RemovePodSandbox(ctx, &runtimeapi.RemovePodSandboxRequest{PodSandboxId: id})
		return err
	}); err != nil {
		return err
	}
	s, err := e.askSettings(ctx)
	if err != nil {
		return err
	}
	for _, name := range []string{programs.CNI, loopbackPlugin} {
		err = errors.Join(err, programs.Uninstall(programs.CNI, filepath.Join(s.pluginDirs[0], name)))
	}
	return err
}

func (e *Engine) forEachPod(ctx context.Context, labels map[string]string, act func(c runtimeapi.RuntimeServiceClient, id string) error) error {
	if e.Embedded() || e.Probe(ctx) != nil {
		return nil //nolint:nilerr // a runtime that does not answer lists no pods
	}
	return e.withRuntimeService(func(c runtimeapi.RuntimeServiceClient) error {
		all, err := c.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{Filter: &runtimeapi.PodSandboxFilter{LabelSelector: labels}})
		for _, pod := range all.GetItems() {
			err = errors.Join(err, act(c, pod.GetId()))
		}
		if err != nil {
			return fmt.Errorf("stop pods in %s: %w", socketPath(e.Endpoint()), err)
		}
		return nil
	})
}
