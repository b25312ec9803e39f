package localdisk_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"skein.dev/skein/localdisk"
	"skein.dev/skein/tests/disk"
)

// use stages the volume, calls f with the directory of its file system, and unstages it.
func use(t *testing.T, d *localdisk.Driver, id, fs string, f func(dir string)) {
	t.Helper()
	staging := filepath.Join(t.TempDir(), id)
	_, err := d.NodeStageVolume(t.Context(), &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: staging, VolumeCapability: mountable(fs)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if _, err := d.NodeUnstageVolume(t.Context(), &csi.NodeUnstageVolumeRequest{VolumeId: id, StagingTargetPath: staging}); err != nil {
			t.Error(err)
		}
	}()
	f(staging)
}

func mountable(fs string) *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: fs}},
	}
}

// create makes a volume of at least bytes.
func create(t *testing.T, d *localdisk.Driver, name, fs string, bytes int64, from *csi.VolumeContentSource) *csi.Volume {
	t.Helper()
	got, err := d.CreateVolume(t.Context(), &csi.CreateVolumeRequest{
		Name: name, VolumeCapabilities: []*csi.VolumeCapability{mountable(fs)}, CapacityRange: &csi.CapacityRange{RequiredBytes: bytes}, VolumeContentSource: from,
	})
	if err != nil {
		t.Fatal(err)
	}
	return got.Volume
}

// A volume without a mark that it has data would be formatted again if it could not be read.
func TestNoVolumeIsUsedWithoutItsMark(t *testing.T) {
	d, dir := startDriver(t)
	v, volumes := create(t, d, "v", "ext4", 32<<20, nil), filepath.Join(dir, "volumes")
	limitFiles := func(more uint64) {
		t.Helper()
		var now unix.Statfs_t
		if err := unix.Statfs(volumes, &now); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount("", volumes, "", unix.MS_REMOUNT, fmt.Sprintf("nr_inodes=%d", now.Files-now.Ffree+more)); err != nil {
			t.Fatal(err)
		}
	}
	stage := func() error {
		_, err := d.NodeStageVolume(t.Context(), &csi.NodeStageVolumeRequest{VolumeId: v.VolumeId, StagingTargetPath: filepath.Join(dir, "staging"), VolumeCapability: mountable("ext4")})
		return err
	}
	limitFiles(0)
	for range 2 { // the kubelet tries again
		if err := stage(); err == nil {
			t.Fatal("the volume is used without its mark")
		}
	}
	limitFiles(10)
	if err := stage(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(volumes, v.VolumeId, "formatted")); err != nil {
		t.Error(err)
	}
	_, err := d.NodeUnstageVolume(t.Context(), &csi.NodeUnstageVolumeRequest{VolumeId: v.VolumeId, StagingTargetPath: filepath.Join(dir, "staging")})
	if err != nil {
		t.Error(err)
	}
}

func readFile(t *testing.T, dir string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "file"))
	if err != nil {
		t.Error(err)
	}
	return string(b)
}

func writeFile(t *testing.T, dir, content string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, "file"), []byte(content), 0o600); err != nil {
		t.Error(err)
	}
}

func fromSnapshot(id string) *csi.VolumeContentSource {
	return &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: id}}}
}

func fromVolume(id string) *csi.VolumeContentSource {
	return &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: id}}}
}

// What was written and has not reached the disk is in the copy all the same, and the
// volume can be written to afterwards.
func testCopies(t *testing.T, d *localdisk.Driver) {
	t.Helper()
	const mib = 1 << 20
	v := create(t, d, "original", "ext4", 32*mib, nil)
	var snapshot string
	use(t, d, v.VolumeId, "ext4", func(dir string) {
		writeFile(t, dir, "first")
		s, err := d.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{Name: "s", SourceVolumeId: v.VolumeId})
		if err != nil {
			t.Fatal(err)
		}
		snapshot = s.Snapshot.SnapshotId
		writeFile(t, dir, "second")
		clone := create(t, d, "clone", "ext4", 32*mib, fromVolume(v.VolumeId))
		writeFile(t, dir, "third")
		use(t, d, clone.VolumeId, "ext4", func(dir string) {
			if got := readFile(t, dir); got != "second" {
				t.Errorf("the clone has %q", got)
			}
		})
	})
	larger := create(t, d, "restored", "ext4", 64*mib, fromSnapshot(snapshot))
	if _, err := d.DeleteSnapshot(t.Context(), &csi.DeleteSnapshotRequest{SnapshotId: snapshot}); err != nil {
		t.Error(err)
	}
	use(t, d, larger.VolumeId, "ext4", func(dir string) {
		if got := readFile(t, dir); got != "first" {
			t.Errorf("the restored volume has %q", got)
		}
		got, err := d.NodeGetVolumeStats(t.Context(), &csi.NodeGetVolumeStatsRequest{VolumeId: larger.VolumeId, VolumePath: dir})
		if err != nil || got.Usage[0].Total < 48*mib {
			t.Errorf("its file system did not grow with it: %v %v", got, err)
		}
	})
	use(t, d, v.VolumeId, "ext4", func(dir string) {
		if got := readFile(t, dir); got != "third" {
			t.Errorf("the original has %q", got)
		}
	})
}

func TestSnapshotsAndClonesAreCopied(t *testing.T) { testCopies(t, newDriver(t, onDisk(t))) }

// newDriver returns a driver that nothing calls but the test.
func newDriver(t *testing.T, dir string) *localdisk.Driver {
	t.Helper()
	d, err := localdisk.New(localdisk.Config{NodeID: "n1", Dir: dir, KubeletDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// onDisk returns a directory on a disk of its own.
func onDisk(t *testing.T) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("loop devices and mounts need root")
	}
	dir := t.TempDir()
	disk.Mount(t, dir)
	return dir
}

// Where the disk's file system has reflinks, a copy takes no place until it is written
// to; what it may need then is promised to it.
func TestSnapshotsAndClonesShareBlocksWhereTheyCan(t *testing.T) {
	dir := onXFS(t)
	d := newDriver(t, dir)
	testCopies(t, d)
	free := func() int64 {
		got, err := d.GetCapacity(t.Context(), &csi.GetCapacityRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return got.AvailableCapacity
	}
	before := free()
	create(t, d, "another", "ext4", 64<<20, fromVolume("restored"))
	if _, err := os.Stat(filepath.Join(dir, "another", "shared")); err != nil {
		t.Errorf("the copy does not share its blocks: %v", err)
	}
	if taken := before - free(); taken < 64<<20 {
		t.Errorf("a copy of 64 MiB has %d MiB promised", taken>>20)
	}
}

// onXFS returns a directory on an xfs of its own.
func onXFS(t *testing.T) string {
	t.Helper()
	if _, err := exec.LookPath("mkfs.xfs"); err != nil {
		t.Skip("needs mkfs.xfs (package xfsprogs)")
	}
	memory := onDisk(t)
	image, dir := filepath.Join(memory, "image"), filepath.Join(memory, "xfs")
	for _, args := range [][]string{
		{"truncate", "-s", "1G", image}, {"mkfs.xfs", "-q", image}, {"mkdir", dir}, {"mount", "-o", "loop", image, dir},
	} {
		if out, err := exec.CommandContext(t.Context(), args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	t.Cleanup(func() {
		if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
			t.Errorf("umount: %v: %s", err, out)
		}
	})
	return dir
}

// Volumes may have xfs; it has its own smallest size, and grows while it is mounted.
func TestVolumesWithXFS(t *testing.T) {
	if _, err := exec.LookPath("mkfs.xfs"); err != nil {
		t.Skip("needs mkfs.xfs (package xfsprogs)")
	}
	d := newDriver(t, onDisk(t))
	v := create(t, d, "v", "xfs", 1<<20, nil)
	if v.CapacityBytes != 300<<20 {
		t.Errorf("the smallest volume with xfs has %d bytes", v.CapacityBytes)
	}
	use(t, d, v.VolumeId, "xfs", func(dir string) {
		writeFile(t, dir, "kept")
		grown, err := d.ControllerExpandVolume(t.Context(), &csi.ControllerExpandVolumeRequest{VolumeId: v.VolumeId, CapacityRange: &csi.CapacityRange{RequiredBytes: 400 << 20}})
		if err != nil || grown.CapacityBytes != 400<<20 {
			t.Fatalf("%v %v", grown, err)
		}
		if _, err := d.NodeExpandVolume(t.Context(), &csi.NodeExpandVolumeRequest{VolumeId: v.VolumeId, VolumePath: dir}); err != nil {
			t.Error(err)
		}
		got, err := d.NodeGetVolumeStats(t.Context(), &csi.NodeGetVolumeStatsRequest{VolumeId: v.VolumeId, VolumePath: dir})
		if err != nil || got.Usage[0].Total < 300<<20 {
			t.Errorf("the file system did not grow: %v %v", got, err)
		}
	})
	clone := create(t, d, "clone", "xfs", 0, fromVolume(v.VolumeId))
	use(t, d, v.VolumeId, "xfs", func(string) { // both at once, with the same id
		use(t, d, clone.VolumeId, "xfs", func(dir string) {
			if got := readFile(t, dir); got != "kept" {
				t.Errorf("the clone has %q", got)
			}
		})
	})
}

func TestAMachineWithoutTheProgramSaysWhatIsMissing(t *testing.T) {
	d := newDriver(t, t.TempDir())
	t.Setenv("PATH", t.TempDir())
	_, err := d.CreateVolume(t.Context(), &csi.CreateVolumeRequest{Name: "v", VolumeCapabilities: []*csi.VolumeCapability{mountable("xfs")}})
	want := "rpc error: code = ResourceExhausted desc = node n1 does not have mkfs.xfs: install it (package xfsprogs), or use another file system"
	if err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

// Who takes snapshots of all volumes at once must not have the node evict pods.
func TestSnapshotsAtTheSameTimeLeaveTheNodesReserveAlone(t *testing.T) {
	const mib, volumes = 1 << 20, 3
	dir := onDisk(t)
	var keep int64
	d, err := localdisk.New(localdisk.Config{NodeID: "n1", Dir: dir, KubeletDir: t.TempDir(), KeepFree: func(int64) int64 { return keep }})
	if err != nil {
		t.Fatal(err)
	}
	for i := range volumes {
		id := create(t, d, fmt.Sprint("v", i), "ext4", 64*mib, nil).VolumeId
		if err := os.WriteFile(filepath.Join(dir, id, "disk.img"), bytes.Repeat([]byte("full"), 16*mib), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	free := func() int64 {
		var fs unix.Statfs_t
		if err := unix.Statfs(dir, &fs); err != nil {
			t.Fatal(err)
		}
		return int64(fs.Bavail) * fs.Bsize
	}
	keep = free() - 100*mib // there is room for one of them
	results := make(chan error, volumes)
	for i := range volumes {
		go func() {
			_, err := d.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{Name: fmt.Sprint("s", i), SourceVolumeId: fmt.Sprint("v", i)})
			results <- err
		}()
	}
	made := 0
	for range volumes {
		if err := <-results; err == nil {
			made++
		} else if status.Code(err) != codes.ResourceExhausted {
			t.Error(err)
		}
	}
	if left := free(); made != 1 || left < keep {
		t.Errorf("%d snapshots were made, %d MiB are left, want 1 and at least %d MiB", made, left/mib, keep/mib)
	}
}

// Nothing holds up the writes to a raw device, so its copy would be of many moments.
func TestARawVolumeInUseIsNotCopiedPieceByPiece(t *testing.T) {
	d, target := newDriver(t, onDisk(t)), filepath.Join(t.TempDir(), "device")
	raw := mountable("")
	raw.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	request := &csi.CreateVolumeRequest{Name: "raw", VolumeCapabilities: []*csi.VolumeCapability{raw}, CapacityRange: &csi.CapacityRange{RequiredBytes: 32 << 20}}
	v, err := d.CreateVolume(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	id, staging := v.Volume.VolumeId, t.TempDir()
	if _, err := d.NodeStageVolume(t.Context(), &csi.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: staging, VolumeCapability: raw}); err != nil {
		t.Fatal(err)
	}
	if _, err := d.NodePublishVolume(t.Context(), &csi.NodePublishVolumeRequest{VolumeId: id, StagingTargetPath: staging, TargetPath: target, VolumeCapability: raw}); err != nil {
		t.Fatal(err)
	}
	request.Name, request.VolumeContentSource = "clone", fromVolume(id)
	expect := func(when string, want codes.Code) {
		t.Helper()
		_, snapshot := d.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{Name: "s", SourceVolumeId: id})
		_, clone := d.CreateVolume(t.Context(), request)
		if status.Code(snapshot) != want || status.Code(clone) != want {
			t.Errorf("%s: snapshot %v, clone %v; want %v", when, snapshot, clone, want)
		}
	}
	expect("while a pod has it", codes.FailedPrecondition)
	_, err = d.NodeUnpublishVolume(t.Context(), &csi.NodeUnpublishVolumeRequest{VolumeId: id, TargetPath: target})
	if err == nil {
		_, err = d.NodeUnstageVolume(t.Context(), &csi.NodeUnstageVolumeRequest{VolumeId: id, StagingTargetPath: staging})
	}
	if err != nil {
		t.Fatal(err)
	}
	expect("afterwards", codes.OK)
}
