package kubelet

import (
	"context"
	"errors"
	"fmt"

	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	storagehelpers "k8s.io/component-helpers/storage/volume"
)

// objectReader reads the objects that pods refer to. Resource version "0" reads
// from the local replica. The replica also delivered the binding of the pod, so
// it is at least as new; the informers of other kinds may lag behind it.
type objectReader struct{ client kubernetes.Interface }

// readFromReplica returns the options for a read from the local replica.
func readFromReplica() metav1.GetOptions { return metav1.GetOptions{ResourceVersion: "0"} }

// ConfigMap implements the readers of packages spec and volume.
func (o *objectReader) ConfigMap(ctx context.Context, namespace, name string) (*corev1.ConfigMap, error) {
	return o.client.CoreV1().ConfigMaps(namespace).Get(ctx, name, readFromReplica())
}

// Secret implements the readers of packages spec and volume.
func (o *objectReader) Secret(ctx context.Context, namespace, name string) (*corev1.Secret, error) {
	return o.client.CoreV1().Secrets(namespace).Get(ctx, name, readFromReplica())
}

// ServiceAccount implements credentials.Accounts.
func (o *objectReader) ServiceAccount(ctx context.Context, namespace, name string) (*corev1.ServiceAccount, error) {
	return o.client.CoreV1().ServiceAccounts(namespace).Get(ctx, name, readFromReplica())
}

// Token implements volume.Objects.
func (o *objectReader) Token(ctx context.Context, namespace, account string, req *authv1.TokenRequest) (*authv1.TokenRequest, error) {
	return o.client.CoreV1().ServiceAccounts(namespace).CreateToken(ctx, account, req, metav1.CreateOptions{})
}

// Claimed implements volume.Objects.
func (o *objectReader) Claimed(ctx context.Context, namespace, claim string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	c, err := o.client.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, claim, readFromReplica())
	if err != nil {
		return nil, nil, fmt.Errorf("read claim: %w", err)
	}
	if c.Status.Phase != corev1.ClaimBound || c.Spec.VolumeName == "" {
		return nil, nil, errors.New("PVC is not bound")
	}
	pv, err := o.client.CoreV1().PersistentVolumes().Get(ctx, c.Spec.VolumeName, readFromReplica())
	if err != nil {
		return nil, nil, fmt.Errorf("read volume: %w", err)
	}
	if !storagehelpers.IsVolumeBoundToClaim(pv, c) {
		return nil, nil, fmt.Errorf("volume %s is bound to another claim", pv.Name)
	}
	return c, pv, nil
}

// UpdateClaimStatus implements volume.Objects.
func (o *objectReader) UpdateClaimStatus(ctx context.Context, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolumeClaim, error) {
	return o.client.CoreV1().PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, claim, metav1.UpdateOptions{})
}

// runtimeHandler returns the handler of a RuntimeClass: the runtime's own name
// for it.
func (o *objectReader) runtimeHandler(ctx context.Context, class string) (string, error) {
	rc, err := o.client.NodeV1().RuntimeClasses().Get(ctx, class, readFromReplica())
	if err != nil {
		return "", fmt.Errorf("read runtime class: %w", err)
	}
	return rc.Handler, nil
}
