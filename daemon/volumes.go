package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	snapshots "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	"k8s.io/apimachinery/pkg/runtime"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/localdisk"
)

// newVolumes makes the storage driver of the machine's own disk.
func newVolumes(ctx context.Context, a *clusterAccess, kubeletDir string) (*localdisk.Driver, *localdisk.Provisioner, error) {
	const user = "system:skein-volumes"
	kits := a.newKits()
	kit, err := kits.makeKit(ctx, a.eventSource("volumes"), user)
	if err != nil {
		return nil, nil, err
	}
	cfg := kits.config(user)
	cfg.ContentType, cfg.AcceptContentTypes = runtime.ContentTypeJSON, "" // as custom resources are served
	all, err := snapshots.NewForConfig(cfg)
	if err != nil {
		return nil, nil, fmt.Errorf("make client for snapshots: %w", err)
	}
	driver, err := localdisk.New(localdisk.Config{
		NodeID: string(a.record.Name), Dir: config.FindVolumesDir(a.Config), VolumeGroup: a.VolumeGroup, KubeletDir: kubeletDir,
		KeepFree: func(capacity int64) int64 { return config.ReserveDiskBesideVolumes(a.Config, capacity) }, Version: a.version, Log: kit.Log,
	})
	if err != nil {
		return nil, nil, err
	}
	provisioner, err := localdisk.NewProvisioner(kit, all, driver)
	return driver, provisioner, err
}

// runVolumes serves the machine's own volumes. Their directory is made only where it is the
// peer's own.
func (n *node) runVolumes(ctx context.Context) error {
	if n.VolumesDir == "" {
		if err := atomicfile.MkdirAll(config.FindVolumesDir(n.Config), 0o700); err != nil {
			return fmt.Errorf("make directory of volumes: %w", err)
		}
	}
	return n.volumes.Run(ctx)
}

// relieveDisk has volumes in their grace period give up their room. The node's status waits for
// it, and without a quorum nothing can be deleted.
func relieveDisk(ctx context.Context, p *localdisk.Provisioner, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := p.RelieveDisk(ctx); err != nil {
		log.DebugContext(ctx, "cannot release the volumes of deleted claims", "err", err)
	}
}
