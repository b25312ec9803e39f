package lab

import (
	"os"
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
