package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/localdisk"
)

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
		log.DebugContext(ctx, "volumes of deleted claims not given up", "err", err)
	}
}
