// Package resourceclaim makes the ResourceClaims of pods from their templates, and frees the
// devices of pods that have ended.
//
// Its invariant: a reservation is removed only when its pod has ended for good or the API itself
// says that it is gone; an informer that lags never frees a device.
package resourceclaim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	resourcelisters "k8s.io/client-go/listers/resource/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/dynamic-resource-allocation/resourceclaim"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/dra"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

// The indices of pods, by "namespace/name".
const (
	byClaim    = "resourceclaim"
	byTemplate = "resourceclaimtemplate"
)

var errNoTemplate = errors.New("not found")

// controller has what both halves read.
type controller struct {
	kit       component.Kit
	pods      corelisters.PodLister
	claims    resourcelisters.ResourceClaimLister
	templates resourcelisters.ResourceClaimTemplateLister
}

func newController(kit component.Kit) *controller {
	group := kit.Informers.Resource().V1()
	return &controller{
		kit: kit, pods: kit.Informers.Core().V1().Pods().Lister(), claims: group.ResourceClaims().Lister(), templates: group.ResourceClaimTemplates().Lister(),
	}
}

// New returns the half that reconciles pods: it makes their claims, and reserves those of pods
// that came to their node without the scheduler. It takes its informers from kit.
func New(kit component.Kit) (run.Controller, error) {
	c, group := newController(kit), kit.Informers.Resource().V1()
	all := kit.Informers.Core().V1().Pods().Informer()
	if err := errors.Join(run.IndexBy(all, byClaim, listClaimKeys), run.IndexBy(all, byTemplate, listTemplateKeys)); err != nil {
		return run.Controller{}, err
	}
	return run.Controller{
		Name: "resourceclaim-controller",
		Reads: []run.Source{
			{Informer: all, Keys: keysOfClaimingPod},
			{Informer: group.ResourceClaims().Informer(), Keys: keysByIndex(all, byClaim, formatKey)},
			{Informer: group.ResourceClaimTemplates().Informer(), Keys: keysByIndex(all, byTemplate, formatKey)},
		},
		Writes:    []string{"resourceclaims.resource.k8s.io", "resourceclaims.resource.k8s.io/status", "resourceclaims.resource.k8s.io/binding", "pods/status"},
		Reconcile: c.reconcilePod,
	}, nil
}

func listClaimKeys(obj any) (keys []string) {
	if pod, ok := obj.(*corev1.Pod); ok {
		for name := range resourceclaim.PodClaims(pod) {
			keys = append(keys, pod.Namespace+"/"+name)
		}
	}
	return keys
}

func listTemplateKeys(obj any) (keys []string) {
	if pod, ok := obj.(*corev1.Pod); ok {
		for _, entry := range pod.Spec.ResourceClaims {
			if entry.ResourceClaimTemplateName != nil {
				keys = append(keys, pod.Namespace+"/"+*entry.ResourceClaimTemplateName)
			}
		}
	}
	return keys
}

func keysOfClaimingPod(obj any) []run.Key {
	if pod, ok := obj.(*corev1.Pod); ok && len(pod.Spec.ResourceClaims) > 0 {
		return []run.Key{{Namespace: pod.Namespace, Name: pod.Name}}
	}
	return nil
}

func formatKey(o metav1.Object) string { return o.GetNamespace() + "/" + o.GetName() }

// keysByIndex maps an object to those of another kind that refer to it.
func keysByIndex(referrers cache.SharedIndexInformer, index string, value func(metav1.Object) string) func(any) []run.Key {
	return func(obj any) (keys []run.Key) {
		o, ok := obj.(metav1.Object)
		if !ok {
			return nil
		}
		for _, referrer := range run.ByIndex(referrers, index, value(o)) {
			if key, ok := run.KeyOf(referrer); ok {
				keys = append(keys, key)
			}
		}
		return keys
	}
}

func (c *controller) reconcilePod(ctx context.Context, key run.Key) (time.Duration, error) {
	pod, err := c.pods.Pods(key.Namespace).Get(key.Name)
	if err != nil || !pods.Active(pod) {
		return 0, nil //nolint:nilerr // a lister fails only for what is gone
	}
	var made []corev1.PodResourceClaimStatus
	for _, entry := range pod.Spec.ResourceClaims {
		name, err := c.ensureClaim(ctx, pod, entry)
		if apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
			return 0, nil
		}
		if err != nil {
			c.kit.Recorder.Eventf(pod, nil, corev1.EventTypeWarning, "FailedResourceClaimCreation", "Create", "PodResourceClaim %s: %v", entry.Name, err)
			if errors.Is(err, errNoTemplate) { // its creation brings the pod back
				return 0, nil
			}
			return 0, fmt.Errorf("create claim for %s: %w", entry.Name, err)
		}
		if name != "" {
			made = append(made, corev1.PodResourceClaimStatus{Name: entry.Name, ResourceClaimName: &name})
		}
	}
	if len(made) > 0 {
		return 0, c.recordClaims(ctx, pod, made)
	}
	if pod.Spec.NodeName == "" {
		return 0, nil
	}
	return 0, c.reserveClaims(ctx, pod)
}

// ensureClaim makes the claim for an entry with a template, unless the pod has it. It returns the
// claim's name if the pod's status is still to get that.
func (c *controller) ensureClaim(ctx context.Context, pod *corev1.Pod, entry corev1.PodResourceClaim) (string, error) {
	recorded, _, err := resourceclaim.Name(pod, &entry)
	if entry.ResourceClaimTemplateName == nil || err == nil && recorded == nil { // the status may say that none is needed
		return "", nil
	}
	if recorded != nil {
		if ok, err := c.ownsClaim(ctx, pod, *recorded); ok || err != nil {
			return "", err
		}
	}
	name := dra.ClaimName(pod, entry.Name)
	if ok, err := c.ownsClaim(ctx, pod, name); ok || err != nil {
		return name, err
	}
	template, err := c.templates.ResourceClaimTemplates(pod.Namespace).Get(*entry.ResourceClaimTemplateName)
	if err != nil {
		return "", fmt.Errorf("resource claim template %q: %w", *entry.ResourceClaimTemplateName, errNoTemplate)
	}
	claim := dra.NewClaim(pod, name)
	claim.Labels, claim.Spec = template.Spec.Labels, template.Spec.Spec
	maps.Copy(claim.Annotations, template.Spec.Annotations)
	claim.Annotations[resourcev1.PodResourceClaimAnnotation] = entry.Name
	if _, err := c.kit.Client.ResourceV1().ResourceClaims(pod.Namespace).Create(ctx, claim.DeepCopy(), metav1.CreateOptions{}); err != nil {
		return "", fmt.Errorf("create ResourceClaim %s: %w", name, err)
	}
	return name, nil
}

// ownsClaim reports whether the pod has a claim of that name. What the informer lacks is looked up
// in the API: a creation that fails would still be charged to the quota.
func (c *controller) ownsClaim(ctx context.Context, pod *corev1.Pod, name string) (bool, error) {
	claim, err := c.claims.ResourceClaims(pod.Namespace).Get(name)
	if err != nil {
		claim, err = c.kit.Client.ResourceV1().ResourceClaims(pod.Namespace).Get(ctx, name, metav1.GetOptions{})
	}
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read ResourceClaim %s: %w", name, err)
	}
	return metav1.IsControlledBy(claim, pod), nil
}

// recordClaims writes the names of new claims into the pod's status, beside those that it has.
func (c *controller) recordClaims(ctx context.Context, pod *corev1.Pod, made []corev1.PodResourceClaimStatus) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": pod.UID}, "status": map[string]any{"resourceClaimStatuses": made}})
	if err != nil {
		return fmt.Errorf("encode names of claims: %w", err)
	}
	_, err = c.kit.Client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("record names of claims: %w", err)
	}
	return nil
}

// reserveClaims reserves the allocated claims of a pod that has a node. The scheduler has done so
// for the pods that it bound.
func (c *controller) reserveClaims(ctx context.Context, pod *corev1.Pod) error {
	for name, generated := range resourceclaim.PodClaims(pod) {
		claim, err := c.claims.ResourceClaims(pod.Namespace).Get(name)
		if err != nil || claim.Status.Allocation == nil || claim.DeletionTimestamp != nil ||
			resourceclaim.IsReservedForPod(pod, claim, false) || generated && !metav1.IsControlledBy(claim, pod) {
			continue
		}
		claim = claim.DeepCopy()
		claim.Status.ReservedFor = append(claim.Status.ReservedFor, dra.ReferTo(pod))
		if _, err := c.kit.Client.ResourceV1().ResourceClaims(pod.Namespace).UpdateStatus(ctx, claim, metav1.UpdateOptions{}); err != nil {
			return fmt.Errorf("reserve claim %s: %w", name, err)
		}
	}
	return nil
}
