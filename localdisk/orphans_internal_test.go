package localdisk

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/tests/disk"
)

// Only what this cluster made and knows no more is deleted, and that late.
func TestOrphanedVolumesAreDeletedAfterTheirGrace(t *testing.T) {
	pv := func(handle string) *corev1.PersistentVolume {
		return &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv-of-" + handle}, Spec: corev1.PersistentVolumeSpec{
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: DriverName, VolumeHandle: handle}},
		}}
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c", UID: "claimed"}}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
	client := fake.NewClientset(pv("named"), pv("unseen"), claim)
	volumes, claims, nodes := newStore(), newStore(), newStore()
	_, _, _ = volumes.Add(pv("named")), claims.Add(claim), nodes.Add(node) // the replica has not seen all
	verified := false
	recorder := events.NewFakeRecorder(16)
	d := newTestDriver(t)
	p := &Provisioner{
		kit:    component.Kit{Client: client, Recorder: recorder, Log: d.cfg.Log, ReplicaVerified: func() bool { return verified }},
		driver: d, node: "a", orphans: map[string]time.Time{},
		volumes: corelisters.NewPersistentVolumeLister(volumes), claims: corelisters.NewPersistentVolumeClaimLister(claims), nodes: corelisters.NewNodeLister(nodes),
	}
	create := func(ids ...string) {
		for _, id := range ids {
			if _, err := d.createVolume(t.Context(), id, sizeUnit, &csi.CreateVolumeRequest{}); err != nil {
				t.Fatal(err)
			}
		}
	}
	create("nobodys")
	d.cluster.Store(new("another"))
	create("anothers")
	d.cluster.Store(new("this"))
	create("named", "unseen", "pvc-claimed", "retained", "orphan")
	if err := d.setRetained("retained", true); err != nil {
		t.Fatal(err)
	}
	pass := func() []string {
		t.Helper()
		if err := p.deleteOrphans(t.Context()); err != nil {
			t.Fatal(err)
		}
		entries, err := os.ReadDir(d.cfg.Dir)
		if err != nil {
			t.Fatal(err)
		}
		var left []string
		for _, e := range entries {
			left = append(left, e.Name())
		}
		return left
	}
	all := pass()
	if len(p.orphans) > 0 {
		t.Errorf("orphans before the replica is verified: %v", p.orphans)
	}
	verified = true
	if left := pass(); !slices.Equal(left, all) || len(p.orphans) != 2 || len(recorder.Events) != 2 {
		t.Errorf("at once: %v left of %v, orphans %v, %d events", left, all, p.orphans, len(recorder.Events))
	}
	for id := range p.orphans {
		p.orphans[id] = time.Now().Add(-orphanGrace)
	}
	want := slices.DeleteFunc(slices.Clone(all), func(id string) bool { return id == "orphan" })
	if left := pass(); !slices.Equal(left, want) {
		t.Errorf("after the grace %v are left, want %v", left, want)
	}
	if err := d.setRetained("retained", false); err != nil {
		t.Fatal(err)
	}
	if pass(); p.orphans["retained"].IsZero() {
		t.Error("a volume that need not be kept any more is none of the orphans")
	}
}

// Its record would go, and with the disk it would come back as an orphan.
func TestNoVolumeCountsAsRetainedWhileItsDiskIsAway(t *testing.T) {
	d := newTestDriver(t)
	d.cfg.Dir = filepath.Join(d.cfg.Dir, "unmounted")
	d.volumes = imageDir(d.cfg.Dir)
	if err := d.setRetained("v", true); err == nil {
		t.Error("no error")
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
