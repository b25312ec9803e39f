package localdisk

import (
	"bytes"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
)

// provision has the provisioner of node a look at a claim of a class, for which the scheduler has
// selected a node or none, and returns what it wrote.
func provision(t *testing.T, class *storagev1.StorageClass, selected string, spec corev1.PersistentVolumeClaimSpec) (writes []clienttesting.Action, err error) {
	t.Helper()
	classes, claims, nodes := newStore(), newStore(), newStore()
	spec.StorageClassName, spec.AccessModes = &class.Name, []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	_ = classes.Add(class)
	_ = nodes.Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a", Labels: map[string]string{TopologyKey: "a", corev1.LabelTopologyZone: "west"}}})
	_ = claims.Add(&corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c", UID: "1", Annotations: map[string]string{claimProvisioner: DriverName, selectedNode: selected}},
		Spec:       spec,
	})
	client, d := fake.NewClientset(), newTestDriver(t)
	p := &Provisioner{
		kit: component.Kit{Client: client, Recorder: events.NewFakeRecorder(1), Log: d.cfg.Log}, driver: d, node: "a",
		claims: corelisters.NewPersistentVolumeClaimLister(claims), nodes: corelisters.NewNodeLister(nodes), classes: storagelisters.NewStorageClassLister(classes),
	}
	err = p.syncClaim(t.Context(), objectKey{"ns", "c"})
	return client.Actions(), err
}

// Quotas are by class, and annotations are the user's.
func TestAClaimOfAnotherClassGetsNoLocalVolume(t *testing.T) {
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "nfs"}, Provisioner: "nfs.example.com"}
	if writes, err := provision(t, class, "a", corev1.PersistentVolumeClaimSpec{}); err != nil || len(writes) > 0 {
		t.Errorf("the claim got %v, %v", writes, err)
	}
}

func TestAVolumeIsMadeOnlyWhereItsClassAllows(t *testing.T) {
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "zoned"}, Provisioner: DriverName}
	for zone, want := range map[string]bool{"west": true, "east": false} {
		class.AllowedTopologies = []corev1.TopologySelectorTerm{{MatchLabelExpressions: []corev1.TopologySelectorLabelRequirement{{Key: corev1.LabelTopologyZone, Values: []string{zone}}}}}
		size := corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("16Mi")}}
		writes, err := provision(t, class, "", corev1.PersistentVolumeClaimSpec{Resources: size})
		if len(writes) > 0 != want || err == nil != want {
			t.Errorf("a class for zone %s, and a node in west: %v, %v", zone, writes, err)
		}
	}
}

func TestAClaimForACopyGetsNoEmptyVolume(t *testing.T) {
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: ClassName}, Provisioner: DriverName}
	for _, selected := range []string{"a", "b"} { // a waits for the source in any case: it may have it
		writes, err := provision(t, class, selected, corev1.PersistentVolumeClaimSpec{
			DataSourceRef: &corev1.TypedObjectReference{Kind: "PersistentVolumeClaim", Name: "data"},
		})
		if err == nil || len(writes) > 0 {
			t.Errorf("the claim got %v, %v", writes, err)
		}
	}
}

func TestAGrowthThatIsOverIsNotAnnounced(t *testing.T) {
	seen := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c", ResourceVersion: "7"}}
	client := fake.NewClientset(seen)
	if err := (&Provisioner{kit: component.Kit{Client: client}}).announceGrowth(t.Context(), seen); err != nil {
		t.Fatal(err)
	}
	if patch, ok := client.Actions()[0].(clienttesting.PatchAction); !ok || !bytes.Contains(patch.GetPatch(), []byte(`"resourceVersion":"7"`)) {
		t.Error("the announcement would be written over any later state of the claim")
	}
}

func TestAGrowthCountsForQuotasBeforeItBegins(t *testing.T) {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c"}}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("32Mi")}
	pv := &corev1.PersistentVolume{}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{VolumeHandle: "missing"}
	client := fake.NewClientset(claim)
	p := &Provisioner{kit: component.Kit{Client: client, Recorder: events.NewFakeRecorder(1)}, driver: newTestDriver(t)}
	if p.growVolume(t.Context(), claim, pv) == nil {
		t.Fatal("a volume that is not there has grown")
	}
	got, err := client.CoreV1().PersistentVolumeClaims("ns").Get(t.Context(), "c", metav1.GetOptions{})
	if err != nil || got.Status.AllocatedResources.Storage().String() != "32Mi" {
		t.Errorf("allocated %v, %v", got.Status.AllocatedResources, err)
	}
}
