package kubelet

import (
	"context"
	"fmt"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// leaseSeconds is the time after its last heartbeat for which a node counts as
// alive.
const leaseSeconds = 40

// renewLease renews the node's Lease, the heartbeat of a node. In a mesh the
// API shows the Lease of a living peer as renewed whenever it is read, so it is
// written only once; for another API server it is written each time.
func (n *nodeSyncer) renewLease(ctx context.Context) error {
	node, err := n.lister.Get(n.cfg.NodeName)
	if err != nil {
		return nil //nolint:nilerr // the Node was just created; the informer's event repeats the sync
	}
	leases, now := n.cfg.Kit.Client.CoordinationV1().Leases(corev1.NamespaceNodeLease), metav1.NowMicro()
	have, err := leases.Get(ctx, n.cfg.NodeName, metav1.GetOptions{ResourceVersion: "0"})
	switch {
	case apierrors.IsNotFound(err):
		lease := &coordinationv1.Lease{
			ObjectMeta: metav1.ObjectMeta{
				Name: node.Name, Namespace: corev1.NamespaceNodeLease,
				OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}},
			},
			Spec: coordinationv1.LeaseSpec{HolderIdentity: &node.Name, LeaseDurationSeconds: new(int32(leaseSeconds)), RenewTime: &now},
		}
		if _, err := leases.Create(ctx, lease, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("create node lease: %w", err)
		}
		return nil
	case err != nil:
		return fmt.Errorf("read node lease: %w", err)
	case have.Spec.RenewTime != nil && now.Sub(have.Spec.RenewTime.Time) < nodePeriod/2:
		return nil
	}
	next := have.DeepCopy()
	next.Spec.RenewTime = &now
	if _, err := leases.Update(ctx, next, metav1.UpdateOptions{}); err != nil && !apierrors.IsConflict(err) {
		return fmt.Errorf("renew node lease: %w", err)
	}
	return nil
}
