// Package accounttoken fills and deletes the Secrets of type
// kubernetes.io/service-account-token, which hold tokens that do not expire
// (upstream's legacy token controller).
//
// Its invariant: such a Secret lives no longer than its account, and a token is
// written only into a Secret that names an account that exists.
package accounttoken

import (
	"bytes"
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/trust"
	"skein.dev/skein/controllers/run"
)

const byAccount = "account"

// Mint makes the token of a Secret for its account.
type Mint func(account *corev1.ServiceAccount, secret *corev1.Secret) (string, error)

// Controller reconciles Secrets of type kubernetes.io/service-account-token.
type Controller struct {
	kit            component.Kit
	secrets        corelisters.SecretLister
	accounts       corelisters.ServiceAccountLister
	secretInformer cache.SharedIndexInformer
	mint           Mint
	rootCA         *trust.Bundle
}

// New takes its informers from kit. mint fills Secrets that lack their token;
// nil leaves them empty. rootCA is written beside the token; it may be nil.
func New(kit component.Kit, mint Mint, rootCA *trust.Bundle) (run.Controller, error) {
	core := kit.Informers.Core().V1()
	c := &Controller{kit: kit, secrets: core.Secrets().Lister(), accounts: core.ServiceAccounts().Lister(), secretInformer: core.Secrets().Informer(), mint: mint, rootCA: rootCA}
	if err := run.IndexBy(c.secretInformer, byAccount, accountOf); err != nil {
		return run.Controller{}, err
	}
	return run.Controller{
		Name: "serviceaccount-token-controller",
		Reads: []run.Source{
			{Informer: c.secretInformer, Keys: keysOfSecret},
			{Informer: core.ServiceAccounts().Informer(), Keys: c.keysOfAccount},
		},
		Feed:   run.EnqueueOnChange(rootCA.Changed, c.keysOfAll),
		Writes: []string{"secrets"}, Reconcile: c.reconcile,
	}, nil
}

func (c *Controller) keysOfAll() (keys []run.Key) {
	for _, o := range c.secretInformer.GetStore().List() {
		keys = append(keys, keysOfSecret(o)...)
	}
	return keys
}

// accountOf indexes token Secrets by the account that they name, as
// namespace/name.
func accountOf(obj any) []string {
	s, ok := obj.(*corev1.Secret)
	if !ok || s.Type != corev1.SecretTypeServiceAccountToken {
		return nil
	}
	return []string{s.Namespace + "/" + s.Annotations[corev1.ServiceAccountNameKey]}
}

func keysOfSecret(obj any) []run.Key {
	s, ok := obj.(*corev1.Secret)
	if !ok || s.Type != corev1.SecretTypeServiceAccountToken {
		return nil
	}
	return []run.Key{{Namespace: s.Namespace, Name: s.Name}}
}

func (c *Controller) keysOfAccount(obj any) []run.Key {
	k, ok := run.KeyOf(obj)
	if !ok {
		return nil
	}
	var keys []run.Key
	for _, o := range run.ByIndex(c.secretInformer, byAccount, k.String()) {
		keys = append(keys, keysOfSecret(o)...)
	}
	return keys
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	s, err := c.secrets.Secrets(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read secret: %w", err)
	}
	account, err := c.findAccount(ctx, s)
	if err != nil {
		return 0, err
	}
	if account == nil {
		err := c.kit.Client.CoreV1().Secrets(s.Namespace).Delete(ctx, s.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &s.UID}})
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			return 0, fmt.Errorf("delete token without account: %w", err)
		}
		return 0, nil
	}
	return 0, c.writeToken(ctx, s, account)
}

// findAccount returns the account that the Secret names, or nil if the API has
// none of that name and UID.
func (c *Controller) findAccount(ctx context.Context, s *corev1.Secret) (*corev1.ServiceAccount, error) {
	name, uid := s.Annotations[corev1.ServiceAccountNameKey], s.Annotations[corev1.ServiceAccountUIDKey]
	got, err := c.accounts.ServiceAccounts(s.Namespace).Get(name)
	if err == nil && (uid == "" || string(got.UID) == uid) {
		return got, nil
	}
	got, err = c.kit.Client.CoreV1().ServiceAccounts(s.Namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || (err == nil && uid != "" && string(got.UID) != uid) {
		return nil, nil //nolint:nilnil // documented
	}
	if err != nil {
		return nil, fmt.Errorf("read account %s: %w", name, err)
	}
	return got, nil
}

// writeToken adds token, namespace and root certificates to a Secret without a
// token, and brings the certificates in the others up to date.
func (c *Controller) writeToken(ctx context.Context, s *corev1.Secret, account *corev1.ServiceAccount) error {
	rootCA := c.rootCA.PEM()
	token := s.Data[corev1.ServiceAccountTokenKey]
	if c.mint == nil || len(token) > 0 && (len(rootCA) == 0 || bytes.Equal(s.Data[corev1.ServiceAccountRootCAKey], rootCA)) {
		return nil
	}
	if len(token) == 0 {
		made, err := c.mint(account, s)
		if err != nil {
			return fmt.Errorf("generate token: %w", err)
		}
		token = []byte(made)
	}
	up := s.DeepCopy()
	if up.Data == nil {
		up.Data = map[string][]byte{}
	}
	metav1.SetMetaDataAnnotation(&up.ObjectMeta, corev1.ServiceAccountUIDKey, string(account.UID))
	up.Data[corev1.ServiceAccountTokenKey] = token
	up.Data[corev1.ServiceAccountNamespaceKey] = []byte(s.Namespace)
	if len(rootCA) > 0 {
		up.Data[corev1.ServiceAccountRootCAKey] = rootCA
	}
	if _, err := c.kit.Client.CoreV1().Secrets(s.Namespace).Update(ctx, up, metav1.UpdateOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("write token: %w", err)
	}
	return nil
}
