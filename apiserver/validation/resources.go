package validation

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	apimachinery "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	resourcehelper "k8s.io/component-helpers/resource"

	"skein.dev/skein/api/quantity"
)

// resourceNameRule validates the name of a resource.
type resourceNameRule func(p *problems, path *field.Path, name corev1.ResourceName)

func isHugePage(name corev1.ResourceName) bool {
	return strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix)
}

// isNativeResource reports whether Kubernetes itself defines the resource.
func isNativeResource(name corev1.ResourceName) bool {
	return !strings.Contains(string(name), "/") || strings.Contains(string(name), corev1.ResourceDefaultNamespacePrefix)
}

// isExtended reports whether name is an extended resource, which vendors
// define.
func isExtended(name corev1.ResourceName) bool {
	if isNativeResource(name) || strings.HasPrefix(string(name), corev1.DefaultResourceRequestsPrefix) {
		return false
	}
	quota := corev1.DefaultResourceRequestsPrefix + string(name)
	return len(validation.IsQualifiedName(quota)) == 0
}

// allowsOvercommit reports whether requests may be less than limits.
func allowsOvercommit(name corev1.ResourceName) bool {
	return isNativeResource(name) && !isHugePage(name)
}

// isIntegerResource reports whether a resource exists only in whole units.
func isIntegerResource(name corev1.ResourceName) bool {
	return isExtended(name) || slices.Contains(countedResources(), name)
}

// countedResources returns the numbers of objects that a quota limits.
func countedResources() []corev1.ResourceName {
	return []corev1.ResourceName{
		corev1.ResourcePods, corev1.ResourceServices, corev1.ResourceReplicationControllers, corev1.ResourceQuotas,
		corev1.ResourceSecrets, corev1.ResourceConfigMaps, corev1.ResourcePersistentVolumeClaims,
		corev1.ResourceServicesNodePorts, corev1.ResourceServicesLoadBalancers,
	}
}

func isContainerStandard(name corev1.ResourceName) bool {
	return name == corev1.ResourceCPU || name == corev1.ResourceMemory || name == corev1.ResourceEphemeralStorage || isHugePage(name)
}

// isUnprefixedResource reports whether name needs no prefix.
func isUnprefixedResource(name corev1.ResourceName) bool {
	others := []corev1.ResourceName{
		corev1.ResourceRequestsCPU, corev1.ResourceRequestsMemory, corev1.ResourceRequestsEphemeralStorage,
		corev1.ResourceLimitsCPU, corev1.ResourceLimitsMemory, corev1.ResourceLimitsEphemeralStorage,
		corev1.ResourceRequestsStorage, corev1.ResourceStorage,
	}
	return isContainerStandard(name) || slices.Contains(countedResources(), name) || slices.Contains(others, name) ||
		strings.HasPrefix(string(name), corev1.ResourceRequestsHugePagesPrefix)
}

// checkResourceName validates a resource name by the rules that apply
// everywhere. It returns whether the name is valid.
func checkResourceName(p *problems, path *field.Path, name corev1.ResourceName) bool {
	complaints := validation.IsQualifiedName(string(name))
	p.addInvalid(path, name, complaints...)
	if len(complaints) > 0 {
		return false
	}
	if !strings.Contains(string(name), "/") && !isUnprefixedResource(name) {
		p.addInvalid(path, name, "must be a standard resource type or fully qualified")
		return false
	}
	return true
}

func checkContainerResourceName(p *problems, path *field.Path, name corev1.ResourceName) {
	checkResourceName(p, path, name)
	switch bare := !strings.Contains(string(name), "/"); {
	case bare && !isContainerStandard(name):
		p.addInvalid(path, name, "must be a standard resource for containers")
	case !isNativeResource(name) && !isExtended(name):
		p.addInvalid(path, name, "doesn't follow extended resource name standard")
	}
}

func checkPodResourceName(p *problems, path *field.Path, name corev1.ResourceName) {
	if !checkResourceName(p, path, name) || resourcehelper.IsSupportedPodLevelResource(name) {
		return
	}
	supported := slices.Sorted(maps.Keys(resourcehelper.SupportedPodLevelResources()))
	p.addErrors(field.NotSupported(path, name, supported))
}

// checkQuantity demands an amount that is not negative, and a whole one for
// resources in units.
func (p *problems) checkQuantity(path *field.Path, name corev1.ResourceName, q resource.Quantity) {
	p.checkNonNegativeQuantity(path, q)
	if isIntegerResource(name) && q.MilliValue()%1000 != 0 {
		p.addInvalid(path, q, "must be an integer")
	}
}

func (p *problems) checkNonNegativeQuantity(path *field.Path, q resource.Quantity) {
	if q.Cmp(resource.Quantity{}) < 0 {
		p.addInvalid(path, q.String(), apimachinery.IsNegativeErrorMsg)
	}
}

// checkRequirements validates requests and limits, and that no request exceeds
// its limit.
func (c *podCheck) checkRequirements(path *field.Path, r *corev1.ResourceRequirements, rule resourceNameRule) {
	limits, requests := path.Child("limits"), path.Child("requests")
	huge, ordinary := false, false
	amount := func(at *field.Path, name corev1.ResourceName, q resource.Quantity) {
		rule(c.problems, at, name)
		c.checkQuantity(at, name, q)
		if isHugePage(name) {
			huge = true
			if !c.tolerates.indivisibleHugePages && !isWholePages(name, q) {
				c.addInvalid(at, q.String(), fmt.Sprintf("%s is not positive integer multiple of %s", q.String(), name))
			}
		}
		ordinary = ordinary || name == corev1.ResourceCPU || name == corev1.ResourceMemory
	}
	for _, name := range slices.Sorted(maps.Keys(r.Limits)) {
		amount(limits.Key(string(name)), name, r.Limits[name])
	}
	for _, name := range slices.Sorted(maps.Keys(r.Requests)) {
		q := r.Requests[name]
		amount(requests.Key(string(name)), name, q)
		limit, limited := r.Limits[name]
		switch {
		case !limited && !allowsOvercommit(name):
			c.addRequired(limits, "Limit must be set for non overcommitable resources")
		case !limited:
		case q.Cmp(limit) != 0 && !allowsOvercommit(name):
			c.addInvalid(requests, q.String(), fmt.Sprintf("must be equal to %s limit of %s", name, limit.String()))
		case q.Cmp(limit) > 0:
			c.addInvalid(requests, q.String(), fmt.Sprintf("must be less than or equal to %s limit of %s", name, limit.String()))
		}
	}
	c.forbidIf(path, huge && !ordinary, "HugePages require cpu or memory")
	c.checkClaimRefs(path.Child("claims"), r.Claims)
}

// isWholePages reports whether an amount is a multiple of the resource's page
// size.
func isWholePages(name corev1.ResourceName, q resource.Quantity) bool {
	size, err := quantity.Parse(strings.TrimPrefix(string(name), corev1.ResourceHugePagesPrefix))
	if err != nil || size.Sign() < 1 || size.MilliValue()%1000 != 0 {
		return false
	}
	return q.Value()%size.Value() == 0
}

// checkClaimRefs validates a container's references to the claims of its pod.
func (c *podCheck) checkClaimRefs(path *field.Path, refs []corev1.ResourceClaim) {
	seen := map[string]bool{}
	for i, ref := range refs {
		at := path.Index(i)
		if ref.Name == "" {
			c.addRequired(at, "")
			continue
		}
		c.checkClaimOverlap(at, ref, seen)
		if !c.claims[ref.Name] {
			missing := field.NotFound(at, ref.Name)
			missing.Detail = "must be one of the names in pod.spec.resourceClaims which is empty"
			if len(c.claims) > 0 {
				missing.Detail = "must be one of the names in pod.spec.resourceClaims: " + strings.Join(slices.Sorted(maps.Keys(c.claims)), ", ")
			}
			c.addErrors(missing)
		}
	}
}

func (c *podCheck) checkClaimOverlap(at *field.Path, ref corev1.ResourceClaim, seen map[string]bool) {
	if seen[ref.Name] {
		c.addDuplicate(at, ref.Name)
		return
	}
	key := ref.Name
	if ref.Request != "" {
		c.problems.checkFormat(at.Child("request"), ref.Request, validation.IsDNS1123Label)
		key += "/" + ref.Request
	}
	if seen[key] {
		c.addDuplicate(at, key)
	} else if ref.Request == "" {
		for _, other := range slices.Sorted(maps.Keys(seen)) {
			if strings.HasPrefix(other, ref.Name+"/") {
				c.addDuplicate(at, ref.Name)
			}
		}
	}
	seen[key] = true
}

// checkClaims validates the pod's resource claims and records their names.
func (c *podCheck) checkClaims(path *field.Path) {
	c.claims = map[string]bool{}
	seen := map[string]bool{}
	for i := range c.spec.ResourceClaims {
		at, claim := path.Index(i), &c.spec.ResourceClaims[i]
		if claim.Name != "" {
			c.claims[claim.Name] = true
		}
		if c.meta != nil {
			if _, static := c.meta.Annotations[corev1.MirrorPodAnnotationKey]; static {
				c.addForbidden(field.NewPath(""), "static pods do not support resource claims")
				continue
			}
		}
		switch {
		case claim.Name == "":
			c.addRequired(at.Child("name"), "")
		case seen[claim.Name]:
			c.addDuplicate(at.Child("name"), claim.Name)
		default:
			c.problems.checkFormat(at.Child("name"), claim.Name, validation.IsDNS1123Label)
			seen[claim.Name] = true
		}
		shown := withGoFieldNames(*claim)
		switch named, templated := claim.ResourceClaimName != nil, claim.ResourceClaimTemplateName != nil; {
		case named && templated:
			c.addInvalid(at, shown, "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified")
		case !named && !templated:
			c.addInvalid(at, shown, "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`")
		}
		if n := claim.ResourceClaimName; n != nil {
			c.checkName(at.Child("resourceClaimName"), *n, apimachinery.NameIsDNSSubdomain)
		}
		if n := claim.ResourceClaimTemplateName; n != nil {
			c.checkName(at.Child("resourceClaimTemplateName"), *n, apimachinery.NameIsDNSSubdomain)
		}
	}
}

func (c *podCheck) checkOverhead(path *field.Path) {
	kept := c.tolerates
	(&podCheck{problems: c.problems, spec: c.spec, tolerates: kept}).checkRequirements(path,
		&corev1.ResourceRequirements{Limits: c.spec.Overhead}, checkContainerResourceName)
}

// checkPodResources validates pod-level resources against those of the
// containers.
func (c *podCheck) checkPodResources(path *field.Path) {
	r := c.spec.Resources
	if r == nil {
		return
	}
	path = path.Child("resources")
	if c.spec.OS != nil && c.spec.OS.Name == corev1.Windows {
		c.addForbidden(path, "may not be set for a windows pod")
		return
	}
	c.forbidIf(path.Child("claims"), r.Claims != nil, "claims may not be set for Resources at pod-level")
	c.checkRequirements(path, r, checkPodResourceName)
	pod := &corev1.Pod{Spec: *c.spec}
	requests := resourcehelper.AggregateContainerRequests(pod, resourcehelper.PodResourcesOptions{})
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		sum := requests[name]
		if q, ok := r.Requests[name]; ok && sum.Cmp(q) > 0 {
			c.addInvalid(path.Child("requests").Key(string(name)), q.String(),
				"must be greater than or equal to aggregate container requests of "+sum.String())
		}
	}
	limits := resourcehelper.AggregateContainerLimits(pod, resourcehelper.PodResourcesOptions{})
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		sum := limits[name]
		if q, ok := r.Limits[name]; ok && isHugePage(name) && sum.Cmp(q) > 0 {
			c.addInvalid(path.Child("limits").Key(string(name)), q.String(),
				"must be greater than or equal to aggregate container limits of "+sum.String())
		}
	}
	for i := range c.spec.Containers {
		own := c.spec.Containers[i].Resources.Limits
		for _, name := range slices.Sorted(maps.Keys(own)) {
			q := own[name]
			if limit, ok := r.Limits[name]; ok && q.Cmp(limit) > 0 {
				c.addInvalid(path.Child("containers").Index(i).Key(string(name)).Child("limits"), q.String(),
					"must be less than or equal to pod limits of "+limit.String())
			}
		}
	}
}
