package admit

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	genericapirequest "k8s.io/apiserver/pkg/endpoints/request"
)

// authorizeClaimStatus demands a permission for each part of a ResourceClaim's
// status (KEP-4817): resourceclaims/binding for the allocation, and
// resourceclaims/driver for the status of a driver's devices. A driver that
// runs on the node of the devices needs only the narrower verb for that node.
func (c Config) authorizeClaimStatus(ctx context.Context, a admission.Attributes) error {
	if !isResource(a, resourcev1.GroupName, "resourceclaims", "status") {
		return nil
	}
	old, ok1 := a.GetOldObject().(*resourcev1.ResourceClaim)
	claim, ok2 := a.GetObject().(*resourcev1.ResourceClaim)
	if !ok1 || !ok2 {
		return nil
	}
	verb := "update"
	if info, ok := genericapirequest.RequestInfoFrom(ctx); ok {
		verb = info.Verb
	}
	// check returns nil if one of the verbs is allowed, else the refusal of the last.
	check := func(subresource, namespace, name string, verbs ...string) (refusal error) {
		for _, verb := range verbs {
			asked := authorizer.AttributesRecord{
				User: a.GetUserInfo(), Verb: verb, Namespace: namespace, Name: name, ResourceRequest: true,
				APIGroup: a.GetResource().Group, APIVersion: a.GetResource().Version, Resource: "resourceclaims", Subresource: subresource,
			}
			d, reason, _ := c.Authorizer.Authorize(ctx, asked)
			if d == authorizer.DecisionAllow {
				return nil
			}
			refusal = responsewriters.ForbiddenStatusError(asked, reason)
		}
		return refusal
	}
	var errs field.ErrorList
	was, is := &old.Status, &claim.Status
	if !equality.Semantic.DeepEqual(was.Allocation, is.Allocation) || !equality.Semantic.DeepEqual(was.ReservedFor, is.ReservedFor) {
		if err := check(resourcev1.SubresourceBinding, "", "", verb); err != nil {
			errs = append(errs, field.Forbidden(field.NewPath("status", "allocation"),
				fmt.Sprintf(`changing status.allocation or status.reservedFor requires resource="resourceclaims/binding", verb=%q permission: %v`, verb, err)))
		}
	}
	verbs := []string{resourcev1.VerbPrefixArbitraryNode + verb}
	if node := allocatedNode(is.Allocation); node != "" && nodeOfRequestingPod(a) == node {
		verbs = slices.Insert(verbs, 0, resourcev1.VerbPrefixAssociatedNode+verb)
	}
	for _, driver := range changedDrivers(was, is) {
		if err := check(resourcev1.SubresourceDriver, a.GetNamespace(), driver, verbs...); err != nil {
			errs = append(errs, field.Forbidden(field.NewPath("status", "devices"),
				fmt.Sprintf(`changing status.devices requires resource="resourceclaims/driver", verb="%s" permission: %v`, verbs, err)))
		}
	}
	if len(errs) > 0 {
		return apierrors.NewInvalid(a.GetKind().GroupKind(), a.GetName(), errs)
	}
	return nil
}

// changedDrivers returns the drivers whose device status has changed, sorted.
// Without an allocation the device status is dropped, so none counts.
func changedDrivers(was, is *resourcev1.ResourceClaimStatus) (drivers []string) {
	if is.Allocation == nil {
		return nil
	}
	same := func(all []resourcev1.AllocatedDeviceStatus, d resourcev1.AllocatedDeviceStatus) bool {
		return slices.ContainsFunc(all, func(o resourcev1.AllocatedDeviceStatus) bool { return equality.Semantic.DeepEqual(o, d) })
	}
	for _, pair := range [][2][]resourcev1.AllocatedDeviceStatus{{was.Devices, is.Devices}, {is.Devices, was.Devices}} {
		for _, d := range pair[1] {
			if !same(pair[0], d) {
				drivers = append(drivers, d.Driver)
			}
		}
	}
	slices.SortFunc(drivers, cmp.Compare[string])
	return slices.Compact(drivers)
}

// allocatedNode returns the node of an allocation that is for a single node,
// else "".
func allocatedNode(r *resourcev1.AllocationResult) string {
	if r == nil || r.NodeSelector == nil || len(r.NodeSelector.NodeSelectorTerms) != 1 {
		return ""
	}
	t := r.NodeSelector.NodeSelectorTerms[0]
	if len(t.MatchExpressions) != 0 || len(t.MatchFields) != 1 {
		return ""
	}
	f := t.MatchFields[0]
	if f.Key != "metadata.name" || f.Operator != corev1.NodeSelectorOpIn || len(f.Values) != 1 {
		return ""
	}
	return f.Values[0]
}

// nodeOfRequestingPod returns the node of the pod whose token made the request, "" if
// no pod's token did.
func nodeOfRequestingPod(a admission.Attributes) string {
	u := a.GetUserInfo()
	if _, _, err := serviceaccount.SplitUsername(u.GetName()); err != nil {
		return ""
	}
	if names := u.GetExtra()[serviceaccount.NodeNameKey]; len(names) == 1 {
		return names[0]
	}
	return ""
}
