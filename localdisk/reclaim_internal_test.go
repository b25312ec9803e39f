package localdisk

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
)

// testNode is the provisioner of node a, with 100 MiB for volumes. It does not run.
type testNode struct {
	*Provisioner

	t                       *testing.T
	volumeStore, claimStore cache.Indexer
}

func newTestNode(t *testing.T) *testNode {
	t.Helper()
	n, nodes, d := &testNode{t: t, volumeStore: newStore(), claimStore: newStore()}, newStore(), newTestDriver(t)
	d.cfg.KeepFree = func(capacity int64) int64 { return capacity - 101<<20 } // one is for the marks
	n.check(nodes.Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a"}}))
	n.Provisioner = &Provisioner{
		kit: component.Kit{Client: fake.NewClientset(), Recorder: &events.FakeRecorder{}, Log: d.cfg.Log}, driver: d, node: "a",
		volumes: corelisters.NewPersistentVolumeLister(n.volumeStore), claims: corelisters.NewPersistentVolumeClaimLister(n.claimStore), nodes: corelisters.NewNodeLister(nodes),
	}
	return n
}

func (n *testNode) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func newClaim(name string, mib int64) *corev1.PersistentVolumeClaim {
	c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name)}}
	c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(mib<<20, resource.BinarySI)}
	return c
}

func (n *testNode) addImage(id string, mib int64) {
	n.t.Helper()
	_, err := n.driver.createVolume(n.t.Context(), id, mib<<20, &csi.CreateVolumeRequest{})
	n.check(err)
}

// addVolume makes the volume pvc-NAME of a claim that was deleted so long ago.
func (n *testNode) addVolume(name string, mib int64, ago time.Duration) {
	n.t.Helper()
	n.addImage("pvc-"+name, mib)
	pv := newVolume(newClaim(name, mib), &storagev1.StorageClass{}, &csi.Volume{VolumeId: "pvc-" + name, CapacityBytes: mib << 20}, "a")
	pv.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: &metav1.Time{Time: time.Now().Add(-ago)}}
	_, err := n.kit.Client.CoreV1().PersistentVolumes().Create(n.t.Context(), pv, metav1.CreateOptions{})
	n.check(err)
	n.check(n.volumeStore.Add(pv))
}

func (n *testNode) readVolume(name string) *corev1.PersistentVolume {
	n.t.Helper()
	pv, err := n.kit.Client.CoreV1().PersistentVolumes().Get(n.t.Context(), name, metav1.GetOptions{})
	n.check(err)
	return pv
}

func (n *testNode) changeVolume(name string, change func(*corev1.PersistentVolume)) {
	n.t.Helper()
	pv := n.readVolume(name)
	change(pv)
	_, err := n.kit.Client.CoreV1().PersistentVolumes().Update(n.t.Context(), pv, metav1.UpdateOptions{})
	n.check(err)
	n.check(n.volumeStore.Update(pv))
}

func (n *testNode) reclaim(name string) time.Duration {
	n.t.Helper()
	again, err := n.reclaimVolume(n.t.Context(), n.readVolume(name))
	n.check(err)
	return again
}

func (n *testNode) wantOnDisk(want ...string) {
	n.t.Helper()
	if got, err := n.driver.volumes.listImages(); err != nil || !slices.Equal(got, want) {
		n.t.Errorf("on the disk are %v, %v; want %v", got, err, want)
	}
}

func TestTheVolumeOfADeletedClaimHasADayOfGrace(t *testing.T) {
	n := newTestNode(t)
	n.addVolume("fresh", 16, time.Hour)
	if again := n.reclaim("pvc-fresh"); again.Round(time.Hour) != 23*time.Hour || n.readVolume("pvc-fresh").Annotations[annotationDeleteAfter] == "" {
		t.Errorf("it is looked at again in %v, and annotated with %v", again, n.readVolume("pvc-fresh").Annotations)
	}
	n.addVolume("old", 16, 25*time.Hour)
	if again := n.reclaim("pvc-old"); again != leastWatched {
		t.Errorf("after a step of the clock it has %v, want %v", again, leastWatched)
	}
	n.wantOnDisk("pvc-fresh", "pvc-old")
	for name := range n.released.since {
		n.released.since[name] = time.Now().Add(-leastWatched)
		n.reclaim(name)
	}
	n.wantOnDisk("pvc-fresh")
}

func TestAVolumeIsDeletedAtOnceWhenThatIsAskedFor(t *testing.T) {
	for rule, change := range map[string]func(*corev1.PersistentVolume){
		"a grace period of 0":   func(pv *corev1.PersistentVolume) { pv.Annotations[annotationGrace] = "0" },
		"its object is deleted": func(pv *corev1.PersistentVolume) { pv.DeletionTimestamp = new(metav1.Now()) },
	} {
		t.Run(rule, func(t *testing.T) {
			n := newTestNode(t)
			n.addVolume("v", 16, 0)
			n.changeVolume("pvc-v", change)
			n.reclaim("pvc-v")
			n.wantOnDisk()
		})
	}
}

func TestAVolumeThatIsClaimedAgainIsKept(t *testing.T) {
	for rule, c := range map[string]struct {
		change func(*corev1.PersistentVolume)
		claim  string // the volume that a new claim of the old name asks for
	}{
		"it is bound":               {change: func(pv *corev1.PersistentVolume) { pv.Status.Phase = corev1.VolumeBound }},
		"it is offered again":       {change: func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "" }},
		"its policy becomes Retain": {change: func(pv *corev1.PersistentVolume) { pv.Spec.PersistentVolumeReclaimPolicy = "Retain" }},
		"it refers to a new claim":  {change: func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "new" }},
		"a new claim names it":      {change: func(*corev1.PersistentVolume) {}, claim: "pvc-v"},
	} {
		t.Run(rule, func(t *testing.T) {
			n := newTestNode(t)
			n.addVolume("v", 16, 25*time.Hour)
			n.reclaim("pvc-v")
			claim := newClaim("v", 16)
			claim.UID, claim.Spec.VolumeName = "new", c.claim
			_, err := n.kit.Client.CoreV1().PersistentVolumeClaims("ns").Create(t.Context(), claim, metav1.CreateOptions{})
			n.check(err)
			n.changeVolume("pvc-v", c.change)
			n.released.since["pvc-v"] = time.Now().Add(-leastWatched)
			n.reclaim("pvc-v")
			n.check(n.RelieveDisk(t.Context()))
			n.wantOnDisk("pvc-v")
			if pv := n.readVolume("pvc-v"); !isDisposable(pv) && pv.Annotations[annotationDeleteAfter] != "" {
				t.Errorf("it is still announced as to be deleted: %v", pv.Annotations)
			}
		})
	}
}

func TestANewVolumeGetsTheRoomOfTheOldestInTheirGrace(t *testing.T) {
	n := newTestNode(t)
	n.addVolume("a", 30, time.Minute)
	n.addVolume("b", 30, time.Hour)
	n.addVolume("c", 30, time.Second)
	class := &storagev1.StorageClass{}
	if err := n.createVolume(t.Context(), newClaim("vast", 200), class, nil); err == nil {
		t.Error("a volume was made that does not fit")
	}
	n.wantOnDisk("pvc-a", "pvc-b", "pvc-c") // their room would not have helped
	n.check(n.createVolume(t.Context(), newClaim("new", 32), class, nil))
	n.wantOnDisk("pvc-a", "pvc-c", "pvc-new")
}

func TestADiskThatRunsLowGetsTheRoomOfTheOldestInTheirGrace(t *testing.T) {
	n := newTestNode(t)
	n.addVolume("a", 30, time.Minute)
	n.addVolume("b", 30, time.Hour)
	n.driver.cfg.KeepFree = func(capacity int64) int64 { return capacity / 2 }
	n.check(n.RelieveDisk(t.Context()))
	n.wantOnDisk("pvc-a", "pvc-b")
	n.driver.cfg.KeepFree = func(capacity int64) int64 { return (capacity - 50<<20) / 4 * 3 } // 10 MiB are missing
	n.check(n.RelieveDisk(t.Context()))
	n.wantOnDisk("pvc-a")
}

func TestTheGracePeriodIsThatOfTheClass(t *testing.T) {
	ephemeral := newClaim("c", 16)
	ephemeral.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Controller: new(true)}}
	class := &storagev1.StorageClass{Parameters: map[string]string{parameterGrace: "72h"}}
	for claim, want := range map[*corev1.PersistentVolumeClaim]time.Duration{newClaim("c", 16): 72 * time.Hour, ephemeral: 0} {
		if got := graceOf(newVolume(claim, class, &csi.Volume{}, "a")); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	for value, good := range map[string]bool{"0": true, "90m": true, "1d": false, "-1h": false, "": false} {
		if err := checkParameters(map[string]string{parameterGrace: value}); err == nil != good {
			t.Errorf("%q: %v", value, err)
		}
	}
}

func TestHolesInAVolumeGetTheirSpaceBack(t *testing.T) {
	n := newTestNode(t)
	n.addImage("pvc-v", 16)
	f, err := os.OpenFile(n.driver.volumes.pathOf("pvc-v"), os.O_WRONLY, 0)
	n.check(err)
	defer f.Close()
	n.check(unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, 8<<20))
	n.check(n.driver.reserveAll())
	if size, placed, err := n.driver.volumes.statImage("pvc-v"); err != nil || placed < size {
		t.Errorf("%d of %d bytes are on the disk, error %v", placed, size, err)
	}
}

func TestTheWaitForAnotherWhoMakesRoomEndsWithItsContext(t *testing.T) {
	n := newTestNode(t)
	n.room.Lock()
	defer time.AfterFunc(10*time.Second, n.room.Unlock).Stop()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.RelieveDisk(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
