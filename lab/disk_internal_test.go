package lab

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestALabLeavesPartOfTheDiskFree(t *testing.T) {
	const gib = 1 << 30
	if roomy, tight := computeKeepFree(500*gib, 400*gib), computeKeepFree(500*gib, 8*gib); roomy != 50*gib || tight != 2*gib {
		t.Errorf("it leaves %d GiB of an empty disk and %d GiB of a full one", roomy/gib, tight/gib)
	}
	p := Peer{Name: "p1", Dir: filepath.Join(t.TempDir(), "p1")}
	for _, want := range []string{"nodefs.available", "7Mi"} { // the second time it has a threshold
		if err := writeConfig(p); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(p.ConfigFile()); err != nil || !strings.Contains(string(got), want) {
			t.Errorf("got %s, %v; want it to have %s", got, err, want)
		}
		if err := os.WriteFile(p.ConfigFile(), []byte(`{"eviction-hard": ["nodefs.available<7Mi"]}`), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestTheRawVolumesOfALabAreDetachedAndNoOthers(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("loop devices need root")
	}
	labs := t.TempDir()
	attach := func(lab string) (isHeld func() bool) {
		image := filepath.Join(labs, lab, "p1", "volumes", "pvc-1", "disk.img")
		if err := errors.Join(os.MkdirAll(filepath.Dir(image), 0o700), os.WriteFile(image, make([]byte, 4096), 0o600)); err != nil {
			t.Fatal(err)
		}
		out, err := exec.Command("losetup", "--find", "--show", image).Output()
		if err != nil {
			t.Skip("no loop device: ", err)
		}
		t.Cleanup(func() { _ = detachVolumes(filepath.Join(labs, lab)) })
		loop := filepath.Join("/sys/block", filepath.Base(strings.TrimSpace(string(out))), "loop")
		return func() bool { // one that another program has open goes when that closes it
			file, _ := os.ReadFile(filepath.Join(loop, "backing_file"))
			autoclear, _ := os.ReadFile(filepath.Join(loop, "autoclear"))
			return string(file) == image+"\n" && string(autoclear) == "0\n"
		}
	}
	own, other := attach("own"), attach("other")
	if err := detachVolumes(filepath.Join(labs, "own")); err != nil || own() || !other() {
		t.Errorf("its own is attached: %t, that of another lab: %t, error %v", own(), other(), err)
	}
}
