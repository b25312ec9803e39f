package plugins

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/resourcequota"
	sums "k8s.io/apiserver/pkg/quota/v1"
	"k8s.io/apiserver/pkg/quota/v1/generic"
	resourcehelper "k8s.io/component-helpers/resource"

	"skein.dev/skein/api/quota"
	"skein.dev/skein/apiserver/objects"
)

// quotaWorkers book usage at the same time, each of one namespace.
const quotaWorkers = 5

// newQuota is the plugin that books what a new object takes of its
// namespace's quotas, and refuses what exceeds them.
func newQuota(config io.Reader) (admission.Interface, error) {
	c, err := resourcequota.LoadConfiguration(config)
	if err != nil {
		return nil, err
	}
	return resourcequota.NewResourceQuota(c, quotaWorkers)
}

// newQuotaConfiguration returns how pods, services and claims are counted. Objects of other
// kinds count by number, for which the plugin needs no rule.
func newQuotaConfiguration(stored *objects.Reader) sums.Configuration {
	ignored := map[schema.GroupResource]struct{}{
		corev1.Resource("bindings"): {}, corev1.Resource("componentstatuses"): {}, corev1.Resource("events"): {},
		{Group: "events.k8s.io", Resource: "events"}: {},
	}
	for _, r := range reviewResources() {
		ignored[r] = struct{}{}
	}
	return generic.NewConfiguration([]sums.Evaluator{
		evaluator[*corev1.Pod]{
			resource: "pods", countsResource: isPodResource, inScope: quota.InScope, handles: changesPodUsage, checkRequired: requireContainerResources,
			usage: func(p *corev1.Pod) corev1.ResourceList { return quota.Pod(p, time.Now()) },
		},
		evaluator[*corev1.Service]{resource: "services", countsResource: isServiceResource, usage: quota.Service},
		evaluator[*corev1.PersistentVolumeClaim]{
			resource: "persistentvolumeclaims", countsResource: isClaimResource, inScope: quota.ClaimInScope, usage: quota.Claim, handles: changesClaimUsage,
		},
		evaluator[*resourcev1.ResourceClaim]{
			resource: "resourceclaims.resource.k8s.io", countsResource: isDeviceResource,
			usage: func(c *resourcev1.ResourceClaim) corev1.ResourceList { return countDevices(stored, c) },
		},
	}, ignored)
}

// countDevices returns the usage of a claim, with the classes and the owner that the replica has.
func countDevices(stored *objects.Reader, c *resourcev1.ResourceClaim) corev1.ResourceList {
	var owner *corev1.Pod
	if ref := metav1.GetControllerOfNoCopy(c); ref != nil {
		owner = objects.Find[*corev1.Pod](stored, "/pods", c.Namespace, ref.Name)
	}
	classes := objects.All[*resourcev1.DeviceClass](stored, resourcev1.GroupName+"/deviceclasses", "")
	return quota.Devices(c, slices.Collect(classes), owner, time.Now())
}

// evaluator counts the objects of one kind for admission. Fields without a
// value mean the usual: every creation and update counts, no scope matches,
// nothing is demanded.
type evaluator[T runtime.Object] struct {
	resource       string // "resource.group"
	usage          func(T) corev1.ResourceList
	countsResource func(corev1.ResourceName) bool // whether such objects can take any of it
	inScope        func(T, corev1.ScopedResourceSelectorRequirement) bool
	handles        func(admission.Attributes) bool
	checkRequired  func(T, []corev1.ResourceName) error
}

func (e evaluator[T]) castObject(obj runtime.Object) (T, error) {
	t, ok := obj.(T)
	if !ok {
		return t, fmt.Errorf("count %s: unexpected %T", e.resource, obj)
	}
	return t, nil
}

// Constraints implements quota.Evaluator.
func (e evaluator[T]) Constraints(required []corev1.ResourceName, obj runtime.Object) error {
	t, err := e.castObject(obj)
	if err != nil || e.checkRequired == nil {
		return err
	}
	return e.checkRequired(t, required)
}

// GroupResource implements quota.Evaluator.
func (e evaluator[T]) GroupResource() schema.GroupResource {
	return schema.ParseGroupResource(e.resource)
}

// Handles implements quota.Evaluator.
func (e evaluator[T]) Handles(a admission.Attributes) bool {
	if e.handles != nil {
		return e.handles(a)
	}
	return a.GetSubresource() == "" && (a.GetOperation() == admission.Create || a.GetOperation() == admission.Update)
}

// Matches implements quota.Evaluator.
func (e evaluator[T]) Matches(q *corev1.ResourceQuota, obj runtime.Object) (bool, error) {
	return generic.Matches(q, obj, e.MatchingResources, func(s corev1.ScopedResourceSelectorRequirement, obj runtime.Object) (bool, error) {
		t, err := e.castObject(obj)
		return err == nil && e.inScope != nil && e.inScope(t, s), err
	})
}

// MatchingScopes implements quota.Evaluator.
func (e evaluator[T]) MatchingScopes(obj runtime.Object, all []corev1.ScopedResourceSelectorRequirement) ([]corev1.ScopedResourceSelectorRequirement, error) {
	t, err := e.castObject(obj)
	if err != nil || e.inScope == nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(all), func(s corev1.ScopedResourceSelectorRequirement) bool { return !e.inScope(t, s) }), nil
}

// UncoveredQuotaScopes implements quota.Evaluator.
func (e evaluator[T]) UncoveredQuotaScopes(limited, covered []corev1.ScopedResourceSelectorRequirement) ([]corev1.ScopedResourceSelectorRequirement, error) {
	return slices.DeleteFunc(slices.Clone(limited), func(l corev1.ScopedResourceSelectorRequirement) bool {
		return slices.ContainsFunc(covered, func(c corev1.ScopedResourceSelectorRequirement) bool { return c.ScopeName == l.ScopeName })
	}), nil
}

// MatchingResources implements quota.Evaluator.
func (e evaluator[T]) MatchingResources(names []corev1.ResourceName) []corev1.ResourceName {
	return slices.DeleteFunc(slices.Clone(names), func(n corev1.ResourceName) bool { return !e.countsResource(n) })
}

// Usage implements quota.Evaluator.
func (e evaluator[T]) Usage(obj runtime.Object) (corev1.ResourceList, error) {
	t, err := e.castObject(obj)
	if err != nil {
		return nil, err
	}
	return e.usage(t), nil
}

// UsageStats implements quota.Evaluator. Admission never asks for it; the
// whole usage is counted by the controller.
func (e evaluator[T]) UsageStats(sums.UsageStatsOptions) (sums.UsageStats, error) {
	return sums.UsageStats{}, errors.ErrUnsupported
}

func isPodResource(name corev1.ResourceName) bool {
	n := string(name)
	bare := strings.TrimPrefix(n, "requests.")
	switch name {
	case corev1.ResourcePods, "count/pods", corev1.ResourceLimitsCPU, corev1.ResourceLimitsMemory, corev1.ResourceLimitsEphemeralStorage:
		return true
	default:
	}
	switch corev1.ResourceName(bare) {
	case corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage:
		return true
	default:
	}
	extended := bare != n && strings.Contains(bare, "/") && !strings.Contains(bare, ".storageclass.storage.k8s.io/")
	return extended || strings.HasPrefix(bare, corev1.ResourceHugePagesPrefix)
}

func isServiceResource(name corev1.ResourceName) bool {
	return slices.Contains([]corev1.ResourceName{
		corev1.ResourceServices, "count/services", corev1.ResourceServicesNodePorts, corev1.ResourceServicesLoadBalancers,
	}, name)
}

func isClaimResource(name corev1.ResourceName) bool {
	_, ofClass, _ := strings.Cut(string(name), ".storageclass.storage.k8s.io/")
	plain := []corev1.ResourceName{corev1.ResourcePersistentVolumeClaims, corev1.ResourceRequestsStorage}
	return name == "count/persistentvolumeclaims" || slices.Contains(plain, name) || slices.Contains(plain, corev1.ResourceName(ofClass))
}

func isDeviceResource(name corev1.ResourceName) bool {
	extended := strings.HasPrefix(string(name), "requests.") && strings.Contains(string(name), "/")
	return extended || name == "count/resourceclaims.resource.k8s.io" || strings.HasSuffix(string(name), corev1.ResourceClaimsPerClass)
}

// changesClaimUsage reports whether a request changes what a claim takes, or of
// which quotas.
func changesClaimUsage(a admission.Attributes) bool {
	switch a.GetSubresource() {
	case "":
		return a.GetOperation() == admission.Create || a.GetOperation() == admission.Update
	case "status":
		c, ok1 := a.GetObject().(*corev1.PersistentVolumeClaim)
		old, ok2 := a.GetOldObject().(*corev1.PersistentVolumeClaim)
		return ok1 && ok2 && (!slices.Equal(quota.AttributesClasses(c), quota.AttributesClasses(old)) || !sums.Equals(quota.Claim(c), quota.Claim(old)))
	default:
		return false
	}
}

// changesPodUsage reports whether a request changes what a pod takes.
func changesPodUsage(a admission.Attributes) bool {
	switch a.GetSubresource() {
	case "resize":
		return a.GetOperation() == admission.Update
	case "":
		p, ok1 := a.GetObject().(*corev1.Pod)
		old, ok2 := a.GetOldObject().(*corev1.Pod)
		scope := ok1 && ok2 && (p.Spec.ActiveDeadlineSeconds == nil) != (old.Spec.ActiveDeadlineSeconds == nil)
		return a.GetOperation() == admission.Create || a.GetOperation() == admission.Update && scope
	}
	return false
}

// requireContainerResources refuses pods that do not say how much CPU or memory
// each container wants, where a quota limits it, unless the pod says so as a
// whole.
func requireContainerResources(p *corev1.Pod, limited []corev1.ResourceName) error {
	if resourcehelper.IsPodLevelResourcesSet(p) {
		return nil
	}
	missing := map[string][]string{}
	for _, name := range limited {
		bare, isLimit := strings.CutPrefix(strings.TrimPrefix(string(name), "requests."), "limits.")
		if bare != string(corev1.ResourceCPU) && bare != string(corev1.ResourceMemory) {
			continue
		}
		for _, c := range slices.Concat(p.Spec.Containers, p.Spec.InitContainers) {
			list := c.Resources.Requests
			if isLimit {
				list = c.Resources.Limits
			}
			if _, ok := list[corev1.ResourceName(bare)]; !ok && !slices.Contains(missing[string(name)], c.Name) {
				missing[string(name)] = append(missing[string(name)], c.Name)
			}
		}
	}
	if len(missing) == 0 {
		return nil
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		slices.Sort(missing[name])
		parts = append(parts, fmt.Sprintf("%s for: %s", name, strings.Join(missing[name], ",")))
	}
	return errors.New("must specify " + strings.Join(parts, "; "))
}
