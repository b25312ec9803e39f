package localdisk_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestNoVolumeGivesItsReservedSpaceBack(t *testing.T) {
	d, dir := startDriver(t)
	with := func(flags ...string) *csi.VolumeCapability {
		return &csi.VolumeCapability{
			AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
			AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{MountFlags: flags}},
		}
	}
	create := &csi.CreateVolumeRequest{Name: "pvc-1", CapacityRange: &csi.CapacityRange{RequiredBytes: 32 << 20}}
	for _, flags := range [][]string{{"discard"}, {"noatime,discard"}} {
		create.VolumeCapabilities = []*csi.VolumeCapability{with(flags...)}
		if _, err := d.CreateVolume(t.Context(), create); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "discard") {
			t.Errorf("a new volume with %v: %v", flags, err)
		}
	}
	create.VolumeCapabilities = []*csi.VolumeCapability{with("noatime")}
	made, err := d.CreateVolume(t.Context(), create)
	if err != nil {
		t.Fatal(err)
	}
	id, staging := made.Volume.VolumeId, filepath.Join(dir, "staging")
	// Its PersistentVolume may have been changed since, or be older than the rule.
	if _, err := d.NodeStageVolume(t.Context(), &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: staging, VolumeCapability: with("discard,noatime")}); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if _, err := d.NodeUnstageVolume(t.Context(), &csi.NodeUnstageVolumeRequest{VolumeId: id, StagingTargetPath: staging}); err != nil {
			t.Error(err)
		}
	}()
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(mounts)) {
		if strings.Contains(line, staging) && (!strings.Contains(line, "noatime") || strings.Contains(line, "discard")) {
			t.Errorf("mounted as %s", line)
		}
	}
}
