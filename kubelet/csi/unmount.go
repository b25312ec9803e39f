package csi

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"
)

// Unmount makes the drivers unmount all volumes of a pod whose containers have
// exited. It may be repeated: after an error the records of the remaining
// volumes are still there.
func (p *Plugins) Unmount(ctx context.Context, uid types.UID) error {
	records, err := p.readRecords(uid)
	if err != nil {
		return err
	}
	for dir, r := range records {
		if e := p.unmountVolume(ctx, dir, r, string(uid)); e != nil {
			err = errors.Join(err, fmt.Errorf("unmount volume %s: %w", r.Name, e))
		}
	}
	return err
}

// unmountVolume unmounts one volume of a pod, and unstages it if no other pod uses
// it.
func (p *Plugins) unmountVolume(ctx context.Context, dir string, r *volumeRecord, uid string) error {
	key := r.volumeKey()
	p.volumes.LockKey(key)
	defer func() { _ = p.volumes.UnlockKey(key) }() // locked above
	d, err := p.findDriver(r.Driver)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	target := p.targetPath(dir, r, uid)
	p.unmountedTargets.Delete(target)
	_, err = d.node.NodeUnpublishVolume(ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: r.Handle, TargetPath: target})
	if err != nil {
		return driverError("NodeUnpublishVolume", err)
	}
	// A driver may leave the empty mount point. Never recursively: what is still
	// mounted there would lose its files.
	if err := removeMountPoint(target); err != nil {
		return err
	}
	if r.Block {
		_ = os.Remove(filepath.Dir(target)) // the last pod's leaves it empty
	}
	if r.Staged {
		used, err := p.isUsed(r.volumeKey(), dir)
		if !used {
			// The pod of an attached volume stays: who drains a node takes the end of its pods
			// for the time at which their disks may go elsewhere.
			if err = p.unstageVolume(ctx, d, r); err != nil && !r.Attached {
				err = p.deferUnstage(ctx, r, err)
			}
		}
		if err != nil {
			return err
		}
	}
	return p.removeRecord(dir, r)
}

// removeMountPoint removes an empty mount point.
func removeMountPoint(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove mount point: %w", err)
	}
	return nil
}

// isPublished reports whether the driver's mount is still at path.
func isPublished(path string, block bool) bool {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, unix.AT_NO_AUTOMOUNT, unix.STATX_TYPE, &st) != nil {
		return false
	}
	if block {
		return st.Mode&unix.S_IFMT == unix.S_IFBLK
	}
	return st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}
