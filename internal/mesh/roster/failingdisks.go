package roster

import (
	"context"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	listers "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
)

// DiskTainter taints the Nodes of peers that cannot write their log.
type DiskTainter struct {
	// FailingDisks says of each peer whether its disk fails. Only the store's leader knows any.
	FailingDisks func(context.Context) map[member.Name]bool
	Nodes        listers.NodeLister
	Client       kubernetes.Interface // may write all Nodes
	Log          *slog.Logger
}

// diskCheck is the period in which the store's leader compares that taint with what it knows.
const diskCheck = 5 * time.Second

// Run keeps member.DiskFailsTaint true while this peer leads the store, until ctx ends.
// The peers concerned cannot write it themselves.
func (w DiskTainter) Run(ctx context.Context) error {
	for sleep.For(ctx, diskCheck) == nil {
		for name, fails := range w.FailingDisks(ctx) {
			node, err := w.Nodes.Get(string(name))
			if err != nil {
				continue // it runs no pods
			}
			if next := withDiskTaint(node, fails); next != node {
				if _, err := w.Client.CoreV1().Nodes().Update(ctx, next, metav1.UpdateOptions{}); err != nil && ctx.Err() == nil {
					w.Log.WarnContext(ctx, "cannot update a node's disk taint, trying again", "node", name, "err", err)
				}
			}
		}
	}
	return nil
}

// withDiskTaint returns a copy of the node with or without the taint, or the node itself if it is so.
func withDiskTaint(node *corev1.Node, want bool) *corev1.Node {
	isOurs := func(t corev1.Taint) bool { return t.Key == member.DiskFailsTaint }
	if slices.ContainsFunc(node.Spec.Taints, isOurs) == want {
		return node
	}
	node = node.DeepCopy()
	if node.Spec.Taints = slices.DeleteFunc(node.Spec.Taints, isOurs); want {
		node.Spec.Taints = append(node.Spec.Taints, corev1.Taint{Key: member.DiskFailsTaint, Effect: corev1.TaintEffectNoSchedule})
	}
	return node
}
