package daemon

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	listers "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/mesh/v1alpha1"
)

func TestOnlyTheMemoryOfFullPeersDecidesTheQuota(t *testing.T) {
	nodes := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	for name, memory := range map[string]string{"full": "4Gi", "worker": "1Gi", "hollow": "2Gi"} {
		capacity := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}
		if err := nodes.Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Capacity: capacity}}); err != nil {
			t.Fatal(err)
		}
	}
	var peers []*v1alpha1.Peer
	for name, class := range map[string]v1alpha1.Class{"full": v1alpha1.Full, "worker": v1alpha1.Worker, "api-only": v1alpha1.Full} {
		peers = append(peers, &v1alpha1.Peer{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1alpha1.PeerSpec{Class: class}})
	}
	if got := listFullPeersMemory(peers, listers.NewNodeLister(nodes)); !slices.Equal(got, []int64{4 << 30}) {
		t.Errorf("got %d", got)
	}
}
