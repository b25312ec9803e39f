package teardown

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"time"

	"skein.dev/skein/engine"
	"skein.dev/skein/internal/host/agentdirs"
	"skein.dev/skein/internal/host/cgroups"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/kubelet/volume"
	"skein.dev/skein/localdisk"
)

// Config says where the things of a peer are.
type Config struct {
	datadir.Machine
	CgroupParent string   // all its cgroups are below
	VolumesDir   string   // where its volumes are
	VolumeDirs   []string // where it may have some, also of a peer that it was before
	// Engine returns its container engine.
	Engine func() (*engine.Engine, error)
	// ExternalPods are the labels of its pods in an engine that goes on without it; nil: the engine is its own.
	ExternalPods map[string]string
}

// EndContainers kills all processes of the peer that c describes, containers
// and their shims included, and takes down what they had mounted. The guard
// and all that it started must have stopped.
func EndContainers(ctx context.Context, c Config) error {
	if c.APIOnly {
		return nil // it started none
	}
	if strings.Trim(c.CgroupParent, "/") == "" {
		return errors.New("the cgroup parent is the root cgroup: cannot tell the peer's containers from other processes")
	}
	// On a disk that fails the steps for volumes may, too. All is unmounted then all the same.
	errs := errors.Join(localdisk.ThawAll(c.VolumesDir), stopExternalPods(ctx, c))
	if err := cgroups.Kill(ctx, c.CgroupParent); err != nil {
		return errors.Join(errs, err)
	}
	errs = errors.Join(errs, volume.ReleaseDevices(filepath.Join(agentdirs.KubeletPath(c.DataDir), "pods")))
	e, _ := c.Engine() // one that cannot be made has bound nothing
	if err := agentdirs.Unbind(c.DataDir, e, volume.UnmountBelow); err != nil {
		return errors.Join(errs, err)
	}
	return errors.Join(errs, unmountOwn(c), localdisk.DetachAll(c.VolumesDir))
}

// stopPodsWithin bounds the orderly end of the pods in an external engine; then they are killed.
const stopPodsWithin = 30 * time.Second

// stopExternalPods has an external engine end the peer's pods. That engine goes on, and would
// keep their networks and addresses.
func stopExternalPods(ctx context.Context, c Config) error {
	if c.ExternalPods == nil {
		return nil
	}
	e, err := c.Engine()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stopPodsWithin)
	defer cancel()
	return e.StopPods(ctx, c.ExternalPods)
}
