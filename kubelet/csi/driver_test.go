package csi_test

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// driver is a storage driver that mounts nothing but keeps to the order of the
// specification: staged before published, unpublished before unstaged.
type driver struct {
	csi.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer

	name, socket string
	capabilities []csi.NodeServiceCapability_RPC_Type

	mu        sync.Mutex // guards the fields below
	staged    map[string]bool
	published map[string]map[string]bool // by volume, the target paths
	last      *csi.NodePublishVolumeRequest
	calls     strings.Builder
	fails     string // the call that is refused
	failsWith codes.Code
	lostSlots atomic.Int64 // of the seven for volumes
	notes     []string     // what the kubelet said of the registration
}

// serve puts the driver's socket into the kubelet's registry until the test
// ends or stop is called.
func (d *driver) serve(t *testing.T, root string) (stop func()) {
	t.Helper()
	d.staged, d.published = map[string]bool{}, map[string]map[string]bool{}
	d.socket = filepath.Join(root, "plugins_registry", d.name+"-reg.sock")
	if err := os.MkdirAll(filepath.Dir(d.socket), 0o750); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", d.socket)
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(grpc.UnaryInterceptor(d.intercept))
	csi.RegisterNodeServer(s, d)
	registration.RegisterRegistrationServer(s, d)
	done := make(chan struct{})
	go func() { _ = s.Serve(l); close(done) }()
	stop = sync.OnceFunc(func() { s.Stop(); <-done })
	t.Cleanup(stop)
	return stop
}

func (d *driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: d.name, SupportedVersions: []string{"1.0.0"}}, nil
}

func (d *driver) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.notes = append(d.notes, s.Error)
	return &registration.RegistrationStatusResponse{}, nil
}

func (d *driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{
		NodeId: "id-of-n1", MaxVolumesPerNode: 7 - d.lostSlots.Load(), AccessibleTopology: &csi.Topology{Segments: map[string]string{"example.test/rack": "r1"}},
	}, nil
}

func (d *driver) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	r := &csi.NodeGetCapabilitiesResponse{}
	for _, c := range d.capabilities {
		r.Capabilities = append(r.Capabilities, &csi.NodeServiceCapability{Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: c}}})
	}
	return r, nil
}

func (d *driver) NodeStageVolume(_ context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.staged[r.VolumeId] = true
	return &csi.NodeStageVolumeResponse{}, nil
}

func (d *driver) NodeUnstageVolume(_ context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.published[r.VolumeId]) > 0 {
		return nil, status.Error(codes.FailedPrecondition, "a pod has the volume")
	}
	delete(d.staged, r.VolumeId)
	return &csi.NodeUnstageVolumeResponse{}, nil
}

func (d *driver) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r.StagingTargetPath != "" && !d.staged[r.VolumeId] {
		return nil, status.Error(codes.FailedPrecondition, "not staged")
	}
	if d.published[r.VolumeId] == nil {
		d.published[r.VolumeId] = map[string]bool{}
	}
	d.published[r.VolumeId][r.TargetPath], d.last = true, r
	return &csi.NodePublishVolumeResponse{}, os.MkdirAll(r.TargetPath, 0o750)
}

func (d *driver) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.published[r.VolumeId], r.TargetPath)
	return &csi.NodeUnpublishVolumeResponse{}, nil
}

func (*driver) NodeGetVolumeStats(context.Context, *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{
		{Unit: csi.VolumeUsage_BYTES, Total: 1000, Available: 600, Used: 400}, {Unit: csi.VolumeUsage_INODES, Total: 10, Available: 9, Used: 1},
	}}, nil
}

func (*driver) NodeGetVolumeHealth(_ context.Context, r *csi.NodeGetVolumeHealthRequest) (*csi.NodeGetVolumeHealthResponse, error) {
	return &csi.NodeGetVolumeHealthResponse{VolumeHealth: &csi.VolumeHealth{VolumeId: r.VolumeId, HealthStatuses: []*csi.VolumeHealth_VolumeHealthEntry{
		{Status: csi.VolumeHealthErrorType_DEGRADED, Reason: "MirrorBroken", Message: "one of two disks is gone"},
	}}}, nil
}

func (d *driver) NodeExpandVolume(_ context.Context, r *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	return &csi.NodeExpandVolumeResponse{CapacityBytes: r.CapacityRange.RequiredBytes}, nil
}
