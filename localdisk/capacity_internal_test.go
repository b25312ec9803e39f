package localdisk

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
)

// A Node takes its CSIStorageCapacity with it, and the provisioner lives on.
func TestFreeSpaceIsPublishedAgainForANewNode(t *testing.T) {
	nodes, classes := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil), cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	_ = nodes.Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a", UID: "1"}})
	_ = classes.Add(&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "local"}, Provisioner: DriverName})
	client := fake.NewClientset()
	p := &Provisioner{
		kit: component.Kit{Client: client}, driver: newTestDriver(t), node: "a",
		nodes: corelisters.NewNodeLister(nodes), classes: storagelisters.NewStorageClassLister(classes),
		volumes: corelisters.NewPersistentVolumeLister(newStore()),
	}
	objects := client.StorageV1().CSIStorageCapacities(metav1.NamespaceSystem)
	for range 2 {
		if err := p.writeCapacities(t.Context()); err != nil {
			t.Fatal(err)
		}
		list, err := objects.List(t.Context(), metav1.ListOptions{})
		if err != nil || len(list.Items) != 1 {
			t.Fatalf("%d objects (%v), want 1", len(list.Items), err)
		}
		if err := objects.Delete(t.Context(), list.Items[0].Name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestADriverThatHasEndedLeavesNothingThatPodsArePlacedBy(t *testing.T) {
	capacity := func(node string) *storagev1.CSIStorageCapacity {
		return &storagev1.CSIStorageCapacity{
			ObjectMeta:   metav1.ObjectMeta{Name: "local." + node, Namespace: metav1.NamespaceSystem},
			NodeTopology: &metav1.LabelSelector{MatchLabels: map[string]string{TopologyKey: node}},
		}
	}
	client := fake.NewClientset(capacity("a"), capacity("b"),
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a", Labels: map[string]string{TopologyKey: "a", "mine": "x"}}},
		&storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: storagev1.CSINodeSpec{
			Drivers: []storagev1.CSINodeDriver{{Name: DriverName, NodeID: "a"}, {Name: "other", NodeID: "a"}},
		}})
	if err := Withdraw(t.Context(), client, "a"); err != nil {
		t.Fatal(err)
	}
	left, err := client.StorageV1().CSIStorageCapacities(metav1.NamespaceSystem).List(t.Context(), metav1.ListOptions{})
	if err != nil || len(left.Items) != 1 || left.Items[0].Name != "local.b" {
		t.Errorf("free space: %+v, %v; want that of b", left.Items, err)
	}
	node, err := client.CoreV1().Nodes().Get(t.Context(), "a", metav1.GetOptions{})
	if err != nil || len(node.Labels) != 1 {
		t.Errorf("labels %v, %v", node.Labels, err)
	}
	drivers, err := client.StorageV1().CSINodes().Get(t.Context(), "a", metav1.GetOptions{})
	if err != nil || len(drivers.Spec.Drivers) != 1 || drivers.Spec.Drivers[0].Name != "other" {
		t.Errorf("drivers %v, %v", drivers.Spec.Drivers, err)
	}
}
