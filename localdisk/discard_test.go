package localdisk_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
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

func TestMkfsAndTrimTakeNoSpace(t *testing.T) {
	d, dir := startDriver(t)
	const size = 32 << 20
	raw := &csi.VolumeCapability{AccessMode: mountable("").AccessMode, AccessType: &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}}
	for id, c := range map[string]*csi.VolumeCapability{"pvc-files": mountable("ext4"), "pvc-raw": raw} {
		staging, target := filepath.Join(dir, id), filepath.Join(dir, id+"-target")
		_, err := d.CreateVolume(t.Context(), &csi.CreateVolumeRequest{Name: id, VolumeCapabilities: []*csi.VolumeCapability{c}, CapacityRange: &csi.CapacityRange{RequiredBytes: size}})
		if err == nil {
			_, err = d.NodeStageVolume(t.Context(), &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: staging, VolumeCapability: c})
		}
		if err == nil {
			_, err = d.NodePublishVolume(t.Context(), &csi.NodePublishVolumeRequest{VolumeId: id, StagingTargetPath: staging, TargetPath: target, VolumeCapability: c})
		}
		if err != nil {
			t.Fatal(err)
		}
		if c == raw && unix.Access("/sys/block", unix.W_OK) == nil { // in a container /sys may be read-only
			_ = exec.Command("blkdiscard", target).Run() // it is to be refused
		}
		var st unix.Stat_t
		// A little may be missing again: ext4 clears its inode tables in the background.
		if err := unix.Stat(filepath.Join(dir, "volumes", id, "disk.img"), &st); err != nil || st.Blocks*512 < size*9/10 {
			t.Errorf("%s has %d of %d bytes on the disk, error %v", id, st.Blocks*512, size, err)
		}
		_, unpublished := d.NodeUnpublishVolume(t.Context(), &csi.NodeUnpublishVolumeRequest{VolumeId: id, TargetPath: target})
		_, unstaged := d.NodeUnstageVolume(t.Context(), &csi.NodeUnstageVolumeRequest{VolumeId: id, StagingTargetPath: staging})
		if err := errors.Join(unpublished, unstaged); err != nil {
			t.Error(err)
		}
	}
}
