package localdisk_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"

	"skein.dev/skein/localdisk"
	"skein.dev/skein/tests/disk"
)

func TestMain(m *testing.M) { os.Exit(disk.RunApart(m)) }

// startDriver serves a driver in a new directory.
func startDriver(t *testing.T) (*localdisk.Driver, string) {
	t.Helper()
	dir := t.TempDir()
	disk.Mount(t, filepath.Join(dir, "volumes"))
	d, err := localdisk.New(localdisk.Config{NodeID: "n1", Dir: filepath.Join(dir, "volumes"), KubeletDir: filepath.Join(dir, "k"), Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- d.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return d, dir
}

// The community's own suite for drivers.
func TestSanity(t *testing.T) {
	d, dir := startDriver(t)
	cfg := sanity.NewTestConfig()
	cfg.Address = "unix://" + d.Socket()
	cfg.TargetPath, cfg.StagingPath = filepath.Join(dir, "target"), filepath.Join(dir, "staging")
	cfg.TestVolumeSize, cfg.TestVolumeExpandSize = 32<<20, 64<<20
	cfg.IdempotentCount = 2
	sanity.Test(t, cfg)
}

// Whoever fills the volumes must not have the node evict pods.
func TestVolumesLeaveTheNodesReserveAlone(t *testing.T) {
	dir := t.TempDir()
	disk.Mount(t, dir)
	free := func(keep func(int64) int64) int64 {
		d, err := localdisk.New(localdisk.Config{NodeID: "n1", Dir: dir, KubeletDir: t.TempDir(), KeepFree: keep})
		if err != nil {
			t.Fatal(err)
		}
		got, err := d.GetCapacity(t.Context(), &csi.GetCapacityRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return got.AvailableCapacity
	}
	all := free(nil)
	if got, want := free(func(capacity int64) int64 { return capacity / 4 }), all*3/4; got < want-2<<20 || got > want+2<<20 {
		t.Errorf("%d bytes for volumes with a quarter kept, want %d of %d", got, want, all)
	}
	if got := free(func(capacity int64) int64 { return 2 * capacity }); got != 0 {
		t.Errorf("%d bytes for volumes on a disk that is too full, want 0", got)
	}
}
