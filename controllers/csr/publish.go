package csr

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	certv1 "k8s.io/api/certificates/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	certlisters "k8s.io/client-go/listers/certificates/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/trust"
	"skein.dev/skein/controllers/run"
)

// servingSigner is upstream's name for the signer of API servers' serving
// certificates.
const servingSigner = "kubernetes.io/kube-apiserver-serving"

// publisher keeps the trust anchors of API servers in a ClusterTrustBundle.
type publisher struct {
	kit     component.Kit
	bundles certlisters.ClusterTrustBundleLister
	anchors *trust.Bundle
}

// NewPublisher publishes the authorities of API servers as the only ClusterTrustBundle of
// their signer.
func NewPublisher(kit component.Kit, anchors *trust.Bundle) (run.Controller, error) {
	inf := kit.Informers.Certificates().V1().ClusterTrustBundles()
	c := &publisher{kit: kit, bundles: inf.Lister(), anchors: anchors}
	// Every change of one of the signer's bundles leads to a look at all of them.
	keys := func(obj any) []run.Key {
		if b, ok := obj.(*certv1.ClusterTrustBundle); ok && b.Spec.SignerName == servingSigner {
			return []run.Key{{Name: servingSigner}}
		}
		return nil
	}
	return run.Controller{
		Name:  "kube-apiserver-serving-clustertrustbundle-publisher-controller",
		Reads: []run.Source{{Informer: inf.Informer(), Keys: keys}},
		// Also at first: while there is no bundle, no event adds the key.
		Feed:   run.EnqueueOnChange(anchors.Changed, func() []run.Key { return []run.Key{{Name: servingSigner}} }),
		Writes: []string{"clustertrustbundles.certificates.k8s.io"}, Reconcile: c.reconcile,
	}, nil
}

// BundleName returns the name of a signer's bundle with these anchors, in
// upstream's form.
func BundleName(signer string, anchors []byte) string {
	sum := sha256.Sum256(anchors)
	return fmt.Sprintf("%s:%x", strings.ReplaceAll(signer, "/", ":"), sum[:12])
}

func (c *publisher) reconcile(ctx context.Context, _ run.Key) (time.Duration, error) {
	all, err := c.bundles.List(labels.Everything())
	if err != nil {
		return 0, fmt.Errorf("list trust bundles: %w", err)
	}
	anchors := c.anchors.PEM()
	name, text := BundleName(servingSigner, anchors), string(anchors)
	client, found := c.kit.Client.CertificatesV1().ClusterTrustBundles(), false
	for _, b := range all {
		switch {
		case b.Spec.SignerName != servingSigner:
		case b.Name != name:
			if err := client.Delete(ctx, b.Name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
				return 0, fmt.Errorf("delete old trust bundle %s: %w", b.Name, err)
			}
		case b.Spec.TrustBundle != text:
			up := b.DeepCopy()
			up.Spec.TrustBundle = text
			if _, err := client.Update(ctx, up, metav1.UpdateOptions{}); err != nil {
				return 0, fmt.Errorf("repair trust bundle %s: %w", b.Name, err)
			}
			found = true
		default:
			found = true
		}
	}
	if found {
		return 0, nil
	}
	_, err = client.Create(ctx, &certv1.ClusterTrustBundle{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: certv1.ClusterTrustBundleSpec{SignerName: servingSigner, TrustBundle: text},
	}, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return 0, fmt.Errorf("publish trust bundle: %w", err)
	}
	return 0, nil
}
