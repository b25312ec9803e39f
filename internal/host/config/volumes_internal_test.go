package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/teardown"
	"skein.dev/skein/tests/disk"
)

func makeVolume(t *testing.T, dir, name string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, name, "disk.img"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestVolumesAreWhereTheirDiskCanBeMissed(t *testing.T) {
	dir := t.TempDir()
	mounted := filepath.Join(dir, "mounted")
	disk.Mount(t, mounted)
	if err := os.Mkdir(filepath.Join(mounted, "skein"), 0o700); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for at, want := range map[string]string{
		"": "", filepath.Join(mounted, "skein"): "", dir: "",
		mounted: "a disk is mounted there", file: "not a directory", filepath.Join(dir, "none"): "there is no such directory",
	} {
		err := checkVolumesDir(at)
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", at, err, want)
		}
	}
}

func TestVolumesAreNotLeftBehind(t *testing.T) {
	dir := t.TempDir()
	before := Config{DataDir: dir}
	after := Config{DataDir: dir, VolumesDir: filepath.Join(dir, "elsewhere")}
	if err := os.Mkdir(after.VolumesDir, 0o700); err != nil {
		t.Fatal(err)
	}
	makeVolume(t, FindVolumesDir(before), "pvc-1")
	if err := after.checkMove(before); err == nil || !strings.Contains(err.Error(), "pods have volumes (1) in "+FindVolumesDir(before)) || len(hint.Of(err)) == 0 {
		t.Errorf("got %v", err)
	}
	if err := os.Rename(filepath.Join(FindVolumesDir(before), "pvc-1"), filepath.Join(after.VolumesDir, "pvc-1")); err != nil {
		t.Fatal(err)
	}
	if err := after.checkMove(before); err != nil {
		t.Error(err)
	}
	if n := CountVolumes(after); n != 1 {
		t.Errorf("%d volumes", n)
	}
}

func TestAResetDeletesVolumesWhereverTheyAreAndNothingElse(t *testing.T) {
	c := Config{DataDir: filepath.Join(t.TempDir(), "peer"), VolumesDir: t.TempDir()}
	for _, name := range []string{"pvc-1", ".snapshots/s", ".new-pvc-2"} {
		makeVolume(t, c.VolumesDir, name)
	}
	if err := os.MkdirAll(filepath.Join(c.VolumesDir, "photographs"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(c.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := teardown.RemoveData(ForTeardown(c), false); err != nil || CountVolumes(c) != 2 { // the volume and the snapshot
		t.Errorf("a peer that leaves takes its volumes along: %v", err)
	}
	if err := teardown.RemoveData(ForTeardown(c), true); err != nil {
		t.Error(err)
	}
	left, err := os.ReadDir(c.VolumesDir)
	if err != nil || len(left) != 1 || left[0].Name() != "photographs" {
		t.Errorf("left are %v, %v", left, err)
	}
}

// A machine that joins again deletes its directory of volumes if that has none.
func TestASnapshotWithoutItsVolumeIsDataToo(t *testing.T) {
	c := Config{DataDir: t.TempDir()}
	makeVolume(t, filepath.Join(FindVolumesDir(c), ".snapshots"), "snapshot-1")
	if got := CountVolumes(c); got != 1 {
		t.Errorf("got %d, want 1", got)
	}
}

func TestAMachineThatJoinsAgainKeepsVolumesWhereverTheyAre(t *testing.T) {
	for rule, c := range map[string]struct{ at, flag string }{
		"in the usual place, though it was told another": {"volumes", "../ssd"},
		"in a place of its own below the data directory": {"ssd/skein", "ssd/skein"},
	} {
		dir := filepath.Join(t.TempDir(), "peer")
		cfg := Config{DataDir: dir, VolumesDir: filepath.Join(dir, c.flag)}
		makeVolume(t, filepath.Join(dir, c.at), "pvc-1")
		if err := teardown.RemoveData(ForTeardown(cfg), false); err != nil || CountVolumes(cfg) != 1 {
			t.Errorf("%s: %d volumes are known, %v", rule, CountVolumes(cfg), err)
		}
	}
	cfg := Config{DataDir: filepath.Join(t.TempDir(), "peer")}
	if err := os.MkdirAll(FindVolumesDir(cfg), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := teardown.RemoveData(ForTeardown(cfg), false); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(cfg.DataDir); err == nil {
		t.Error("without volumes something is left")
	}
}

func TestDisksThatAnAdministratorHasMountedStay(t *testing.T) {
	c := Config{DataDir: t.TempDir(), StateDir: t.TempDir(), CgroupParent: "/skein-test-none"}
	store, pods := filepath.Join(c.DataDir, datadir.RaftDir), filepath.Join(c.DataDir, "kubelet", "pods", "x")
	disk.Mount(t, store)
	if err := errors.Join(os.WriteFile(filepath.Join(store, "log"), nil, 0o600), os.MkdirAll(pods, 0o700), unix.Mount("tmpfs", pods, "tmpfs", 0, "")); err != nil {
		t.Fatal(err)
	}
	if err := teardown.EndContainers(t.Context(), ForTeardown(c)); err != nil {
		t.Fatal(err)
	}
	if isOnSameDisk(store, c.DataDir) || !isOnSameDisk(pods, c.DataDir) {
		t.Error("want the store's disk mounted, and the pod's volume not")
	}
	if err := teardown.RemoveData(ForTeardown(c), true); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(store); err != nil || len(left) > 0 {
		t.Errorf("after a reset the disk has %v, %v", left, err)
	}
}
