// Package bootstraptoken has the two controllers of Kubernetes' bootstrap tokens: one deletes those
// that have expired, one signs the ConfigMap cluster-info with them. The mesh's own join tokens
// are no such Secrets.
//
// Its invariant: a token whose expiration cannot be read counts as expired.
package bootstraptoken

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
)

// Controller is the cleaner or the signer, depending on its constructor.
type Controller struct {
	kit        component.Kit
	secrets    corelisters.SecretNamespaceLister
	configMaps corelisters.ConfigMapNamespaceLister // the signer's
}

// NewCleaner deletes tokens when they expire.
func NewCleaner(kit component.Kit) (run.Controller, error) {
	secrets := kit.Informers.Core().V1().Secrets()
	c := &Controller{kit: kit, secrets: secrets.Lister().Secrets(metav1.NamespaceSystem)}
	keys := func(obj any) []run.Key {
		if s, ok := obj.(*corev1.Secret); ok && isToken(s) {
			return []run.Key{{Namespace: s.Namespace, Name: s.Name}}
		}
		return nil
	}
	return run.Controller{
		Name: "token-cleaner-controller", Reads: []run.Source{{Informer: secrets.Informer(), Keys: keys}},
		Writes: []string{"secrets"}, Workers: 1, Reconcile: c.deleteExpired,
	}, nil
}

func isToken(s *corev1.Secret) bool {
	return s.Namespace == metav1.NamespaceSystem && s.Type == corev1.SecretTypeBootstrapToken
}

// timeLeft returns for how long a token is valid; 0 and true: for ever.
func timeLeft(s *corev1.Secret, now time.Time) (left time.Duration, valid bool) {
	text := string(s.Data["expiration"])
	if text == "" {
		return 0, true
	}
	end, err := time.Parse(time.RFC3339, text)
	if err != nil || !end.After(now) {
		return 0, false
	}
	return end.Sub(now), true
}

func (c *Controller) deleteExpired(ctx context.Context, key run.Key) (time.Duration, error) {
	s, err := c.secrets.Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read token: %w", err)
	}
	if left, valid := timeLeft(s, time.Now()); valid || !isToken(s) {
		return left, nil
	}
	// This very version: it may have been prolonged meanwhile.
	err = c.kit.Client.CoreV1().Secrets(s.Namespace).Delete(ctx, s.Name, *metav1.NewRVDeletionPrecondition(s.ResourceVersion))
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return 0, fmt.Errorf("delete expired token: %w", err)
	}
	return 0, nil
}
