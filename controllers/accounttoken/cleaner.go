package accounttoken

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/legacytoken"
	"skein.dev/skein/api/podrefs"
	"skein.dev/skein/controllers/run"
)

// DefaultCleanupPeriod is for how long a token may be unused, as upstream's default has it.
const DefaultCleanupPeriod = 365 * 24 * time.Hour

// lookAgain is the wait before a token is looked at again that a pod has, or whose uses are not noted.
const lookAgain = 24 * time.Hour

// cleaner invalidates generated tokens that have not been used for a period, and deletes them
// after another.
type cleaner struct {
	Controller

	pods   corelisters.PodLister
	period time.Duration
}

// NewCleaner returns upstream's legacy-serviceaccount-token-cleaner. Such tokens come with
// objects that were brought from an old cluster.
func NewCleaner(kit component.Kit, period time.Duration) (run.Controller, error) {
	core := kit.Informers.Core().V1()
	c := &cleaner{
		Controller: Controller{kit: kit, secrets: core.Secrets().Lister(), accounts: core.ServiceAccounts().Lister(), secretInformer: core.Secrets().Informer()},
		pods:       core.Pods().Lister(), period: period,
	}
	if err := run.IndexBy(c.secretInformer, byAccount, accountOf); err != nil {
		return run.Controller{}, err
	}
	return run.Controller{
		Name: "legacy-serviceaccount-token-cleaner-controller",
		Reads: []run.Source{
			{Informer: c.secretInformer, Keys: keysOfSecret},
			{Informer: core.ServiceAccounts().Informer(), Keys: c.keysOfAccount},
			{Informer: core.Pods().Informer(), Keys: run.NoKeys},
		},
		Writes: []string{"secrets"}, Workers: 1, Reconcile: c.cleanToken,
	}, nil
}

// CleanupTime returns when the token in a Secret is to be invalidated or, if it is invalid, deleted:
// a period after the last sign of its life. trackedSince is the day from which on uses are noted.
// It returns false if that cannot be told.
func CleanupTime(s *corev1.Secret, trackedSince string, period time.Duration) (time.Time, bool) {
	tracked, ok := legacytoken.EndOfDay(trackedSince)
	if !ok {
		return time.Time{}, false
	}
	signs := []time.Time{tracked, s.CreationTimestamp.Time}
	if day, labelled := s.Labels[legacytoken.LastUsedLabel]; labelled {
		used, ok := legacytoken.EndOfDay(day)
		if !ok {
			return time.Time{}, false
		}
		signs = append(signs, used)
	}
	if invalidated, ok := legacytoken.EndOfDay(s.Labels[legacytoken.InvalidSinceLabel]); ok {
		signs = append(signs, invalidated)
	}
	return slices.MaxFunc(signs, time.Time.Compare).Add(period), true
}

func (c *cleaner) cleanToken(ctx context.Context, key run.Key) (time.Duration, error) {
	s, err := c.secrets.Secrets(key.Namespace).Get(key.Name)
	if err != nil || !c.isGenerated(s) {
		return 0, nil //nolint:nilerr // a lister fails only for what is not there
	}
	tracking, err := c.kit.Client.CoreV1().ConfigMaps(metav1.NamespaceSystem).Get(ctx, legacytoken.TrackingConfigMap, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return lookAgain, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the start time of token tracking: %w", err)
	}
	due, known := CleanupTime(s, tracking.Data[legacytoken.SinceKey], c.period)
	if left := time.Until(due); left > 0 {
		return left, nil
	}
	if !known || c.isUsedByPod(s) {
		return lookAgain, nil
	}
	// Both writes are for this very version: the token may have been used meanwhile.
	client := c.kit.Client.CoreV1().Secrets(s.Namespace)
	if _, invalid := legacytoken.EndOfDay(s.Labels[legacytoken.InvalidSinceLabel]); invalid {
		err = client.Delete(ctx, s.Name, *metav1.NewRVDeletionPrecondition(s.ResourceVersion))
	} else {
		patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"labels":{%q:%q}}}`, s.ResourceVersion, legacytoken.InvalidSinceLabel, legacytoken.FormatDay(time.Now()))
		_, err = client.Patch(ctx, s.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return 0, fmt.Errorf("clean up unused token: %w", err)
	}
	return 0, nil
}

// isGenerated reports whether the Secret is a token that its account lists.
func (c *cleaner) isGenerated(s *corev1.Secret) bool {
	account, err := c.accounts.ServiceAccounts(s.Namespace).Get(s.Annotations[corev1.ServiceAccountNameKey])
	return err == nil && s.Type == corev1.SecretTypeServiceAccountToken && s.DeletionTimestamp == nil && legacytoken.IsGenerated(account, s.Name)
}

func (c *cleaner) isUsedByPod(s *corev1.Secret) bool {
	all, _ := c.pods.Pods(s.Namespace).List(labels.Everything()) // a lister over a store never fails
	return slices.ContainsFunc(all, func(p *corev1.Pod) bool { return slices.Contains(podrefs.Secrets(p), s.Name) })
}
