// Package gateway translates the objects of the Gateway API (v1.6) into the tables of package route,
// and into the status that each of them shall have.
//
// Its invariant: it is pure, so all peers come to the same result; and what is referred to across
// namespaces is used only where the owner of the other namespace has allowed that.
package gateway

import (
	"crypto/tls"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/gateway-api/pkg/features"

	"skein.dev/skein/ingress/route"
)

const (
	// ClassName is the GatewayClass that every mesh has.
	ClassName = "skein"
	// Controller stands for the peers in a GatewayClass.
	Controller gatewayv1.GatewayController = "skein.dev/gateway"
)

// Object is an object of the Gateway API, of one of the types of its version v1.
type Object interface {
	metav1.Object
	runtime.Object
}

// Reader finds what objects of the Gateway API refer to. What it returns is only read; nil stands
// for what does not exist.
type Reader interface {
	Service(types.NamespacedName) *corev1.Service
	ConfigMap(types.NamespacedName) *corev1.ConfigMap
	// Certificate returns the certificate and the key in a Secret, or why there are none.
	Certificate(types.NamespacedName) (*tls.Certificate, error)
	NamespaceLabels(name string) labels.Set
}

// Plan is what the objects ask of the peers.
type Plan struct {
	// Gateways are those that the peers serve, the oldest first.
	Gateways []*route.Gateway
	// Updates are for the objects whose status is not as it shall be.
	Updates []Update
	// TLSKeys are the keys of all [route.BackendTLS] in the Gateways.
	TLSKeys map[string]bool
	// NeedsClass says that there is no GatewayClass with [ClassName].
	NeedsClass bool
}

// Update is a status to write.
type Update struct {
	// Object is a copy with the new status.
	Object Object
	// After are the Gateways that all peers should have before it is written.
	After []*route.Gateway
}

// translator has what one translation has found so far.
type translator struct {
	Reader

	now      metav1.Time
	plan     Plan
	classes  map[string]*gatewayv1.GatewayClass
	grants   map[string][]*gatewayv1.ReferenceGrant // by namespace
	policies map[policyTarget]*policy
	parents  map[parentKey]*parent
	bundles  map[types.NamespacedName]bundle
}

// Translate returns the plan for all objects of a cluster. It only reads them. now is the time of
// conditions that change.
func Translate(all []Object, r Reader, now time.Time) Plan {
	all = slices.SortedFunc(slices.Values(all), route.CompareAge)
	t := &translator{
		Reader: r, now: metav1.NewTime(now), plan: Plan{TLSKeys: map[string]bool{}},
		classes: map[string]*gatewayv1.GatewayClass{}, grants: map[string][]*gatewayv1.ReferenceGrant{},
		policies: map[policyTarget]*policy{}, parents: map[parentKey]*parent{}, bundles: map[types.NamespacedName]bundle{},
	}
	for _, c := range listKind[*gatewayv1.GatewayClass](all) {
		t.addClass(c)
	}
	t.plan.NeedsClass = t.classes[ClassName] == nil
	for _, g := range listKind[*gatewayv1.ReferenceGrant](all) {
		t.grants[g.Namespace] = append(t.grants[g.Namespace], g)
	}
	var policies []*policy
	for _, p := range listKind[*gatewayv1.BackendTLSPolicy](all) {
		policies = append(policies, t.addPolicy(p))
	}
	var gateways []*gateway
	for _, obj := range listKind[*gatewayv1.Gateway](all) {
		if g := t.addGateway(obj); g != nil {
			gateways = append(gateways, g)
		}
	}
	for _, set := range listKind[*gatewayv1.ListenerSet](all) {
		t.addListenerSet(set)
	}
	for _, obj := range all {
		if r, ok := readRoute(obj); ok {
			t.addRoute(r)
		}
	}
	for _, g := range gateways {
		t.completeGateway(g)
	}
	for _, p := range policies {
		t.updatePolicy(p)
	}
	return t.plan
}

func listKind[T Object](all []Object) (out []T) {
	for _, obj := range all {
		if one, ok := obj.(T); ok {
			out = append(out, one)
		}
	}
	return out
}

// addUpdate plans to write want, a copy of an object, unless its status is as before.
func (t *translator) addUpdate(want Object, status, before any, after ...*route.Gateway) {
	if !equality.Semantic.DeepEqual(status, before) {
		t.plan.Updates = append(t.plan.Updates, Update{Object: want, After: after})
	}
}

func (t *translator) addClass(c *gatewayv1.GatewayClass) {
	t.classes[c.Name] = c
	if c.Spec.ControllerName != Controller {
		return
	}
	want := c.DeepCopy()
	t.editConditions(&want.Status.Conditions, c).set(accepted, checkClass(c))
	want.Status.SupportedFeatures = listFeatures()
	t.addUpdate(want, want.Status, c.Status)
}

func checkClass(c *gatewayv1.GatewayClass) *fault {
	if c.Spec.ParametersRef != nil {
		return newFault(gatewayv1.GatewayClassReasonInvalidParameters, "class %s has a parametersRef, which %s does not support", c.Name, Controller)
	}
	return nil
}

// listFeatures returns the features that are carried out, sorted: all of the standard channel but
// those for service meshes.
func listFeatures() (out []gatewayv1.SupportedFeature) {
	names := []features.FeatureName{features.SupportHTTPRouteDestinationPortMatching, features.SupportTLSRouteModeMixed}
	for f := range features.AllFeatures.Difference(features.MeshCoreFeatures).Difference(features.MeshExtendedFeatures) {
		if f.Channel == features.FeatureChannelStandard {
			names = append(names, f.Name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		out = append(out, gatewayv1.SupportedFeature{Name: gatewayv1.FeatureName(name)})
	}
	return out
}

// describeGeneration returns what stands for an object's spec in the version of a Gateway.
func describeGeneration(obj metav1.Object) string {
	return fmt.Sprintf("%s/%d", obj.GetUID(), obj.GetGeneration())
}

// valueOr returns what p points to, or the default of a field that is not set.
func valueOr[T ~string](p *T, otherwise string) string {
	if p == nil {
		return otherwise
	}
	return string(*p)
}
