package daemon

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/guard"
	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/kubelet/cri"
)

// followDropIns keeps the runtime handlers of the embedded containerd as its drop-ins say. What
// is wrong in those is a trouble of the Node.
func (n *node) followDropIns(ctx context.Context) error {
	restart := func(ctx context.Context) error {
		_, err := guard.Ask(ctx, n.StateDir, guard.RestartEngine)
		return err
	}
	return n.engine.FollowDropIns(ctx, restart, n.troubles.reporterFor("drop-ins"))
}

// ownPodLabels returns the labels by which this peer's pods are known in a container engine.
func (c *Config) ownPodLabels() map[string]string { return map[string]string{cri.LabelNode: c.Name} }

// stopPodsWithin bounds the orderly end of the pods in an external engine; then they are killed.
const stopPodsWithin = 30 * time.Second

// stopExternalPods has an external engine end the peer's pods. That engine goes on, and would
// keep their networks and addresses.
func stopExternalPods(ctx context.Context, c Config) error {
	if c.RuntimeEndpoint == "" {
		return nil
	}
	e, err := ContainerEngine(c)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stopPodsWithin)
	defer cancel()
	return e.StopPods(ctx, c.ownPodLabels())
}

// checkEngineChange refuses another engine while pods of the one before run: the new one would
// start them a second time.
func (c *Config) checkEngineChange(before Config) error {
	was, err := newEngine(before, "", nil)
	if err != nil {
		return nil //nolint:nilerr // no pod was started with it
	}
	is, err := newEngine(*c, "", nil)
	if err != nil || is.Endpoint() == was.Endpoint() {
		return err
	}
	if cgroups.HasProcesses(path.Join(c.CgroupParent, "kubepods")) {
		return hint.Add(fmt.Errorf("runtime-endpoint: pods still run in %s", cmp.Or(before.RuntimeEndpoint, "the embedded containerd")), "say `skein stop --all` first")
	}
	return nil
}
