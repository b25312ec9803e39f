package localdisk_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"skein.dev/skein/localdisk"
)

const (
	mebibyte = 1 << 20
	// keptFree is the reserve of a small disk.
	keptFree = 48 * mebibyte
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func runProgram(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		t.Errorf("%v: %v: %s", args, err, out)
	}
}

// onSmallDisk returns the root of a new ext4 of 320 MiB.
func onSmallDisk(t *testing.T) string {
	t.Helper()
	memory := onDisk(t)
	if unix.Access("/sys/fs", unix.W_OK) != nil {
		t.Skip("thin volumes need a /sys that can be written to")
	}
	image, dir := filepath.Join(memory, "image"), filepath.Join(memory, "ext4")
	must(t, os.Mkdir(dir, 0o700))
	runProgram(t, "mkfs.ext4", "-q", "-b", "4096", "-m", "0", image, "320M")
	runProgram(t, "mount", "-o", "loop", image, dir)
	if t.Failed() {
		t.FailNow()
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// newThinDriver returns a driver that does not run: what holds, holds by the kernel alone.
func newThinDriver(t *testing.T, dir string) *localdisk.Driver {
	t.Helper()
	must(t, os.MkdirAll(dir, 0o700))
	d, err := localdisk.New(localdisk.Config{NodeID: "n1", Dir: dir, KubeletDir: t.TempDir(), KeepFree: func(int64) int64 { return keptFree }})
	must(t, err)
	return d
}

func requestThin(name string, size int64) *csi.CreateVolumeRequest {
	return &csi.CreateVolumeRequest{
		Name: name, VolumeCapabilities: []*csi.VolumeCapability{mountable("")}, CapacityRange: &csi.CapacityRange{RequiredBytes: size},
		Parameters: map[string]string{"provisioning": "thin"},
	}
}

func createThin(t *testing.T, d *localdisk.Driver, name string, size int64) {
	t.Helper()
	_, err := d.CreateVolume(t.Context(), requestThin(name, size))
	must(t, err)
}

func measureAvailable(t *testing.T, dir string) int64 {
	t.Helper()
	var fs unix.Statfs_t
	must(t, unix.Statfs(dir, &fs))
	return int64(fs.Bavail) * fs.Bsize
}

func measurePlaced(t *testing.T, dir, id string) int64 {
	t.Helper()
	var st unix.Stat_t
	must(t, unix.Stat(filepath.Join(dir, id, "disk.img"), &st))
	return st.Blocks * 512
}

// makeRecord returns the content of the record with a number.
func makeRecord(n int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%07d\n", n), mebibyte/8) }

// appendRecords writes records to a new file and syncs each, until there are so many or that fails. It
// returns how many were synced.
func appendRecords(path string, most int) (int, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	for n := range most {
		if _, err := f.Write(makeRecord(n)); err != nil {
			return n, err
		}
		if err := f.Sync(); err != nil {
			return n, err
		}
	}
	return most, nil
}

func mustAppend(t *testing.T, path string, records int) {
	t.Helper()
	_, err := appendRecords(path, records)
	must(t, err)
}

func checkRecords(t *testing.T, path string, synced int) {
	t.Helper()
	f, err := os.Open(path)
	must(t, err)
	defer f.Close()
	got := make([]byte, mebibyte)
	for n := range synced {
		if _, err := f.ReadAt(got, int64(n)*mebibyte); err != nil || !bytes.Equal(got, makeRecord(n)) {
			t.Fatalf("record %d of %d that were synced is lost, error %v", n, synced, err)
		}
	}
}

// fillUp writes to a new file without a pause until that fails, then syncs all that was accepted.
func fillUp(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for _, size := range []int{mebibyte, 1024} {
		block := make([]byte, size)
		for err = nil; err == nil; {
			_, err = f.Write(block)
		}
		if !errors.Is(err, unix.ENOSPC) {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
	}
	return nil
}

func TestThinVolumesThatFillTheDiskLeaveItsReserveAndLoseNothing(t *testing.T) {
	dir := onSmallDisk(t)
	d, other := newThinDriver(t, dir), filepath.Join(dir, ".other")
	mustAppend(t, other, 32)
	createThin(t, d, "database", 512*mebibyte)
	createThin(t, d, "greedy", 512*mebibyte)
	var synced int
	use(t, d, "database", "", func(database string) {
		use(t, d, "greedy", "", func(greedy string) {
			for round := range 3 { // each round divides what the last has left
				var wg sync.WaitGroup
				wg.Go(func() {
					if err := fillUp(filepath.Join(greedy, fmt.Sprint(round))); err != nil && !errors.Is(err, unix.ENOSPC) {
						t.Error(err)
					}
				})
				n, err := appendRecords(filepath.Join(database, fmt.Sprint(round)), 512)
				if wg.Wait(); !errors.Is(err, unix.ENOSPC) {
					t.Errorf("the writer got %v, want that there is no space", err)
				}
				if round == 0 {
					synced = n
				}
				if left := measureAvailable(t, dir); left < keptFree {
					t.Errorf("%d MiB of the disk are left, want %d", left>>20, keptFree>>20)
				}
				must(t, d.RunRound())
			}
			if s, err := d.MeasureThinSpace(); err != nil || s.Room > 4*mebibyte || s.Wanted < 512*mebibyte || synced < 32 {
				t.Errorf("after %d records: %+v, %v", synced, s, err)
			}
			must(t, os.Remove(other))
			must(t, newThinDriver(t, dir).RunRound()) // a driver that starts anew
			mustAppend(t, filepath.Join(database, "later"), 8)
		})
	})
	for _, id := range []string{"database", "greedy"} {
		runProgram(t, "e2fsck", "-fn", filepath.Join(dir, id, "disk.img"))
	}
	use(t, d, "database", "", func(at string) {
		checkRecords(t, filepath.Join(at, "0"), synced)
		checkRecords(t, filepath.Join(at, "later"), 8)
	})
}

// No allowance keeps other programs from taking the room on which it rests.
func TestAThinVolumeOnADiskThatOthersFillLosesNothingSynced(t *testing.T) {
	dir := onSmallDisk(t)
	d, other := newThinDriver(t, dir), filepath.Join(dir, ".other")
	createThin(t, d, "v", 512*mebibyte)
	var synced int
	use(t, d, "v", "", func(at string) {
		mustAppend(t, filepath.Join(at, "before"), 8)
		must(t, fillUp(other))
		info, err := os.Stat(other)
		must(t, err)
		must(t, os.Truncate(other, info.Size()-7*mebibyte/2)) // the disk ends in the middle of a record
		if synced, err = appendRecords(filepath.Join(at, "during"), 64); err == nil {
			t.Error("the writer got no error")
		}
		for i := range 100 { // directories need blocks, too
			_ = os.Mkdir(filepath.Join(at, fmt.Sprint(i)), 0o700)
		}
	})
	_, err := d.NodeStageVolume(t.Context(), &csi.NodeStageVolumeRequest{VolumeId: "v", StagingTargetPath: t.TempDir(), VolumeCapability: mountable("")})
	if status.Code(err) != codes.ResourceExhausted {
		t.Fatalf("a mount on the full disk: %v", err)
	}
	must(t, os.Remove(other))
	use(t, d, "v", "", func(at string) {
		checkRecords(t, filepath.Join(at, "before"), 8)
		checkRecords(t, filepath.Join(at, "during"), synced)
		mustAppend(t, filepath.Join(at, "after"), 8)
	})
	runProgram(t, "e2fsck", "-fn", filepath.Join(dir, "v", "disk.img"))
}

func TestAThinVolumeKeepsItsSizeAndGivesFreedBlocksBack(t *testing.T) {
	dir := onSmallDisk(t)
	d := newThinDriver(t, dir)
	use(t, d, create(t, d, "reserved", "", 16*mebibyte, nil).VolumeId, "", func(string) {}) // its loop device refuses discards from here on
	createThin(t, d, "v", 96*mebibyte)
	use(t, d, "v", "", func(at string) {
		must(t, fillUp(filepath.Join(at, "file")))
		if got := measurePlaced(t, dir, "v"); got < 72*mebibyte || got > 97*mebibyte {
			t.Errorf("a full volume of 96 MiB has %d MiB of the disk", got>>20)
		}
		must(t, os.Remove(filepath.Join(at, "file")))
		runProgram(t, "sync", "-f", at)
		for end := time.Now().Add(time.Minute); measurePlaced(t, dir, "v") > 32*mebibyte; time.Sleep(10 * time.Millisecond) { // ext4 discards in the background
			if must(t, d.RunRound()); time.Now().After(end) {
				t.Fatalf("the empty volume has %d MiB of the disk", measurePlaced(t, dir, "v")>>20)
			}
		}
	})
}

func TestAThinVolumeDoesNotTakeWhatWasPromised(t *testing.T) {
	dir := onSmallDisk(t)
	d := newThinDriver(t, dir)
	createThin(t, d, "v", 512*mebibyte)
	use(t, d, "v", "", func(at string) {
		f, err := os.Create(filepath.Join(at, "preallocated"))
		must(t, err)
		defer f.Close()
		must(t, unix.Fallocate(int(f.Fd()), 0, 0, 64*mebibyte)) // the disk knows nothing of it
		create(t, d, "reserved", "", 64*mebibyte, nil)
		must(t, fillUp(filepath.Join(at, "file")))
		if left := measureAvailable(t, dir); left < keptFree+64*mebibyte {
			t.Errorf("%d MiB of the disk are left for the reserve and the preallocated file", left>>20)
		}
	})
}

// No allowance holds up writes to what a file has preallocated.
func TestPreallocatedBlocksStayPromisedWhileAThinVolumeIsNotMounted(t *testing.T) {
	dir := onSmallDisk(t)
	d := newThinDriver(t, dir)
	createThin(t, d, "database", 256*mebibyte)
	const preallocated = 112 * mebibyte
	use(t, d, "database", "", func(at string) {
		runProgram(t, "fallocate", "-l", fmt.Sprint(preallocated), filepath.Join(at, "table"))
	})
	clone := requestThin("clone", 256*mebibyte)
	clone.VolumeContentSource = fromVolume("database")
	if _, err := d.CreateVolume(t.Context(), clone); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a clone whose preallocated file does not fit: %v", err)
	}
	_, err := d.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: "clone"})
	must(t, err)
	createThin(t, d, "greedy", 256*mebibyte)
	use(t, d, "greedy", "", func(at string) { must(t, fillUp(filepath.Join(at, "file"))) })
	if left := measureAvailable(t, dir); left < keptFree+preallocated {
		t.Errorf("%d MiB of the disk are left for the reserve and the preallocated file", left>>20)
	}
}

// The peers of a lab share a disk.
func TestThinVolumesOfTwoDriversLeaveTheReserveTogether(t *testing.T) {
	dir := onSmallDisk(t)
	a, b := newThinDriver(t, filepath.Join(dir, "a")), newThinDriver(t, filepath.Join(dir, "b"))
	createThin(t, a, "one", 512*mebibyte)
	createThin(t, b, "two", 512*mebibyte)
	use(t, a, "one", "", func(one string) {
		use(t, b, "two", "", func(two string) {
			must(t, errors.Join(a.RunRound(), b.RunRound()))
			for _, at := range []string{one, two} {
				if got := measureAvailable(t, at); got < 16*mebibyte {
					t.Errorf("a volume may take %d MiB", got>>20)
				}
				must(t, fillUp(filepath.Join(at, "file")))
			}
			if left := measureAvailable(t, dir); left < keptFree {
				t.Errorf("%d MiB of the disk are left, want %d", left>>20, keptFree>>20)
			}
			must(t, errors.Join(a.RunRound(), b.RunRound(), a.RunRound()))
			if s, err := a.MeasureThinSpace(); err != nil || s.Room > measureAvailable(t, one)+4*mebibyte {
				t.Errorf("the room is said to be %d MiB, %v; its only volume may take %d MiB", s.Room>>20, err, measureAvailable(t, one)>>20)
			}
		})
	})
}

func TestThinVolumesAreCopiedAndGrowBeyondTheDisk(t *testing.T) {
	for name, mount := range map[string]func(*testing.T) string{"block by block": onDisk, "with shared blocks": onXFS} {
		t.Run(name, func(t *testing.T) {
			const size = 5 << 30 // more than either disk has
			dir := mount(t)
			if unix.Access("/sys/fs", unix.W_OK) != nil {
				t.Skip("thin volumes need a /sys that can be written to")
			}
			d := newDriver(t, dir)
			createThin(t, d, "v", 1<<30)
			use(t, d, "v", "", func(at string) { writeFile(t, at, "first") })
			_, err := d.ControllerExpandVolume(t.Context(), &csi.ControllerExpandVolumeRequest{VolumeId: "v", CapacityRange: &csi.CapacityRange{RequiredBytes: size}})
			must(t, err)
			use(t, d, "v", "", func(string) {
				s, err := d.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{Name: "s", SourceVolumeId: "v"})
				must(t, err)
				for id, from := range map[string]*csi.VolumeContentSource{"clone": fromVolume("v"), "restored": fromSnapshot(s.Snapshot.SnapshotId)} {
					req := requestThin(id, size)
					req.VolumeContentSource = from
					_, err := d.CreateVolume(t.Context(), req)
					must(t, err)
					use(t, d, id, "", func(at string) {
						stats, err := d.NodeGetVolumeStats(t.Context(), &csi.NodeGetVolumeStatsRequest{VolumeId: id, VolumePath: at})
						if got := readFile(t, at); got != "first" || err != nil || stats.Usage[0].Total < size*9/10 {
							t.Errorf("%s has %q: %v, %v", id, got, stats, err)
						}
						writeFile(t, at, id)
					})
				}
			})
		})
	}
}

// Nothing could hold a raw device to an allowance.
func TestARawVolumeOfAThinClassIsReserved(t *testing.T) {
	dir := onDisk(t)
	req := requestThin("raw", 32*mebibyte)
	req.VolumeCapabilities[0].AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	_, err := newDriver(t, dir).CreateVolume(t.Context(), req)
	must(t, err)
	if got := measurePlaced(t, dir, "raw"); got < 32*mebibyte {
		t.Errorf("it has %d MiB of the disk", got>>20)
	}
}

func TestANewVolumeIsEmptyAndHasTheRootModeOfItsClass(t *testing.T) {
	d := newDriver(t, onDisk(t))
	for mode, want := range map[string]os.FileMode{"": 0o755, "0777": 0o777} {
		req, staging := requestThin("v"+mode, 16*mebibyte), t.TempDir()
		if mode != "" {
			req.Parameters["rootMode"] = mode
		}
		made, err := d.CreateVolume(t.Context(), req)
		must(t, err)
		for _, want := range []os.FileMode{want, 0o700} { // what its pod has chosen stays
			_, err = d.NodeStageVolume(t.Context(), &csi.NodeStageVolumeRequest{
				VolumeId: req.Name, StagingTargetPath: staging, VolumeCapability: mountable(""), VolumeContext: made.Volume.VolumeContext,
			})
			must(t, err)
			info, err := os.Stat(staging)
			must(t, err)
			if files, err := os.ReadDir(staging); err != nil || len(files) > 0 || info.Mode().Perm() != want {
				t.Errorf("its root has the mode %v and %v, %v; want %v and nothing", info.Mode(), files, err, want)
			}
			must(t, os.Chmod(staging, 0o700))
			_, err = d.NodeUnstageVolume(t.Context(), &csi.NodeUnstageVolumeRequest{VolumeId: req.Name, StagingTargetPath: staging})
			must(t, err)
		}
	}
}
