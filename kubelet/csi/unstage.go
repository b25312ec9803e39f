package csi

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/errgroup"
)

// unstageRetry is the pause before a driver that has failed to unstage a volume is asked again.
const unstageRetry = 10 * time.Second

// unstagingDir returns the directory with the records of volumes that are staged for no pod.
func (p *Plugins) unstagingDir() string { return filepath.Join(p.cfg.RootDir, "csi-unstaging") }

// deferUnstage takes a volume over from its last pod, which need not wait for a driver that
// fails to unstage it.
func (p *Plugins) deferUnstage(ctx context.Context, r *volumeRecord, cause error) error {
	if err := r.writeTo(filepath.Join(p.unstagingDir(), hexHash(r.volumeKey()))); err != nil {
		return errors.Join(cause, err)
	}
	p.cfg.Log.WarnContext(ctx, "cannot unstage volume, trying again", "volume", r.Name, "err", cause)
	p.unstaging.wakeAfter(unstageRetry)
	return nil
}

// unstageDeferred unstages what deferUnstage has taken over. It returns when to call it
// again, 0 if nothing is left.
func (p *Plugins) unstageDeferred(ctx context.Context) time.Duration {
	records, err := p.readRecordsIn(p.unstagingDir())
	var all errgroup.Group // a driver that hangs holds up no other
	for dir, r := range records {
		all.Go(func() error { return p.unstageUnused(ctx, dir, r) })
	}
	err = errors.Join(err, all.Wait())
	if err != nil {
		p.cfg.Log.DebugContext(ctx, "cannot unstage volumes", "err", err)
		return unstageRetry
	}
	return 0
}

// unstageUnused unstages a volume and removes its record in dir. If a pod has the volume
// again, that is left to the pod's end.
func (p *Plugins) unstageUnused(ctx context.Context, dir string, r *volumeRecord) error {
	key := r.volumeKey()
	p.volumes.LockKey(key)
	defer func() { _ = p.volumes.UnlockKey(key) }() // locked above
	d, err := p.findDriver(r.Driver)
	if err != nil {
		return err
	}
	used, err := p.isUsed(key, "")
	if !used {
		err = p.unstageVolume(ctx, d, r)
	}
	if err != nil {
		return err
	}
	return p.removeRecord(dir, r)
}

// unstageVolume removes the mount that the node's pods shared.
func (p *Plugins) unstageVolume(ctx context.Context, d *driver, r *volumeRecord) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	path := p.stagingPath(r)
	_, err := d.node.NodeUnstageVolume(ctx, &csi.NodeUnstageVolumeRequest{VolumeId: r.Handle, StagingTargetPath: path})
	if err != nil {
		return driverError("NodeUnstageVolume", err)
	}
	if err := removeMountPoint(path); err != nil || r.Block {
		return err
	}
	return removeMountPoint(filepath.Dir(path))
}

// removeRecord removes the directory of a record, in which nothing may be mounted.
func (p *Plugins) removeRecord(dir string, r *volumeRecord) error {
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("remove record of volume: %w", err)
	}
	if r.Attached {
		p.cfg.InUseChanged()
	}
	return nil
}
