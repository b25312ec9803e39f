package report

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	listers "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/status"
)

func TestAPeerKnowsItsOwnTroublesBetterThanItsNode(t *testing.T) {
	nodes := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	for _, name := range []string{"self", "other"} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		node.Status.Conditions = []corev1.NodeCondition{{Type: status.PartsFailing, Status: corev1.ConditionTrue, Message: "stored"}}
		if err := nodes.Add(node); err != nil {
			t.Fatal(err)
		}
	}
	s := &Server{Self: "self", Nodes: listers.NewNodeLister(nodes), OwnConditions: func(time.Time) []corev1.NodeCondition {
		return []corev1.NodeCondition{{Type: status.PartsFailing, Status: corev1.ConditionTrue, Message: "now"}}
	}}
	for name, want := range map[string]string{"self": "now", "other": "stored"} {
		row := status.Peer{Name: name}
		if s.describeNode(&row); len(row.Conditions) != 1 || row.Conditions[0].Message != want {
			t.Errorf("%s: got %+v, want the message %q", name, row.Conditions, want)
		}
	}
}
