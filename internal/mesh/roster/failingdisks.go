package daemon

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/sleep"
)

// diskCheck is the period in which the store's leader compares that taint with what it knows.
const diskCheck = 5 * time.Second

// taintFailingDisks keeps member.DiskFailsTaint true while this peer leads the store, until ctx ends.
// The peers concerned cannot write it themselves.
func (p *peer) taintFailingDisks(ctx context.Context) error {
	nodes := p.informers.Core().V1().Nodes().Lister()
	for sleep.For(ctx, diskCheck) == nil {
		for name, fails := range p.store.FailingDisks(ctx) {
			node, err := nodes.Get(string(name))
			if err != nil {
				continue // it runs no pods
			}
			if next := withDiskTaint(node, fails); next != node {
				if err := p.updateNode(ctx, next); err != nil && ctx.Err() == nil {
					p.log.WarnContext(ctx, "a node's taint does not say how its disk is, trying again", "node", name, "err", err)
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

// updateNode writes any peer's Node, which the client of this peer's own node may not.
func (p *peer) updateNode(ctx context.Context, node *corev1.Node) error {
	client, err := kubernetes.NewForConfig(p.api.ClientConfig(selfUser))
	if err == nil {
		_, err = client.CoreV1().Nodes().Update(ctx, node, metav1.UpdateOptions{})
	}
	if err != nil {
		return fmt.Errorf("update node: %w", err)
	}
	return nil
}
