package validation

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/operation"
	"k8s.io/apimachinery/pkg/api/validate"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// checkEach validates a list of at most limit items with distinct keys. A
// negative limit is none.
func checkEach[T any, K comparable](p *problems, path *field.Path, list []T, limit int, key func(T) K, check func(at *field.Path, item *T)) {
	if limit >= 0 && len(list) > limit {
		p.addErrors(field.TooMany(path, len(list), limit))
		return
	}
	seen := map[K]bool{}
	for i := range list {
		check(path.Index(i), &list[i])
		if key == nil {
			continue
		}
		k := key(list[i])
		if seen[k] {
			p.addDuplicate(path.Index(i), k)
		}
		seen[k] = true
	}
}

// checkEachItem is checkEach with the messages of upstream's generated
// validation, which print the whole item.
func checkEachItem[T any, K comparable](p *problems, path *field.Path, list []T, limit int, key func(T) K, check func(at *field.Path, item *T)) {
	seen := map[K]bool{}
	checkEach[T, string](p, path, list, limit, nil, func(at *field.Path, item *T) {
		check(at, item)
		k := key(*item)
		if seen[k] {
			p.addDuplicate(at, *item)
		}
		seen[k] = true
	})
}

func keyOfString(s string) string { return s }

func (p *problems) checkShortName(path *field.Path, name string) {
	p.checkFormat(path, name, validation.IsDNS1123Label)
}

// requireShortName demands a DNS label, with the messages of upstream's
// generated validation.
func (p *problems) requireShortName(path *field.Path, name string) {
	p.requireFormat(path, name, content.IsDNS1123Label)
}

func checkPoolName(p *problems, path *field.Path, name string) {
	if name == "" {
		p.addRequired(path, "")
		return
	}
	if len(name) > resourcev1.PoolNameMaxLength {
		p.addErrors(field.TooLong(path, "", resourcev1.PoolNameMaxLength))
	}
	for part := range strings.SplitSeq(name, "/") {
		p.checkFormat(path, part, validation.IsDNS1123Subdomain)
	}
}

// checkGenerated runs a rule of upstream's generated validation.
func checkGenerated[T any](p *problems, path *field.Path, value T,
	rule func(context.Context, operation.Operation, *field.Path, *T, *T) field.ErrorList,
) {
	//nolint:forbidigo // the rules have a context, and none looks at it
	ctx := context.TODO()
	p.addErrors(rule(ctx, operation.Operation{}, path, &value, nil)...)
}

// checkQualifiedName validates the name of an attribute or a capacity: a C
// identifier, with or without a driver's domain.
func checkQualifiedName(p *problems, path *field.Path, name string) {
	domain, id, ok := strings.Cut(name, "/")
	switch {
	case strings.Count(name, "/") > 1:
	case !ok:
		checkIdentifier(p, path, name)
	default:
		if domain == "" {
			p.addInvalid(path, "", "the domain must not be empty")
		} else {
			checkCSIDriverName(p, path, domain)
		}
		if id == "" {
			p.addInvalid(path, "", "the name must not be empty")
		} else {
			checkIdentifier(p, path, id)
		}
	}
}

func checkIdentifier(p *problems, path *field.Path, id string) {
	if len(id) > resourcev1.DeviceMaxIDLength {
		p.addErrors(field.TooLong(path, "", resourcev1.DeviceMaxIDLength))
	}
	p.checkFormat(path, id, content.IsCIdentifier)
}

// requestNames holds the names of a claim's requests, each with those of its
// subrequests.
type requestNames map[string][]string

func requestsOf(c *resourcev1.DeviceClaim) requestNames {
	out := requestNames{}
	for i := range c.Requests {
		r := &c.Requests[i]
		out[r.Name] = nil
		for _, sub := range r.FirstAvailable {
			out[r.Name] = append(out[r.Name], sub.Name)
		}
	}
	return out
}

const notARequest = "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'"

// checkReference validates the name of a request or of one of its subrequests.
func (r requestNames) checkReference(p *problems, path *field.Path, name string) {
	if strings.Count(name, "/") > 1 {
		p.addInvalid(path, name, notARequest)
		return
	}
	for part := range strings.SplitSeq(name, "/") {
		p.checkShortName(path, part)
	}
	request, sub, ok := strings.Cut(name, "/")
	subs, found := r[request]
	if !found || ok && !slices.Contains(subs, sub) {
		p.addInvalid(path, name, notARequest)
	}
}

func checkDeviceClaim(p *problems, path *field.Path, c *resourcev1.DeviceClaim) {
	names := requestsOf(c)
	checkEachItem(p, path.Child("requests"), c.Requests, resourcev1.DeviceRequestsMaxSize,
		func(r resourcev1.DeviceRequest) string { return r.Name },
		func(at *field.Path, r *resourcev1.DeviceRequest) { checkDeviceRequest(p, at, r) })
	checkEach[resourcev1.DeviceConstraint, string](p, path.Child("constraints"), c.Constraints, resourcev1.DeviceConstraintsMaxSize, nil,
		func(at *field.Path, r *resourcev1.DeviceConstraint) {
			checkRequestRefs(p, at.Child("requests"), r.Requests, names)
			if r.MatchAttribute != nil {
				checkGenerated(p, at.Child("matchAttribute"), *r.MatchAttribute, validate.ResourceFullyQualifiedName)
			}
			if r.DistinctAttribute != nil {
				checkGenerated(p, at.Child("distinctAttribute"), *r.DistinctAttribute, validate.ResourceFullyQualifiedName)
			}
			if r.MatchAttribute == nil && r.DistinctAttribute == nil {
				p.addRequired(at, `exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields are set`)
			}
		})
	checkEach[resourcev1.DeviceClaimConfiguration, string](p, path.Child("config"), c.Config, resourcev1.DeviceConfigMaxSize, nil,
		func(at *field.Path, r *resourcev1.DeviceClaimConfiguration) {
			checkRequestRefs(p, at.Child("requests"), r.Requests, names)
			checkOpaqueConfig(p, at.Child("opaque"), r.Opaque, false)
		})
}

func checkRequestRefs(p *problems, path *field.Path, list []string, names requestNames) {
	checkEach(p, path, list, resourcev1.DeviceRequestsMaxSize, keyOfString, func(at *field.Path, name *string) { names.checkReference(p, at, *name) })
}

func checkDeviceRequest(p *problems, at *field.Path, r *resourcev1.DeviceRequest) {
	p.checkShortName(at.Child("name"), r.Name)
	const one = "exactly one of `exactly` or `firstAvailable` is required"
	several, first := len(r.FirstAvailable) > 0, at.Child("firstAvailable")
	switch {
	case several && r.Exactly != nil:
		p.addInvalid(at, nil, one+", but multiple fields are set")
		checkWantedDevicesGenerated(p, at.Child("exactly"), r.Exactly.AllocationMode, r.Exactly.Tolerations)
		checkSubRequests(p, first, r.FirstAvailable)
	case several:
		checkSubRequests(p, first, r.FirstAvailable)
		for i := range r.FirstAvailable {
			r, at := &r.FirstAvailable[i], first.Index(i)
			p.checkShortName(at.Child("name"), r.Name)
			checkWantedDevices(p, at, r.Selectors, r.AllocationMode, r.Count, r.Tolerations)
		}
	case r.Exactly != nil:
		e, at := r.Exactly, at.Child("exactly")
		p.requireFormat(at.Child("deviceClassName"), e.DeviceClassName, validation.IsDNS1123Subdomain)
		checkWantedDevicesGenerated(p, at, e.AllocationMode, e.Tolerations)
		checkWantedDevices(p, at, e.Selectors, e.AllocationMode, e.Count, e.Tolerations)
	default:
		p.addRequired(at, one)
	}
}

// checkSubRequests validates the alternatives of a request with the rules that
// upstream generates. These apply even where there may be no alternatives.
func checkSubRequests(p *problems, path *field.Path, list []resourcev1.DeviceSubRequest) {
	checkEachItem(p, path, list, resourcev1.FirstAvailableDeviceRequestMaxSize,
		func(r resourcev1.DeviceSubRequest) string { return r.Name },
		func(at *field.Path, r *resourcev1.DeviceSubRequest) {
			p.requireFormat(at.Child("deviceClassName"), r.DeviceClassName, content.IsDNS1123Subdomain)
			checkWantedDevicesGenerated(p, at, r.AllocationMode, r.Tolerations)
		})
}

// checkWantedDevicesGenerated is the generated part of checkWantedDevices.
func checkWantedDevicesGenerated(p *problems, at *field.Path, mode resourcev1.DeviceAllocationMode, tolerations []resourcev1.DeviceToleration) {
	checkOneOf(p, at.Child("allocationMode"), mode, resourcev1.DeviceAllocationModeAll, resourcev1.DeviceAllocationModeExactCount)
	for i := range tolerations {
		checkTolerationGenerated(p, at.Child("tolerations").Index(i), &tolerations[i])
	}
}

func checkWantedDevices(p *problems, at *field.Path, selectors []resourcev1.DeviceSelector,
	mode resourcev1.DeviceAllocationMode, count int64, tolerations []resourcev1.DeviceToleration,
) {
	checkDeviceSelectors(p, at.Child("selectors"), selectors, false)
	if mode == resourcev1.DeviceAllocationModeAll && count != 0 {
		p.addInvalid(at.Child("count"), count, "must not be specified when allocationMode is 'All'")
	}
	if mode == resourcev1.DeviceAllocationModeExactCount {
		p.checkPositiveCount(at.Child("count"), count)
	}
	for i := range tolerations {
		checkTolerationValue(p, at.Child("tolerations").Index(i), &tolerations[i])
	}
}

func (p *problems) checkPositiveCount(at *field.Path, n int64) {
	if n <= 0 {
		p.addInvalid(at, n, "must be greater than zero")
	}
}

func checkOpaqueConfig(p *problems, at *field.Path, o *resourcev1.OpaqueDeviceConfiguration, stored bool) {
	if o == nil {
		p.addRequired(at, "")
		return
	}
	checkDriverName(p, at.Child("driver"), o.Driver)
	checkJSONObject(p, at.Child("parameters"), o.Parameters.Raw, stored, resourcev1.OpaqueParametersMaxLength)
}

func checkJSONObject(p *problems, at *field.Path, raw []byte, stored bool, limit int) {
	var v any
	switch {
	case len(raw) == 0:
		p.addRequired(at, "")
		return
	case !stored && len(raw) > limit:
		p.addErrors(field.TooLong(at, "", limit))
		return
	}
	if err := json.Unmarshal(raw, &v); err != nil {
		p.addInvalid(at, "<value omitted>", fmt.Sprintf("error parsing data as JSON: %v", err))
	} else if v == nil {
		p.addRequired(at, "")
	} else if _, ok := v.(map[string]any); !ok {
		p.addInvalid(at, "<value omitted>", "must be a valid JSON object")
	}
}

func taintEffects() []resourcev1.DeviceTaintEffect {
	return []resourcev1.DeviceTaintEffect{
		resourcev1.DeviceTaintEffectNoExecute, resourcev1.DeviceTaintEffectNoSchedule, resourcev1.DeviceTaintEffectNone,
	}
}

func checkDeviceToleration(p *problems, at *field.Path, t *resourcev1.DeviceToleration) {
	checkTolerationGenerated(p, at, t)
	checkTolerationValue(p, at, t)
}

// checkTolerationGenerated is the generated part of checkDeviceToleration.
func checkTolerationGenerated(p *problems, at *field.Path, t *resourcev1.DeviceToleration) {
	if t.Key != "" {
		p.checkLabelName(at.Child("key"), t.Key)
	}
	requireOneOf(p, at.Child("operator"), t.Operator, resourcev1.DeviceTolerationOpEqual, resourcev1.DeviceTolerationOpExists)
	if t.Effect != "" {
		checkOneOf(p, at.Child("effect"), t.Effect, taintEffects()...)
	}
}

func checkTolerationValue(p *problems, at *field.Path, t *resourcev1.DeviceToleration) {
	if t.Operator == resourcev1.DeviceTolerationOpExists && t.Value != "" {
		p.addInvalid(at.Child("value"), t.Value, "must be empty for operator `Exists`")
	}
	if t.Operator == resourcev1.DeviceTolerationOpEqual {
		p.checkFormat(at.Child("value"), t.Value, validation.IsValidLabelValue)
	}
}

// checkDeviceTaint validates a taint. An unknown effect is tolerated if old has
// it.
func checkDeviceTaint(p *problems, at *field.Path, t, old *resourcev1.DeviceTaint) {
	p.checkLabelName(at.Child("key"), t.Key)
	if t.Value != "" {
		p.checkFormat(at.Child("value"), t.Value, validation.IsValidLabelValue)
	}
	if old == nil || old.Effect != t.Effect {
		requireOneOf(p, at.Child("effect"), t.Effect, taintEffects()...)
	}
}

// checkBindingConditions validates the conditions that binding waits for, and
// those that make it fail.
func checkBindingConditions(p *problems, at *field.Path, good, bad []string) {
	ok, fail := at.Child("bindingConditions"), at.Child("bindingFailureConditions")
	for _, l := range []struct {
		at    *field.Path
		names []string
		limit int
	}{{ok, good, resourcev1.BindingConditionsMaxSize}, {fail, bad, resourcev1.BindingFailureConditionsMaxSize}} {
		checkEach[string, string](p, l.at, l.names, l.limit, nil, func(at *field.Path, name *string) { p.checkLabelName(at, *name) })
		checkEach(p, l.at, l.names, -1, keyOfString, func(*field.Path, *string) {})
	}
	for i, name := range bad {
		if slices.Contains(good, name) {
			p.addInvalid(fail.Index(i), name, "bindingFailureConditions must not overlap with bindingConditions")
		}
	}
	if len(good) == 0 && len(bad) > 0 {
		p.addInvalid(ok, good, "bindingConditions are required to use bindingFailureConditions")
	}
	if len(bad) == 0 && len(good) > 0 {
		p.addInvalid(fail, bad, "bindingFailureConditions are required to use bindingConditions")
	}
}

// nodeChoice holds the three alternatives for the nodes of devices.
type nodeChoice struct {
	name     *string
	selector *corev1.NodeSelector
	all      *bool
}

// checkChoice validates the alternatives and returns the names of those that
// are set.
func (c nodeChoice) checkChoice(p *problems, at *field.Path, empty string, oneTerm bool) (fields []string) {
	if c.name != nil {
		if *c.name == "" {
			p.addInvalid(at.Child("nodeName"), *c.name, empty)
		} else {
			fields = append(fields, "`nodeName`")
			p.checkFormat(at.Child("nodeName"), *c.name, validation.IsDNS1123Subdomain)
		}
	}
	if c.selector != nil {
		fields = append(fields, "`nodeSelector`")
		checkNodeSelector(p, at.Child("nodeSelector"), c.selector, false)
		if oneTerm && len(c.selector.NodeSelectorTerms) != 1 {
			p.addInvalid(at.Child("nodeSelector", "nodeSelectorTerms"), withGoFieldNames(c.selector.NodeSelectorTerms), "must have exactly one node selector term")
		}
	}
	return append(fields, checkOnlyTrue(p, at, "allNodes", c.all)...)
}

func checkOnlyTrue(p *problems, at *field.Path, name string, v *bool) []string {
	if v == nil {
		return nil
	}
	if !*v {
		p.addInvalid(at.Child(name), *v, "must be either unset or set to true")
		return nil
	}
	return []string{"`" + name + "`"}
}
