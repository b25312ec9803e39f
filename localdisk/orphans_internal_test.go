package localdisk

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/tests/disk"
)

// A restored cluster knows no volume that is newer than its backup.
func TestAVolumeThatNoObjectNamesIsKeptAndListed(t *testing.T) {
	n := newTestNode(t)
	n.addVolume("named", 16, 0)
	n.addVolume("moved", 16, 0)
	n.changeVolume("pvc-moved", func(pv *corev1.PersistentVolume) {
		pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values = []string{"b"}
	})
	n.addImage("pvc-unknown", 16)
	n.addImage("pvc-new", 16)
	n.check(n.claimStore.Add(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c", UID: "new"}}))

	if _, err := n.ListOrphans(); !errors.Is(err, ErrNotSynced) {
		t.Errorf("before the informers are filled: got %v", err)
	}
	n.synced.Store(true)
	got, err := n.ListOrphans()
	if want := []string{"pvc-moved", "pvc-unknown"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	n.driver.cfg.KeepFree = func(capacity int64) int64 { return capacity }
	n.check(n.RelieveDisk(t.Context()))
	n.wantOnDisk("pvc-moved", "pvc-new", "pvc-unknown")
}

func TestOnlyTheDriversOwnImagesAreDeleted(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"pvc-1", "virtual-machine"} {
		if err := errors.Join(os.Mkdir(filepath.Join(dir, name), 0o700), os.WriteFile(filepath.Join(dir, name, imageFile), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "notes"), nil, 0o600), DeleteAll(dir)); err != nil {
		t.Fatal(err)
	}
	if got, err := imageDir(dir).listImages(); err != nil || !slices.Equal(got, []string{"notes", "virtual-machine"}) {
		t.Errorf("left are %v, %v", got, err)
	}
}

func newStore() cache.Indexer { return cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{}) }

// newTestDriver returns a driver that does not run, on a disk of its own.
func newTestDriver(t *testing.T) *Driver {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("mounts need root")
	}
	dir := t.TempDir()
	disk.Mount(t, dir)
	d, err := New(Config{NodeID: "a", Dir: dir, KubeletDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	return d
}
