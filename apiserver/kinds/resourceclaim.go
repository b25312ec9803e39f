package kinds

import (
	"strings"

	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/utils/ptr"

	"skein.dev/skein/apiserver/defaulting"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/validation"
)

// ResourceClaim declares requests for devices.
func ResourceClaim() registry.Kind {
	k := declareNamespaced[resourcev1.ResourceClaim, resourcev1.ResourceClaimList](resourcev1.SchemeGroupVersion, "resourceclaims")
	k.ReturnDeleted = true
	k.Columns = []metav1.TableColumnDefinition{
		stringColumn("State", "A summary of the current state (allocated, pending, reserved, etc.)."), ageColumn(),
	}
	k.Row = typedRow(func(c *resourcev1.ResourceClaim) []any { return []any{claimState(c), formatAge(c.CreationTimestamp)} })
	k.Default = typedDefault(defaulting.ResourceClaim)
	setStatusStrategies(&k, false, rules[*resourcev1.ResourceClaim]{
		create:   func(c *resourcev1.ResourceClaim) { dropDerivedAttributes(&c.Spec.Devices, nil) },
		update:   func(c, old *resourcev1.ResourceClaim) { dropDerivedAttributes(&c.Spec.Devices, &old.Spec.Devices) },
		validate: validation.ResourceClaim, validateUpdate: validation.ResourceClaimUpdate,
	}, rules[*resourcev1.ResourceClaim]{
		update: dropUnallocatedDevices, validateUpdate: validation.ResourceClaimStatusUpdate, ignoresMetadata: true,
	})
	return k
}

// dropDerivedAttributes clears the alpha field derivedAttributes, unless old uses it
// already.
func dropDerivedAttributes(c, old *resourcev1.DeviceClaim) {
	used := false
	if old != nil {
		eachDerivedAttributes(old, func(list *[]resourcev1.DeviceDerivedAttribute) { used = used || len(*list) > 0 })
	}
	if !used {
		eachDerivedAttributes(c, func(list *[]resourcev1.DeviceDerivedAttribute) { *list = nil })
	}
}

func eachDerivedAttributes(c *resourcev1.DeviceClaim, visit func(*[]resourcev1.DeviceDerivedAttribute)) {
	for i := range c.Requests {
		r := &c.Requests[i]
		if r.Exactly != nil {
			visit(&r.Exactly.DerivedAttributes)
		}
		for j := range r.FirstAvailable {
			visit(&r.FirstAvailable[j].DerivedAttributes)
		}
	}
}

// dropUnallocatedDevices removes the status of devices that are no longer allocated to
// the claim.
func dropUnallocatedDevices(c, old *resourcev1.ResourceClaim) {
	had, has := validation.AllocatedDevices(old.Status.Allocation), validation.AllocatedDevices(c.Status.Allocation)
	var kept []resourcev1.AllocatedDeviceStatus
	for i := range c.Status.Devices {
		d := &c.Status.Devices[i]
		if key := validation.DeviceOf(d); has[key] || !had[key] {
			kept = append(kept, *d)
		}
	}
	c.Status.Devices = kept
}

func claimState(c *resourcev1.ResourceClaim) string {
	var states []string
	if c.DeletionTimestamp != nil {
		states = append(states, "deleted")
	}
	switch {
	case c.Status.Allocation == nil && c.DeletionTimestamp == nil:
		states = append(states, "pending")
	case c.Status.Allocation == nil:
	case len(c.Status.ReservedFor) > 0:
		states = append(states, "allocated", "reserved")
	default:
		states = append(states, "allocated")
	}
	return strings.Join(states, ",")
}

// ResourceClaimTemplate declares templates for the claims of pods.
func ResourceClaimTemplate() registry.Kind {
	k := declareNamespaced[resourcev1.ResourceClaimTemplate, resourcev1.ResourceClaimTemplateList](resourcev1.SchemeGroupVersion, "resourceclaimtemplates")
	k.ReturnDeleted = true
	k.Columns = []metav1.TableColumnDefinition{ageColumn()}
	k.Row = typedRow(func(t *resourcev1.ResourceClaimTemplate) []any { return []any{formatAge(t.CreationTimestamp)} })
	k.Default = typedDefault(defaulting.ResourceClaimTemplate)
	k.Strategy = rules[*resourcev1.ResourceClaimTemplate]{
		create: func(t *resourcev1.ResourceClaimTemplate) { dropDerivedAttributes(&t.Spec.Spec.Devices, nil) },
		update: func(t, old *resourcev1.ResourceClaimTemplate) {
			dropDerivedAttributes(&t.Spec.Spec.Devices, &old.Spec.Spec.Devices)
		},
		validate: validation.ResourceClaimTemplate, validateUpdate: validation.ResourceClaimTemplateUpdate,
	}.toStrategy()
	return k
}

// DeviceClass declares classes of devices.
func DeviceClass() registry.Kind {
	k := declareClusterScoped[resourcev1.DeviceClass, resourcev1.DeviceClassList](resourcev1.SchemeGroupVersion, "deviceclasses")
	k.ReturnDeleted = true
	k.Columns = []metav1.TableColumnDefinition{ageColumn()}
	k.Row = typedRow(func(c *resourcev1.DeviceClass) []any { return []any{formatAge(c.CreationTimestamp)} })
	setGenerationStrategy(&k, rules[*resourcev1.DeviceClass]{validate: validation.DeviceClass, validateUpdate: validation.DeviceClassUpdate}, "Spec")
	return k
}

// ResourceSlice declares the devices that a driver offers.
func ResourceSlice() registry.Kind {
	spec := resourcev1.ResourceSliceSpec{}
	k := declareClusterScoped[resourcev1.ResourceSlice, resourcev1.ResourceSliceList](resourcev1.SchemeGroupVersion, "resourceslices")
	k.ReturnDeleted = true
	k.Columns = []metav1.TableColumnDefinition{
		stringColumn("Node", fieldDoc(spec, "nodeName")), stringColumn("Driver", fieldDoc(spec, "driver")),
		stringColumn("Pool", fieldDoc(resourcev1.ResourcePool{}, "name")), ageColumn(),
	}
	k.Row = typedRow(func(s *resourcev1.ResourceSlice) []any {
		return []any{ptr.Deref(s.Spec.NodeName, ""), s.Spec.Driver, s.Spec.Pool.Name, formatAge(s.CreationTimestamp)}
	})
	k.FieldRefusal = "field label not supported for resource.k8s.io/v1, Kind=ResourceSlice: %s"
	k.Select = typedSelect(func(s *resourcev1.ResourceSlice) fields.Set {
		return fields.Set{
			resourcev1.ResourceSliceSelectorNodeName: ptr.Deref(s.Spec.NodeName, ""),
			resourcev1.ResourceSliceSelectorDriver:   s.Spec.Driver,
			resourcev1.ResourceSliceSelectorPoolName: s.Spec.Pool.Name,
		}
	})
	k.Strategy = rules[*resourcev1.ResourceSlice]{
		create: func(s *resourcev1.ResourceSlice) {
			s.Generation = 1
			prepareResourceSlice(&s.Spec)
		},
		update: func(s, old *resourcev1.ResourceSlice) {
			bumpOnFieldChange(s, old, "Spec") // before fields are dropped, as upstream does
			prepareResourceSlice(&s.Spec)
		},
		validate: validation.ResourceSlice, validateUpdate: validation.ResourceSliceUpdate,
		warn: func(s, _ *resourcev1.ResourceSlice) []string {
			if d := s.Spec.Driver; d != strings.ToLower(d) {
				return []string{`spec.driver: driver names should be lowercase; "` + d + `" contains uppercase characters`}
			}
			return nil
		},
	}.toStrategy()
	return k
}

// prepareResourceSlice sets the times of new taints and drops alpha fields.
func prepareResourceSlice(s *resourcev1.ResourceSliceSpec) {
	s.PartitionTypeAttribute, s.SkipNodeOperations = nil, nil
	for i := range s.Devices {
		d := &s.Devices[i]
		d.NodeAllocatableResources = nil
		for j := range d.ConsumesCounters {
			d.ConsumesCounters[j].CompatibilityGroups = nil
		}
		for name, a := range d.Attributes {
			a.BoolValues, a.IntValues, a.StringValues, a.VersionValues = nil, nil, nil, nil
			d.Attributes[name] = a
		}
		for j := range d.Taints {
			setTaintTime(&d.Taints[j])
		}
	}
}

func setTaintTime(t *resourcev1.DeviceTaint) {
	if t.TimeAdded == nil {
		now := metav1.Now().Rfc3339Copy()
		t.TimeAdded = &now
	}
}

// DeviceTaintRule declares taints that administrators set on devices.
func DeviceTaintRule() registry.Kind {
	words := resourcev1.DeviceTaint{}
	k := declareClusterScoped[resourcev1.DeviceTaintRule, resourcev1.DeviceTaintRuleList](resourcev1.SchemeGroupVersion, "devicetaintrules")
	k.Columns = []metav1.TableColumnDefinition{
		stringColumn("Key", fieldDoc(words, "key")), stringColumn("Value", fieldDoc(words, "value")), stringColumn("Effect", fieldDoc(words, "effect")),
		stringColumn("TimeAdded", fieldDoc(words, "timeAdded")), ageColumn(),
	}
	k.Row = typedRow(func(r *resourcev1.DeviceTaintRule) []any {
		t, added := r.Spec.Taint, ""
		if t.TimeAdded != nil {
			added = formatAge(*t.TimeAdded)
		}
		return []any{t.Key, t.Value, string(t.Effect), added, formatAge(r.CreationTimestamp)}
	})
	k.Default = typedDefault(func(r *resourcev1.DeviceTaintRule) { setTaintTime(&r.Spec.Taint) })
	setStatusStrategies(&k, true, rules[*resourcev1.DeviceTaintRule]{
		update: func(r, old *resourcev1.DeviceTaintRule) {
			if t, had := &r.Spec.Taint, &old.Spec.Taint; t.Effect != had.Effect && t.TimeAdded.Equal(had.TimeAdded) {
				t.TimeAdded = nil // a taint with another effect is a new one
			}
			setTaintTime(&r.Spec.Taint)
		},
		validate: validation.DeviceTaintRule, validateUpdate: validation.DeviceTaintRuleUpdate, needsVersion: true,
	}, rules[*resourcev1.DeviceTaintRule]{validateUpdate: validation.DeviceTaintRuleStatusUpdate, ignoresMetadata: true})
	return k
}
