package localdisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/mount-utils"
	"k8s.io/utils/exec"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/host/blkid"
)

// NodeGetCapabilities implements CSI.
func (*Driver) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	r := &csi.NodeGetCapabilitiesResponse{}
	for _, c := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		csi.NodeServiceCapability_RPC_EXPAND_VOLUME,
		csi.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		csi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
	} {
		r.Capabilities = append(r.Capabilities, &csi.NodeServiceCapability{Type: &csi.NodeServiceCapability_Rpc{
			Rpc: &csi.NodeServiceCapability_RPC{Type: c},
		}})
	}
	return r, nil
}

// NodeGetInfo implements CSI.
func (d *Driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{
		NodeId: d.cfg.NodeID, AccessibleTopology: d.describeTopology()[0],
	}, nil
}

// NodeStageVolume implements CSI: it mounts the volume's file system once for
// all pods of the node, and makes it when the volume is new.
func (d *Driver) NodeStageVolume(ctx context.Context, req *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	if req.VolumeId == "" || req.StagingTargetPath == "" || req.VolumeCapability == nil {
		return nil, status.Error(codes.InvalidArgument, "a volume id, a staging path and a capability are required")
	}
	if err := checkCapabilities([]*csi.VolumeCapability{req.VolumeCapability}); err != nil {
		return nil, err
	}
	unlock, err := d.lockVolume(req.VolumeId)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := d.checkVolume(req.VolumeId); err != nil {
		return nil, err
	}
	thin := d.volumes.isThin(req.VolumeId)
	if req.VolumeCapability.GetMount() != nil {
		if err = d.mountImage(ctx, req); err == nil && thin {
			err = d.limitVolume(ctx, req.VolumeId)
		}
		return &csi.NodeStageVolumeResponse{}, internalError(err)
	}
	if thin {
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is thin and could fill the disk as a raw block device: use volumeMode Filesystem", req.VolumeId)
	}
	dev, err := attachDevice(d.volumes.pathOf(req.VolumeId), false)
	if err != nil {
		return nil, internalError(err)
	}
	// The file may have grown while the device was there.
	return &csi.NodeStageVolumeResponse{}, internalError(errors.Join(growDevice(d.volumes.pathOf(req.VolumeId), dev), dev.Close()))
}

// mountImage mounts the file system of the volume at its staging path.
func (d *Driver) mountImage(ctx context.Context, req *csi.NodeStageVolumeRequest) error {
	id, dir, m := req.VolumeId, req.StagingTargetPath, req.VolumeCapability.GetMount()
	if mounted, err := d.isMounted(dir); err != nil || mounted {
		return err
	}
	if err := blkid.Check(ctx); err != nil {
		return err
	}
	if err := d.checkRoomToMount(id); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("create staging path: %w", err)
	}
	dev, err := attachDevice(d.volumes.pathOf(id), true)
	if err != nil {
		return err
	}
	defer func() { _ = dev.Close() }() // the mount holds the device
	kind := m.FsType
	options, discards := dropDiscard(m.MountFlags)
	if d.volumes.isThin(id) { // should its disk fail a write after all, it stops before it is damaged
		options = append(options, "discard", "errors=remount-ro")
	} else if discards {
		d.cfg.Log.WarnContext(ctx, "ignoring mount option discard, which would release the volume's reserved space", "volume", id)
	}
	if kind == "" {
		kind = "ext4"
	}
	if kind == "xfs" {
		options = append(options, "nouuid") // a copy of a volume has its id, too
	}
	if err := d.formatAndMount(req, dev, kind, options); err != nil {
		return fmt.Errorf("mount volume %s: %w", id, err)
	}
	if err := d.reserveAgain(id); err != nil { // mkfs punches holes where it writes zeros
		d.cfg.Log.WarnContext(ctx, "cannot reserve all of the volume's space", "volume", id, "err", err)
	}
	// Databases want an empty directory. A check of the disk makes this one anew
	// when it has something to put there.
	defer func() { _ = os.Remove(filepath.Join(dir, "lost+found")) }()
	resize := mount.NewResizeFs(d.mounter.Exec)
	if need, err := resize.NeedResize(dev.Name(), dir); err != nil || !need {
		return err //nolint:wrapcheck // names the device and the tool
	}
	if _, err = resize.Resize(dev.Name(), dir); err == nil || kind != "ext4" {
		return err //nolint:wrapcheck // as above
	}
	if err := d.growUnmounted(dev, dir); err != nil {
		return err
	}
	return d.mounter.Mount(dev.Name(), dir, kind, options) //nolint:wrapcheck // as above
}

// dropDiscard returns the mount options without the one that has the file system tell the disk of
// blocks that it no longer uses, and whether it was there. The disk would give their place to others,
// and writing to a volume that has free space could fail.
func dropDiscard(flags []string) (rest []string, had bool) {
	for _, entry := range flags { // may have several, with commas
		for option := range strings.SplitSeq(entry, ",") {
			if option == "discard" {
				had = true
			} else {
				rest = append(rest, option)
			}
		}
	}
	return rest, had
}

// formatAndMount mounts the device's file system, and makes it when the volume is
// new.
func (d *Driver) formatAndMount(req *csi.NodeStageVolumeRequest, dev blockDevice, kind string, options []string) error {
	id, dir := req.VolumeId, req.StagingTargetPath
	fresh := !d.volumes.hasMark(id, formattedFile)
	if !fresh {
		// An unreadable disk and an empty one look the same to the tools.
		if have, err := d.mounter.GetDiskFormat(dev.Name()); err != nil || have == "" {
			return errors.Join(errors.New("its file system is no longer recognized and will not be reformatted: repair it with fsck"), err)
		}
	}
	// Discarding blocks would give their place on the disk away.
	keepBlocks := []string{"-E", "nodiscard"}
	if kind == "xfs" {
		keepBlocks = []string{"-K"}
	}
	if err := d.mounter.FormatAndMountSensitiveWithFormatOptions(dev.Name(), dir, kind, options, nil, keepBlocks); err != nil {
		return err //nolint:wrapcheck // names the device
	}
	if !fresh {
		return nil
	}
	err := setRootMode(dir, req.VolumeContext[parameterRootMode])
	if err == nil {
		err = writeMark(filepath.Join(d.cfg.Dir, id), formattedFile, "")
	}
	if err != nil {
		// A pod that wrote to it now could lose that: without the mark an unreadable file system
		// is made anew.
		return errors.Join(err, d.mounter.Unmount(dir))
	}
	return nil
}

// setRootMode gives the root of a new file system its permissions; "" leaves those of mkfs.
func setRootMode(dir, text string) error {
	if text == "" {
		return nil
	}
	mode, err := parseRootMode(text)
	if err != nil {
		return err
	}
	if err := os.Chmod(dir, mode); errors.Is(err, unix.EROFS) {
		return nil // it is mounted with the option ro
	} else if err != nil {
		return fmt.Errorf("set the mode of its root: %w", err)
	}
	return atomicfile.SyncDir(dir)
}

// growUnmounted grows an ext4 file system that the kernel does not let us grow
// while it is mounted: in many containers the right to that is missing.
func (d *Driver) growUnmounted(dev blockDevice, dir string) error {
	if err := d.mounter.Unmount(dir); err != nil {
		return err //nolint:wrapcheck // names the path
	}
	const repaired = 1 // e2fsck's exit code when all is well again
	out, err := d.mounter.Exec.Command("e2fsck", "-f", "-p", dev.Name()).CombinedOutput()
	var code exec.ExitError
	if err != nil && (!errors.As(err, &code) || code.ExitStatus() > repaired) {
		return fmt.Errorf("check file system before growing it: %w: %s", err, out)
	}
	if out, err := d.mounter.Exec.Command("resize2fs", dev.Name()).CombinedOutput(); err != nil {
		return fmt.Errorf("grow file system: %w: %s", err, out)
	}
	return nil
}

// isMounted reports whether something is mounted at path, which may be missing.
func (d *Driver) isMounted(path string) (bool, error) {
	mounted, err := d.mounter.IsMountPoint(path)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("look for a mount: %w", err)
	}
	return mounted, nil
}

// NodeUnstageVolume implements CSI.
func (d *Driver) NodeUnstageVolume(_ context.Context, req *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if req.VolumeId == "" || req.StagingTargetPath == "" {
		return nil, status.Error(codes.InvalidArgument, "a volume id and a staging path are required")
	}
	unlock, err := d.lockVolume(req.VolumeId)
	if err != nil {
		return nil, err
	}
	defer unlock()
	d.thin.removeMount(req.VolumeId)
	if err := d.unmountIfMounted(req.StagingTargetPath); err != nil {
		return nil, internalError(err)
	}
	if _, _, err := d.volumes.statImage(req.VolumeId); errors.Is(err, errNoVolume) {
		return &csi.NodeUnstageVolumeResponse{}, nil
	}
	return &csi.NodeUnstageVolumeResponse{}, internalError(detachDevice(d.volumes.pathOf(req.VolumeId)))
}

// unmountIfMounted ends the mount at path, if there is one.
func (d *Driver) unmountIfMounted(path string) error {
	mounted, err := d.isMounted(path)
	if err != nil || !mounted {
		return err
	}
	return d.mounter.Unmount(path) //nolint:wrapcheck // names the path
}

// NodePublishVolume implements CSI: it shows the staged volume to one pod.
func (d *Driver) NodePublishVolume(_ context.Context, req *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if req.VolumeId == "" || req.TargetPath == "" || req.VolumeCapability == nil {
		return nil, status.Error(codes.InvalidArgument, "a volume id, a target path and a capability are required")
	}
	if req.StagingTargetPath == "" {
		return nil, status.Error(codes.FailedPrecondition, "the volume must be staged first")
	}
	unlock, err := d.lockVolume(req.VolumeId)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := d.checkVolume(req.VolumeId); err != nil {
		return nil, err
	}
	if mounted, err := d.isMounted(req.TargetPath); err != nil || mounted {
		return &csi.NodePublishVolumeResponse{}, internalError(err)
	}
	source, err := d.publishSource(req)
	if err != nil {
		return nil, internalError(err)
	}
	if req.VolumeCapability.GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER {
		if err := d.checkUnpublished(source, req); err != nil {
			return nil, err
		}
	}
	if err := makeTarget(req.TargetPath, req.VolumeCapability.GetBlock() != nil); err != nil {
		return nil, internalError(err)
	}
	options := append([]string{"bind"}, req.VolumeCapability.GetMount().GetMountFlags()...)
	if req.Readonly {
		options = append(options, "ro")
	}
	return &csi.NodePublishVolumeResponse{}, internalError(d.mounter.Mount(source, req.TargetPath, "", options))
}

// checkUnpublished refuses a volume of one writer that another pod has.
func (d *Driver) checkUnpublished(source string, req *csi.NodePublishVolumeRequest) error {
	const mounts = "/proc/self/mountinfo"
	at, err := mount.SearchMountPoints(source, mounts)
	if err != nil {
		return internalError(fmt.Errorf("look for other users: %w", err))
	}
	for _, path := range at {
		if path != req.StagingTargetPath && path != req.TargetPath {
			return status.Errorf(codes.FailedPrecondition, "volume %s allows only one pod and is already in use at %s", req.VolumeId, path)
		}
	}
	return nil
}

// publishSource returns what is bound to a pod's path: the staged file system,
// or the volume's block device.
func (d *Driver) publishSource(req *csi.NodePublishVolumeRequest) (string, error) {
	if req.VolumeCapability.GetBlock() == nil {
		return req.StagingTargetPath, nil
	}
	dev, err := findDevice(d.volumes.pathOf(req.VolumeId))
	if err != nil {
		return "", err
	}
	if dev.File == nil {
		return "", errors.New("the volume is not staged")
	}
	return dev.Name(), dev.Close() //nolint:wrapcheck // it stays attached
}

// makeTarget makes what the volume is bound onto.
func makeTarget(path string, block bool) error {
	dir := path
	if block {
		dir = filepath.Dir(path)
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("create target path: %w", err)
	}
	if !block {
		return nil
	}
	f, err := os.OpenFile(path, os.O_CREATE, 0o640)
	if err != nil {
		return fmt.Errorf("create target path: %w", err)
	}
	return f.Close() //nolint:wrapcheck // an empty file
}

// NodeUnpublishVolume implements CSI.
func (d *Driver) NodeUnpublishVolume(_ context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if req.VolumeId == "" || req.TargetPath == "" {
		return nil, status.Error(codes.InvalidArgument, "a volume id and a target path are required")
	}
	unlock, err := d.lockVolume(req.VolumeId)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := d.unmountIfMounted(req.TargetPath); err != nil {
		return nil, internalError(err)
	}
	// Never recursively: were the volume still mounted, its data would go.
	if err := os.Remove(req.TargetPath); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, internalError(err)
	}
	return &csi.NodeUnpublishVolumeResponse{}, nil
}

// NodeExpandVolume implements CSI: the file system takes the size that the
// volume has by now.
func (d *Driver) NodeExpandVolume(_ context.Context, req *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	if req.VolumeId == "" || req.VolumePath == "" {
		return nil, status.Error(codes.InvalidArgument, "a volume id and path are required")
	}
	unlock, err := d.lockVolume(req.VolumeId)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := d.checkVolume(req.VolumeId); err != nil {
		return nil, err
	}
	size, _, err := d.volumes.statImage(req.VolumeId)
	if err != nil {
		return nil, internalError(err)
	}
	dev, err := findDevice(d.volumes.pathOf(req.VolumeId))
	if err != nil {
		return nil, internalError(err)
	}
	if dev.File == nil {
		return nil, status.Errorf(codes.FailedPrecondition, "volume %s is not in use", req.VolumeId)
	}
	defer func() { _ = dev.Close() }() // it stays attached
	if err := growDevice(d.volumes.pathOf(req.VolumeId), dev); err != nil {
		return nil, internalError(err)
	}
	if req.VolumeCapability.GetBlock() == nil {
		var st unix.Stat_t
		if err := unix.Stat(req.VolumePath, &st); err == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR {
			if _, err := mount.NewResizeFs(d.mounter.Exec).Resize(dev.Name(), req.VolumePath); err != nil {
				return nil, internalError(err)
			}
		}
	}
	_, _ = d.renewAllowances() // the new blocks are not withheld yet; keepAllowances tells of failures
	return &csi.NodeExpandVolumeResponse{CapacityBytes: size}, nil
}

// NodeGetVolumeStats implements CSI.
func (d *Driver) NodeGetVolumeStats(_ context.Context, req *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	if req.VolumeId == "" || req.VolumePath == "" {
		return nil, status.Error(codes.InvalidArgument, "a volume id and path are required")
	}
	if err := d.checkVolume(req.VolumeId); err != nil {
		return nil, err
	}
	info, err := os.Stat(req.VolumePath)
	if err != nil {
		return nil, status.Errorf(codes.NotFound, "read volume path: %v", err)
	}
	if !info.IsDir() {
		size, _, err := d.volumes.statImage(req.VolumeId)
		return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{{Unit: csi.VolumeUsage_BYTES, Total: size}}}, internalError(err)
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(req.VolumePath, &fs); err != nil {
		return nil, internalError(err)
	}
	blocks := func(n uint64) int64 { return int64(n) * fs.Bsize } //nolint:gosec // no disk has 2^63 bytes
	return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{
		{Unit: csi.VolumeUsage_BYTES, Total: blocks(fs.Blocks), Available: blocks(fs.Bavail), Used: blocks(fs.Blocks - fs.Bfree)},
		{Unit: csi.VolumeUsage_INODES, Total: int64(fs.Files), Available: int64(fs.Ffree), Used: int64(fs.Files - fs.Ffree)}, //nolint:gosec // as above
	}}, nil
}
