package localdisk

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ControllerGetCapabilities implements CSI.
func (d *Driver) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	all := []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_GET_CAPACITY,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
	}
	if d.cfg.VolumeGroup == "" {
		all = append(all,
			csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
			csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
			csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
		)
	}
	r := &csi.ControllerGetCapabilitiesResponse{}
	for _, c := range all {
		r.Capabilities = append(r.Capabilities, &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{
			Rpc: &csi.ControllerServiceCapability_RPC{Type: c},
		}})
	}
	return r, nil
}

// checkCapabilities says why a volume of one machine cannot be used as asked.
func checkCapabilities(all []*csi.VolumeCapability) error {
	if len(all) == 0 {
		return status.Error(codes.InvalidArgument, "volume capabilities are required")
	}
	for _, c := range all {
		switch c.GetAccessMode().GetMode() {
		case csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY,
			csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER:
		default:
			return status.Error(codes.InvalidArgument,
				"a local volume is on one node, so it cannot be ReadWriteMany or ReadOnlyMany: use ReadWriteOnce, which the pods of that node can share")
		}
		if m := c.GetMount(); m != nil && m.FsType != "" && fileSystems()[m.FsType] == 0 {
			return status.Errorf(codes.InvalidArgument, "file system %q is not supported; use ext4 or xfs", m.FsType)
		}
		if c.GetMount() == nil && c.GetBlock() == nil {
			return status.Error(codes.InvalidArgument, "a capability must specify mount or block access")
		}
	}
	return nil
}

// CreateVolume implements CSI.
func (d *Driver) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if req.Name == "" {
		return nil, status.Error(codes.InvalidArgument, "a name is required")
	}
	if err := checkCapabilities(req.VolumeCapabilities); err != nil {
		return nil, err
	}
	for _, c := range req.VolumeCapabilities {
		if _, had := dropDiscard(c.GetMount().GetMountFlags()); had && req.Parameters[parameterProvisioning] != provisionThin {
			return nil, status.Error(codes.InvalidArgument, "mount option discard would release the volume's reserved space: remove it from the StorageClass")
		}
	}
	if err := checkParameters(req.Parameters); err != nil {
		return nil, err
	}
	if t := req.AccessibilityRequirements.GetRequisite(); len(t) > 0 && !slices.ContainsFunc(t, d.isOnThisNode) {
		return nil, status.Error(codes.ResourceExhausted, "the volume is requested on another node")
	}
	fs := fileSystemOf(req.VolumeCapabilities)
	size, err := chooseSize(req.CapacityRange, fs)
	if err != nil {
		return nil, err
	}
	if err := d.prepareDir(); err != nil {
		return nil, err
	}
	id := imageID(req.Name)
	unlock, err := d.lockVolume(id)
	if err != nil {
		return nil, err
	}
	defer unlock()
	have, _, err := d.volumes.statImage(id)
	switch {
	case err == nil:
		if have < req.CapacityRange.GetRequiredBytes() || req.CapacityRange.GetLimitBytes() > 0 && have > req.CapacityRange.GetLimitBytes() {
			return nil, status.Errorf(codes.AlreadyExists, "volume %s exists with %d bytes", id, have)
		}
		size = have
	case !errors.Is(err, errNoVolume):
		return nil, internalError(err)
	default:
		if err := d.checkMaker(fs); err != nil {
			return nil, err
		}
		if size, err = d.createVolume(ctx, id, size, req); err != nil {
			return nil, internalError(err)
		}
	}
	return &csi.CreateVolumeResponse{Volume: &csi.Volume{
		VolumeId: id, CapacityBytes: size, AccessibleTopology: d.describeTopology(), ContentSource: req.VolumeContentSource,
		VolumeContext: attributesOf(req.Parameters),
	}}, nil
}

// describeTopology returns where this node's volumes and snapshots can be used.
func (d *Driver) describeTopology() []*csi.Topology {
	return []*csi.Topology{{Segments: map[string]string{TopologyKey: d.cfg.NodeID}}}
}

// isOnThisNode reports whether the topology is this node's.
func (d *Driver) isOnThisNode(t *csi.Topology) bool {
	return t.GetSegments()[TopologyKey] == d.cfg.NodeID
}

// createVolume makes a volume: an empty one, or one with the content of a snapshot or
// another volume. It returns its size, which is no less than that of its source.
func (d *Driver) createVolume(ctx context.Context, id string, size int64, req *csi.CreateVolumeRequest) (int64, error) {
	fill := func(string, *os.File) error { return nil }
	run := func(f func() error) error { return f() }
	var from imageRef
	if source := req.VolumeContentSource; source != nil {
		dir, of, err := d.findSource(source)
		if err != nil {
			return 0, err
		}
		from = imageRef{dir, of}
		if err := d.checkCopying(dir.pathOf(of)); err != nil {
			return 0, err
		}
		least, _, err := dir.statImage(of)
		if err != nil {
			return 0, err
		}
		if r := req.CapacityRange; r.GetRequiredBytes() > 0 && r.GetRequiredBytes() < least || r.GetLimitBytes() > 0 && r.GetLimitBytes() < least {
			return 0, status.Errorf(codes.OutOfRange, "its source has %d bytes and does not fit in a smaller volume", least)
		}
		size = max(size, least)
		fill = func(to string, f *os.File) error { return dir.copyInto(ctx, of, to, f) }
		if dir == d.volumes {
			unlock, err := d.lockVolume(of)
			if err != nil {
				return 0, err
			}
			defer unlock()
			run = func(f func() error) error { return d.copyFrozen(ctx, of, f) }
		}
	}
	create := func(path string) (*os.File, error) {
		fs := fileSystemOf(req.VolumeCapabilities)
		if d.makesThin(req.Parameters, fs) {
			return d.createSparse(path, size, from)
		}
		return d.createBacking(path, id, size, fs == "")
	}
	err := run(func() error { return d.volumes.createImage(id, create, fill) })
	if err != nil {
		return 0, err
	}
	size, _, err = d.volumes.statImage(id) // a volume group rounds up
	return size, err
}

// createBacking makes the image of a volume at a path, with all of its place.
func (d *Driver) createBacking(path, id string, size int64, raw bool) (*os.File, error) {
	if group := volumeGroup(d.cfg.VolumeGroup); group != "" {
		if err := d.takeSpace(size, group, func() error { return group.createLogical(path, id, size) }); err != nil {
			return nil, err
		}
		return openEmpty(path, raw)
	}
	f, err := createFile(path)
	if err != nil {
		return nil, err
	}
	if err := d.takeSpace(size, "", func() error { return reserveSpace(f, size) }); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// checkCopying refuses to copy from or to a volume group: LVM would copy every block, and
// pods could not write meanwhile.
func (d *Driver) checkCopying(source string) error {
	if d.cfg.VolumeGroup != "" || isLogical(source) {
		return status.Errorf(codes.InvalidArgument, "volumes on node %s are in an LVM volume group, where snapshots and clones are not supported", d.cfg.NodeID)
	}
	return nil
}

// findSource returns where the content of a new volume is to be taken from.
func (d *Driver) findSource(s *csi.VolumeContentSource) (imageDir, string, error) {
	switch {
	case s.GetSnapshot().GetSnapshotId() != "":
		if name := d.findSnapshot(s.GetSnapshot().SnapshotId); name != "" {
			return d.snapshots, name, nil
		}
		return "", "", status.Errorf(codes.NotFound, "node %s has no snapshot %s", d.cfg.NodeID, s.GetSnapshot().SnapshotId)
	case s.GetVolume().GetVolumeId() != "":
		return d.volumes, s.GetVolume().VolumeId, d.checkVolume(s.GetVolume().VolumeId)
	default:
		return "", "", status.Error(codes.InvalidArgument, "a volume's content source must be a snapshot or another volume")
	}
}

// internalError makes an error of the machine's a status, unless it is one; nil stays nil.
func internalError(err error) error {
	if _, ok := status.FromError(err); ok {
		return err //nolint:wrapcheck // a status, or nil
	}
	return status.Error(codes.Internal, err.Error())
}

// DeleteVolume implements CSI.
func (d *Driver) DeleteVolume(_ context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	if req.VolumeId == "" {
		return nil, status.Error(codes.InvalidArgument, "a volume id is required")
	}
	if err := d.deleteVolume(req.VolumeId); err != nil {
		return nil, err
	}
	return &csi.DeleteVolumeResponse{}, nil
}

// deleteVolume deletes a volume with its data; one that is not there is deleted.
func (d *Driver) deleteVolume(id string) error {
	if err := d.prepareDir(); err != nil {
		return err
	}
	unlock, err := d.lockVolume(id)
	if err != nil {
		return err
	}
	defer unlock()
	if _, _, err := d.volumes.statImage(id); errors.Is(err, errNoVolume) {
		return nil
	}
	inUse, err := isInUse(d.volumes.pathOf(id))
	if err != nil {
		return internalError(err)
	}
	if inUse {
		return status.Errorf(codes.FailedPrecondition, "volume %s is in use on node %s", id, d.cfg.NodeID)
	}
	defer d.forgetCapacity()
	return internalError(d.volumes.removeImage(id))
}

// ValidateVolumeCapabilities implements CSI.
func (d *Driver) ValidateVolumeCapabilities(_ context.Context, req *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	if req.VolumeId == "" || len(req.VolumeCapabilities) == 0 {
		return nil, status.Error(codes.InvalidArgument, "a volume id and capabilities are required")
	}
	if err := d.checkVolume(req.VolumeId); err != nil {
		return nil, err
	}
	if err := checkCapabilities(req.VolumeCapabilities); err != nil {
		return &csi.ValidateVolumeCapabilitiesResponse{Message: status.Convert(err).Message()}, nil
	}
	return &csi.ValidateVolumeCapabilitiesResponse{Confirmed: &csi.ValidateVolumeCapabilitiesResponse_Confirmed{
		VolumeCapabilities: req.VolumeCapabilities, Parameters: req.Parameters,
	}}, nil
}

// checkVolume returns NotFound for a volume that this node does not have.
func (d *Driver) checkVolume(id string) error {
	_, _, err := d.volumes.statImage(id)
	if errors.Is(err, errNoVolume) {
		if err := d.prepareDir(); err != nil {
			return err
		}
		return status.Errorf(codes.NotFound, "node %s has no volume %s", d.cfg.NodeID, id)
	}
	return internalError(err)
}

// GetCapacity implements CSI.
func (d *Driver) GetCapacity(_ context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	if req.AccessibleTopology != nil && !d.isOnThisNode(req.AccessibleTopology) || len(req.VolumeCapabilities) > 0 && checkCapabilities(req.VolumeCapabilities) != nil {
		return &csi.GetCapacityResponse{}, nil //nolint:nilerr // there is no room for what cannot be made
	}
	free, err := d.measureCapacity()
	if err != nil {
		return nil, internalError(err)
	}
	return &csi.GetCapacityResponse{AvailableCapacity: free}, nil
}

// ControllerExpandVolume implements CSI: the file grows here, its file system
// where it is mounted.
func (d *Driver) ControllerExpandVolume(_ context.Context, req *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	if req.VolumeId == "" || req.CapacityRange == nil {
		return nil, status.Error(codes.InvalidArgument, "a volume id and a size are required")
	}
	size, err := chooseSize(req.CapacityRange, "") // it has room for its journal already
	if err != nil {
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
	have, _, err := d.volumes.statImage(req.VolumeId)
	if err != nil {
		return nil, internalError(err)
	}
	if size > have {
		grow := func() error { return d.volumes.growImage(req.VolumeId, size) }
		if d.volumes.isThin(req.VolumeId) {
			err = d.takeThinSpace(estimateOverhead(size)-estimateOverhead(have), grow)
		} else {
			err = d.takeSpace(size-have, groupOf(d.volumes.pathOf(req.VolumeId)), grow)
		}
		if err == nil {
			have, _, err = d.volumes.statImage(req.VolumeId)
		}
		if err != nil {
			return nil, internalError(err)
		}
	}
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: have, NodeExpansionRequired: true}, nil
}
