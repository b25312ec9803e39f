package localdisk_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"skein.dev/skein/localdisk"
	"skein.dev/skein/tests/disk"
)

// group is a volume group of 64 MiB whose logical volumes are loop devices: tests/vm has the
// real one.
const group = "skein-test"

const lvmPrograms = `#!/bin/sh -e
name= size= last= extents=
for a; do
	case $before in --name) name=$a;; --size) size=${a%b};; esac
	case $a in skein-test/*) lv=${a#*/};; /dev/disk:*) extents=${a#*:};; esac
	before=$a last=$a
done
free=$((67108864 - $(cat FILES/* 2>/dev/null | wc -c)))
case ${0##*/} in
vgs) echo "  $free";;
lvs)
	case "$*" in *seg_pe_ranges*) echo "  /dev/disk:$lv"; exit;; esac
	cd FILES; for f in *; do [ ! -e $f ] || echo "  skein-test/$f"; done;;
lvcreate)
	[ $size -le $free ] || { echo "insufficient free space" >&2; exit 5; }
	{ echo somebody has deleted this; head -c 1000000 /dev/zero; } > FILES/$name # wiping reaches the first blocks only
	truncate -s $size FILES/$name
	printf '%4096s' '' | tr ' ' '\0' | dd of=FILES/$name conv=notrunc status=none
	echo and this | dd of=FILES/$name conv=notrunc seek=5000 bs=1 status=none
	mkdir -p /dev/skein-test; ln -sfn $(losetup -f --show FILES/$name) /dev/skein-test/$name;;
lvextend)
	if [ "$extents" ]; then cat ${0%/*}/freed/$extents; else echo nor this; fi >> FILES/$lv
	truncate -s $size FILES/$lv; losetup -c $(readlink /dev/skein-test/$lv);;
lvremove)
	name=${last#*/}; loop=$(readlink /dev/skein-test/$name)
	! grep -q "^$loop " /proc/mounts || { echo "contains a filesystem in use" >&2; exit 5; }
	losetup -d $loop; rm /dev/skein-test/$name
	mkdir -p ${0%/*}/freed; mv FILES/$name ${0%/*}/freed;; # the extents keep what is on them
esac
`

// startInGroup returns a driver whose volumes are in the group, its directory and a function
// that lists the logical volumes.
func startInGroup(t *testing.T) (*localdisk.Driver, string, func() string) {
	t.Helper()
	dir, files, bin := t.TempDir(), t.TempDir(), t.TempDir()
	disk.Mount(t, dir)
	disk.Mount(t, files)
	for _, name := range []string{"vgs", "lvs", "lvcreate", "lvextend", "lvremove"} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte(strings.ReplaceAll(lvmPrograms, "FILES", files)), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Cleanup(func() { _ = os.Remove("/dev/" + group) })
	return newInGroup(t, dir), dir, func() string {
		all, err := os.ReadDir(files)
		if err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, f := range all {
			names = append(names, f.Name())
		}
		return strings.Join(names, " ")
	}
}

func newInGroup(t *testing.T, dir string) *localdisk.Driver {
	t.Helper()
	d, err := localdisk.New(localdisk.Config{NodeID: "n1", Dir: dir, KubeletDir: t.TempDir(), VolumeGroup: group})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestVolumesInAVolumeGroup(t *testing.T) {
	d, dir, list := startInGroup(t)
	free := func() int64 {
		t.Helper()
		got, err := d.GetCapacity(t.Context(), &csi.GetCapacityRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return got.AvailableCapacity >> 20
	}
	if got := free(); got != 64 {
		t.Errorf("%d MiB are free", got)
	}
	v := create(t, d, "v", "ext4", 20<<20, nil)
	if got := list(); got != "skein-v" || free() != 44 {
		t.Errorf("the group has %q and %d MiB", got, free())
	}
	use(t, d, v.VolumeId, "ext4", func(at string) {
		writeFile(t, at, "kept")
		if _, err := d.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: v.VolumeId}); status.Code(err) != codes.FailedPrecondition {
			t.Errorf("deleted while it is mounted: %v", err)
		}
		got, err := d.ControllerExpandVolume(t.Context(), &csi.ControllerExpandVolumeRequest{VolumeId: v.VolumeId, CapacityRange: &csi.CapacityRange{RequiredBytes: 40 << 20}})
		if err != nil || got.CapacityBytes != 40<<20 {
			t.Errorf("grown: %v, %v", got, err)
		}
	})
	use(t, d, v.VolumeId, "ext4", func(at string) {
		stats, err := d.NodeGetVolumeStats(t.Context(), &csi.NodeGetVolumeStatsRequest{VolumeId: v.VolumeId, VolumePath: at})
		if err != nil || stats.Usage[0].Total < 30<<20 || readFile(t, at) != "kept" {
			t.Errorf("after it has grown: %v, %v", stats, err)
		}
	})
	_, err := d.CreateVolume(t.Context(), &csi.CreateVolumeRequest{
		Name: "w", VolumeCapabilities: []*csi.VolumeCapability{mountable("ext4")}, CapacityRange: &csi.CapacityRange{RequiredBytes: 30 << 20},
	})
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("more than there is: %v", err)
	}
	_, err = d.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{Name: "s", SourceVolumeId: v.VolumeId})
	if err == nil || !strings.Contains(err.Error(), "snapshots and clones are not supported") {
		t.Errorf("a snapshot: %v", err)
	}
	// The driver dies while it makes a volume, and while it deletes one.
	create(t, d, "half", "ext4", 16<<20, nil)
	if err := os.Rename(filepath.Join(dir, "half"), filepath.Join(dir, ".new-half")); err != nil {
		t.Fatal(err)
	}
	if _, err := newInGroup(t, dir).DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: v.VolumeId}); err != nil {
		t.Error(err)
	}
	if got := list(); got != "" {
		t.Errorf("%q are left", got)
	}
}

func TestARawVolumeInAGroupShowsNothingOfOthers(t *testing.T) {
	d, _, list := startInGroup(t)
	raw := &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
		AccessType: &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}},
	}
	if _, err := d.CreateVolume(t.Context(), &csi.CreateVolumeRequest{Name: "raw", VolumeCapabilities: []*csi.VolumeCapability{raw}}); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("the default size does not fit: %v", err)
	}
	v, err := d.CreateVolume(t.Context(), &csi.CreateVolumeRequest{Name: "raw", VolumeCapabilities: []*csi.VolumeCapability{raw}, CapacityRange: &csi.CapacityRange{RequiredBytes: 8 << 20}})
	if err != nil {
		t.Fatal(err)
	}
	target := filepath.Join(t.TempDir(), "device")
	if _, err := d.NodeStageVolume(t.Context(), &csi.NodeStageVolumeRequest{VolumeId: v.Volume.VolumeId, StagingTargetPath: target + "s", VolumeCapability: raw}); err != nil {
		t.Fatal(err)
	}
	if _, err := d.NodePublishVolume(t.Context(), &csi.NodePublishVolumeRequest{VolumeId: v.Volume.VolumeId, StagingTargetPath: target + "s", TargetPath: target, VolumeCapability: raw}); err != nil {
		t.Fatal(err)
	}
	check := func(size int) {
		t.Helper()
		f, err := os.Open(target)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(f)
		f.Close()
		if err != nil || len(got) != size || len(bytes.Trim(got, "\x00")) != 0 {
			t.Errorf("it has %d bytes, %q among them, %v", len(got), bytes.Trim(got, "\x00"), err)
		}
	}
	check(8 << 20)
	if _, err := d.ControllerExpandVolume(t.Context(), &csi.ControllerExpandVolumeRequest{VolumeId: v.Volume.VolumeId, CapacityRange: &csi.CapacityRange{RequiredBytes: 20 << 20}}); err != nil {
		t.Fatal(err)
	}
	check(20 << 20)
	if got := list(); got != "skein-raw" {
		t.Errorf("the group has %q", got)
	}
	if _, err := d.NodeUnpublishVolume(t.Context(), &csi.NodeUnpublishVolumeRequest{VolumeId: v.Volume.VolumeId, TargetPath: target}); err != nil {
		t.Error(err)
	}
	if _, err := d.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: v.Volume.VolumeId}); err != nil {
		t.Error(err)
	}
}

func TestVolumesOnADiskThatIsAwayAreNotTakenForDeleted(t *testing.T) {
	dir := t.TempDir()
	disk.Mount(t, dir)
	d, err := localdisk.New(localdisk.Config{NodeID: "n1", Dir: filepath.Join(dir, "volumes"), KubeletDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := d.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: "v"}); status.Code(err) != codes.Unavailable {
		t.Errorf("got %v", err)
	}
	if err := os.Mkdir(filepath.Join(dir, "volumes"), 0o700); err != nil { // the disk is mounted
		t.Fatal(err)
	}
	create(t, d, "v", "ext4", 16<<20, nil)
}
