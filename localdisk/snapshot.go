package localdisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"skein.dev/skein/api/atomicfile"
)

// A snapshot's id is "NODE/NAME": whoever reads it knows where the volumes are made
// that begin with its content.

// snapshotNode returns the node that has a snapshot.
func snapshotNode(id string) string {
	node, _, _ := strings.Cut(id, "/")
	return node
}

// findSnapshot returns the name that the snapshot has on this node, "" if it is not
// here.
func (d *Driver) findSnapshot(id string) string {
	name, here := strings.CutPrefix(id, d.cfg.NodeID+"/")
	if _, _, err := d.snapshots.statImage(name); !here || err != nil {
		return ""
	}
	return name
}

// CreateSnapshot implements CSI: it copies the volume's image, while the volume's file
// system is frozen.
func (d *Driver) CreateSnapshot(ctx context.Context, req *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	if req.Name == "" || req.SourceVolumeId == "" {
		return nil, status.Error(codes.InvalidArgument, "a name and a source volume are required")
	}
	for name := range req.Parameters {
		return nil, status.Errorf(codes.InvalidArgument, "unknown parameter %q", name)
	}
	if err := d.prepareDir(); err != nil {
		return nil, err
	}
	if err := d.checkCopying(d.volumes.pathOf(req.SourceVolumeId)); err != nil {
		return nil, err
	}
	name := imageID(req.Name)
	unlock, err := d.lockVolume(snapshotsDir + "/" + name)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if _, _, err := d.snapshots.statImage(name); errors.Is(err, errNoVolume) {
		if err := d.copySnapshot(ctx, name, req.SourceVolumeId); err != nil {
			return nil, err
		}
	}
	s, err := d.describeSnapshot(name)
	if err != nil {
		return nil, internalError(err)
	}
	if s.SourceVolumeId != req.SourceVolumeId {
		return nil, status.Errorf(codes.AlreadyExists, "snapshot %s already exists for volume %s", s.SnapshotId, s.SourceVolumeId)
	}
	return &csi.CreateSnapshotResponse{Snapshot: s}, nil
}

// copySnapshot makes a snapshot of the volume.
func (d *Driver) copySnapshot(ctx context.Context, name, volume string) error {
	unlock, err := d.lockVolume(volume)
	if err != nil {
		return err
	}
	defer unlock()
	if err := d.checkVolume(volume); err != nil {
		return err
	}
	return internalError(d.copyFrozen(ctx, volume, func() error {
		if err := atomicfile.MkdirAll(string(d.snapshots), 0o700); err != nil {
			return fmt.Errorf("create snapshot directory: %w", err)
		}
		create := func(path string) (*os.File, error) { return d.createCopy(path, volume) }
		return d.snapshots.createImage(name, create, func(dir string, f *os.File) error {
			if d.volumes.isThin(volume) {
				if err := writeMark(dir, thinFile, ""); err != nil {
					return err
				}
			}
			return errors.Join(d.volumes.copyInto(ctx, volume, dir, f), writeMark(dir, sourceFile, volume))
		})
	}))
}

// createCopy makes the file for a copy of the volume at a path, with the place that it takes: to
// copy takes long, and meanwhile nobody else may count on it.
func (d *Driver) createCopy(path, volume string) (*os.File, error) {
	size, err := d.volumes.measureCopy(volume)
	if err != nil {
		return nil, err
	}
	f, err := createFile(path)
	if err != nil {
		return nil, err
	}
	if err := d.takeSpace(size, "", func() error { return d.volumes.reserveCopy(volume, f) }); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// copyFrozen calls f, which copies the volume, while nothing writes to it.
func (d *Driver) copyFrozen(ctx context.Context, volume string, f func() error) error {
	thaw, err := d.freezeVolume(volume)
	if err != nil {
		return err
	}
	defer func() {
		if err := thaw(); err != nil {
			d.cfg.Log.ErrorContext(ctx, "a volume's file system is still frozen, its pods cannot write", "volume", volume, "err", err)
		}
	}()
	return f()
}

// describeSnapshot returns a snapshot of this node.
func (d *Driver) describeSnapshot(name string) (*csi.Snapshot, error) {
	size, _, err := d.snapshots.statImage(name)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(string(d.snapshots), name, sourceFile)
	source, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read source of snapshot: %w", err)
	}
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read time of snapshot: %w", err)
	}
	return &csi.Snapshot{
		SnapshotId: d.cfg.NodeID + "/" + name, SourceVolumeId: string(source), SizeBytes: size,
		CreationTime: timestamppb.New(info.ModTime()), ReadyToUse: true,
	}, nil
}

// DeleteSnapshot implements CSI. Volumes that were made from the snapshot stay.
func (d *Driver) DeleteSnapshot(_ context.Context, req *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	if req.SnapshotId == "" {
		return nil, status.Error(codes.InvalidArgument, "a snapshot id is required")
	}
	if err := d.prepareDir(); err != nil {
		return nil, err
	}
	name := d.findSnapshot(req.SnapshotId)
	if name == "" {
		return &csi.DeleteSnapshotResponse{}, nil
	}
	unlock, err := d.lockVolume(snapshotsDir + "/" + name)
	if err != nil {
		return nil, err
	}
	defer unlock()
	return &csi.DeleteSnapshotResponse{}, internalError(d.snapshots.removeImage(name))
}

// ListSnapshots implements CSI. The token is the id of the next snapshot.
func (d *Driver) ListSnapshots(_ context.Context, req *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error) {
	names, err := d.snapshots.listImages()
	if err != nil {
		return nil, internalError(err)
	}
	slices.Sort(names)
	out := &csi.ListSnapshotsResponse{}
	for _, name := range names {
		s, err := d.describeSnapshot(name)
		switch {
		case errors.Is(err, errNoVolume) || errors.Is(err, os.ErrNotExist): // removed meanwhile
			continue
		case err != nil:
			return nil, internalError(err)
		case req.SnapshotId != "" && s.SnapshotId != req.SnapshotId, req.SourceVolumeId != "" && s.SourceVolumeId != req.SourceVolumeId,
			s.SnapshotId < req.StartingToken:
			continue
		case req.MaxEntries > 0 && len(out.Entries) == int(req.MaxEntries):
			out.NextToken = s.SnapshotId
			return out, nil
		}
		out.Entries = append(out.Entries, &csi.ListSnapshotsResponse_Entry{Snapshot: s})
	}
	return out, nil
}
