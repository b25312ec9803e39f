// Package quota computes the usage of a ResourceQuota. Admission adds an object's usage
// before the object exists, the controller corrects the sum afterwards.
//
// Its invariant: both count by the same rules, those of upstream's evaluators.
package quota

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	sums "k8s.io/apiserver/pkg/quota/v1"
	resourcehelper "k8s.io/component-helpers/resource"
)

// countPrefix begins the names that count objects of any kind.
const countPrefix = "count/"

const requests = "requests."

func oneObject() resource.Quantity { return *resource.NewQuantity(1, resource.DecimalSI) }

// Pod returns the usage of a pod.
func Pod(p *corev1.Pod, now time.Time) corev1.ResourceList {
	out := corev1.ResourceList{countPrefix + "pods": oneObject()}
	if !Charged(p, now) {
		return out
	}
	out[corev1.ResourcePods] = oneObject()
	opts := resourcehelper.PodResourcesOptions{UseStatusResources: true}
	for name, q := range resourcehelper.PodRequests(p, opts) {
		switch name {
		case corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage:
			out[name], out[requests+name] = q, q
		default:
			if strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix) {
				out[name] = q
			}
			out[requests+name] = q
		}
	}
	for name, q := range resourcehelper.PodLimits(p, opts) {
		switch name {
		case corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage:
			out["limits."+name] = q
		default:
		}
	}
	return out
}

// Charged reports whether the pod still uses resources: it has not ended, nor is it long
// past its deletion, as on a node that is lost.
func Charged(p *corev1.Pod, now time.Time) bool {
	if p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
		return false
	}
	if p.DeletionTimestamp == nil || p.DeletionGracePeriodSeconds == nil {
		return true
	}
	return !now.After(p.DeletionTimestamp.Add(time.Duration(*p.DeletionGracePeriodSeconds) * time.Second))
}

// Service returns the usage of a service.
func Service(s *corev1.Service) corev1.ResourceList {
	out := corev1.ResourceList{countPrefix + "services": oneObject(), corev1.ResourceServices: oneObject()}
	ports := int64(0)
	switch s.Spec.Type {
	case corev1.ServiceTypeLoadBalancer:
		out[corev1.ResourceServicesLoadBalancers] = oneObject()
		for _, p := range s.Spec.Ports {
			if s.Spec.AllocateLoadBalancerNodePorts == nil || *s.Spec.AllocateLoadBalancerNodePorts || p.NodePort != 0 {
				ports++
			}
		}
	case corev1.ServiceTypeNodePort:
		ports = int64(len(s.Spec.Ports))
	default:
	}
	out[corev1.ResourceServicesNodePorts] = *resource.NewQuantity(ports, resource.DecimalSI)
	return out
}

// Claim returns the usage of a PersistentVolumeClaim, in all and for its StorageClass.
func Claim(c *corev1.PersistentVolumeClaim) corev1.ResourceList {
	out := corev1.ResourceList{countPrefix + "persistentvolumeclaims": oneObject(), corev1.ResourcePersistentVolumeClaims: oneObject()}
	class := c.Annotations[corev1.BetaStorageClassAnnotation]
	if class == "" && c.Spec.StorageClassName != nil {
		class = *c.Spec.StorageClassName
	}
	size, sized := c.Spec.Resources.Requests[corev1.ResourceStorage]
	if got, ok := c.Status.AllocatedResources[corev1.ResourceStorage]; ok && got.Cmp(size) > 0 {
		size = got
	}
	names := []string{""}
	if class != "" {
		names = append(names, class+".storageclass.storage.k8s.io/")
	}
	for _, prefix := range names {
		out[corev1.ResourceName(prefix)+corev1.ResourcePersistentVolumeClaims] = oneObject()
		if sized {
			out[corev1.ResourceName(prefix)+corev1.ResourceRequestsStorage] = size
		}
	}
	return out
}

// objectUsage returns the usage of an object of any other kind: one, under the name
// "count/RESOURCE" and, for the oldest kinds, under their own name too.
func objectUsage(resourceName string) corev1.ResourceList {
	out := corev1.ResourceList{corev1.ResourceName(countPrefix + resourceName): oneObject()}
	if slices.Contains([]string{"configmaps", "secrets", "replicationcontrollers", "resourcequotas"}, resourceName) {
		out[corev1.ResourceName(resourceName)] = oneObject()
	}
	return out
}

// allScopes returns scopes and scopeSelector of a quota in one form.
func allScopes(q *corev1.ResourceQuota) []corev1.ScopedResourceSelectorRequirement {
	var out []corev1.ScopedResourceSelectorRequirement
	for _, s := range q.Spec.Scopes {
		out = append(out, corev1.ScopedResourceSelectorRequirement{ScopeName: s, Operator: corev1.ScopeSelectorOpExists})
	}
	if q.Spec.ScopeSelector != nil {
		out = append(out, q.Spec.ScopeSelector.MatchExpressions...)
	}
	return out
}

// InScope reports whether a pod meets one condition.
func InScope(p *corev1.Pod, s corev1.ScopedResourceSelectorRequirement) bool {
	switch s.ScopeName {
	case corev1.ResourceQuotaScopeTerminating:
		return p.Spec.ActiveDeadlineSeconds != nil
	case corev1.ResourceQuotaScopeNotTerminating:
		return p.Spec.ActiveDeadlineSeconds == nil
	case corev1.ResourceQuotaScopeBestEffort:
		return isBestEffort(p)
	case corev1.ResourceQuotaScopeNotBestEffort:
		return !isBestEffort(p)
	case corev1.ResourceQuotaScopePriorityClass:
		return matchesClass(p.Spec.PriorityClassName, s)
	case corev1.ResourceQuotaScopeCrossNamespacePodAffinity:
		return crossesNamespaces(p)
	default:
		return false
	}
}

// matchesClass reports whether a class name matches a scope's operator and values; ""
// stands for no class.
func matchesClass(class string, s corev1.ScopedResourceSelectorRequirement) bool {
	op, ok := map[corev1.ScopeSelectorOperator]selection.Operator{
		corev1.ScopeSelectorOpIn: selection.In, corev1.ScopeSelectorOpNotIn: selection.NotIn,
		corev1.ScopeSelectorOpExists: selection.Exists, corev1.ScopeSelectorOpDoesNotExist: selection.DoesNotExist,
	}[s.Operator]
	if !ok {
		return false
	}
	r, err := labels.NewRequirement(string(s.ScopeName), op, s.Values)
	if err != nil {
		return false
	}
	set := labels.Set{}
	if class != "" {
		set[string(s.ScopeName)] = class
	}
	return r.Matches(set)
}

// isBestEffort reports whether the pod has neither requests nor limits.
func isBestEffort(p *corev1.Pod) bool {
	has := func(r corev1.ResourceRequirements) bool {
		for _, l := range []corev1.ResourceList{r.Requests, r.Limits} {
			for name, q := range l {
				if (name == corev1.ResourceCPU || name == corev1.ResourceMemory) && !q.IsZero() {
					return true
				}
			}
		}
		return false
	}
	if p.Spec.Resources != nil && has(*p.Spec.Resources) {
		return false
	}
	for _, c := range slices.Concat(p.Spec.Containers, p.Spec.InitContainers) {
		if has(c.Resources) {
			return false
		}
	}
	return true
}

func crossesNamespaces(p *corev1.Pod) bool {
	a := p.Spec.Affinity
	if a == nil {
		return false
	}
	var terms []corev1.PodAffinityTerm
	add := func(must []corev1.PodAffinityTerm, like []corev1.WeightedPodAffinityTerm) {
		terms = append(terms, must...)
		for _, w := range like {
			terms = append(terms, w.PodAffinityTerm)
		}
	}
	if x := a.PodAffinity; x != nil {
		add(x.RequiredDuringSchedulingIgnoredDuringExecution, x.PreferredDuringSchedulingIgnoredDuringExecution)
	}
	if x := a.PodAntiAffinity; x != nil {
		add(x.RequiredDuringSchedulingIgnoredDuringExecution, x.PreferredDuringSchedulingIgnoredDuringExecution)
	}
	return slices.ContainsFunc(terms, func(t corev1.PodAffinityTerm) bool { return len(t.Namespaces) > 0 || t.NamespaceSelector != nil })
}

// Objects holds the objects of a namespace that count towards its quotas.
type Objects struct {
	Pods     []*corev1.Pod
	Services []*corev1.Service
	Claims   []*corev1.PersistentVolumeClaim
	Devices  []*resourcev1.ResourceClaim
	// DeviceClasses are all of the cluster's.
	DeviceClasses []*resourcev1.DeviceClass
	// Counts are the numbers of others, by "resource.group".
	Counts map[string]int
}

// Used returns the quota's status.used: the usage of each resource that it limits.
func Used(q *corev1.ResourceQuota, in Objects, now time.Time) corev1.ResourceList {
	sum := corev1.ResourceList{}
	all := allScopes(q)
	for _, p := range in.Pods {
		if !slices.ContainsFunc(all, func(s corev1.ScopedResourceSelectorRequirement) bool { return !InScope(p, s) }) {
			sum = sums.Add(sum, Pod(p, now))
		}
	}
	for _, c := range in.Claims {
		if !slices.ContainsFunc(all, func(s corev1.ScopedResourceSelectorRequirement) bool { return !ClaimInScope(c, s) }) {
			sum = sums.Add(sum, Claim(c))
		}
	}
	if len(all) == 0 {
		for _, c := range in.Devices {
			sum = sums.Add(sum, Devices(c, in.DeviceClasses, findOwner(c, in.Pods), now))
		}
		for _, s := range in.Services {
			sum = sums.Add(sum, Service(s))
		}
		for name, n := range in.Counts {
			for k := range objectUsage(name) {
				sum[k] = *resource.NewQuantity(int64(n), resource.DecimalSI)
			}
		}
	}
	out := corev1.ResourceList{}
	for name, hard := range q.Spec.Hard {
		got, ok := sum[name]
		if !ok {
			got = resource.Quantity{Format: hard.Format}
		}
		out[name] = got
	}
	return out
}

// ClaimInScope reports whether a claim meets one condition.
func ClaimInScope(c *corev1.PersistentVolumeClaim, s corev1.ScopedResourceSelectorRequirement) bool {
	if s.ScopeName != corev1.ResourceQuotaScopeVolumeAttributesClass {
		return false
	}
	classes := AttributesClasses(c)
	if len(classes) == 0 {
		return matchesClass("", s)
	}
	return slices.ContainsFunc(classes, func(class string) bool { return matchesClass(class, s) })
}

// AttributesClasses returns the VolumeAttributesClasses of a claim: the current, the
// desired and the one that it is being modified to. It counts towards each.
func AttributesClasses(c *corev1.PersistentVolumeClaim) []string {
	var out []string
	add := func(class *string) {
		if class != nil && *class != "" && !slices.Contains(out, *class) {
			out = append(out, *class)
		}
	}
	add(c.Spec.VolumeAttributesClassName)
	add(c.Status.CurrentVolumeAttributesClassName)
	if m := c.Status.ModifyVolumeStatus; m != nil {
		add(&m.TargetVolumeAttributesClassName)
	}
	return out
}

// Counted returns the resources, as "resource.group", that the quota limits by number,
// other than pods, services and claims.
func Counted(q *corev1.ResourceQuota) []string {
	var out []string
	for name := range q.Spec.Hard {
		n, isCount := strings.CutPrefix(string(name), countPrefix)
		if !isCount && len(objectUsage(n)) == 1 {
			continue
		}
		if n != "pods" && n != "services" && n != "persistentvolumeclaims" && !slices.Contains(out, n) {
			out = append(out, n)
		}
	}
	slices.Sort(out)
	return out
}
