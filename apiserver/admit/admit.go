// Package admit implements upstream's admission plugins, and the checks of
// upstream's registries that need more than the object itself: its namespace,
// its service account, the rights of the user.
//
// Its invariant: the rules run in the order of [Chain], all that change an
// object before all that only check it, and they read nothing but the replica.
package admit

import (
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	podsecurityconfig "k8s.io/pod-security-admission/admission/api"

	"skein.dev/skein/apiserver/authz"
)

// Reader reads objects from the replica. Its methods return nil for objects
// that do not exist.
type Reader interface {
	ServiceAccount(namespace, name string) *corev1.ServiceAccount
	Pod(namespace, name string) *corev1.Pod
	Node(name string) *corev1.Node
	// Get finds an object of the "group/resource".
	Get(resource, namespace, name string) runtime.Object
	// Each yields the objects of the "group/resource" in a namespace, or in
	// all with "". They are read-only.
	Each(resource, namespace string) iter.Seq[runtime.Object]
	// CatchUp makes the next reads see all that was written anywhere before.
	CatchUp(ctx context.Context) error
}

func namespaceOf(r Reader, name string) *corev1.Namespace {
	ns, _ := r.Get("/namespaces", "", name).(*corev1.Namespace)
	return ns
}

// Config configures the rules.
type Config struct {
	Reader     Reader
	Authorizer authorizer.Authorizer
	RBAC       *authz.RBAC
	// Resource returns the plural name of a custom resource's kind, "" if there
	// is none.
	Resource func(schema.GroupVersionKind) string
	// PodSecurity holds the default levels and the exemptions of the plugin
	// PodSecurity; nil: everything is privileged that no namespace restricts.
	PodSecurity *podsecurityconfig.PodSecurityConfiguration
	// PodCIDRs are the cluster's ranges for pods, which no pool of addresses may have.
	PodCIDRs []netip.Prefix
	// VIP returns the virtual address of the API, which no pool or Service may have; it may be nil.
	VIP func() netip.Addr
	// VerticalAutoscalers yields those of a namespace; it may be nil.
	VerticalAutoscalers func(namespace string) iter.Seq[runtime.Object]
	// CheckSchedulerConfig refuses a text that the scheduler cannot follow; it may be nil.
	CheckSchedulerConfig func(text string) error
	// Plugins enables and disables plugins.
	Plugins Plugins
}

// Chain returns the enabled rules as one admission plugin.
func Chain(c Config) admission.Interface {
	var chosen []admission.Interface
	for _, r := range c.listRules() {
		if c.Plugins.Runs(r.plugin, !r.optional) {
			chosen = append(chosen, r)
		}
	}
	return admission.NewChainHandler(chosen...)
}

// listRules returns all rules in the order in which they run. A rule's function
// has the name of upstream's plugin where it implements a whole one.
func (c *Config) listRules() []*rule {
	create, update := []admission.Operation{admission.Create}, []admission.Operation{admission.Update}
	both, remove := []admission.Operation{admission.Create, admission.Update}, []admission.Operation{admission.Delete}
	all := []admission.Operation{admission.Create, admission.Update, admission.Delete}
	return []*rule{
		{plugin: "NamespaceLifecycle", mutate: c.namespaceLifecycle, operations: all},
		{plugin: "LimitRanger", mutate: c.defaultLimits, validate: c.checkLimits, operations: both},
		{plugin: "VerticalPodAutoscaler", mutate: c.applyRecommendation, validate: c.checkVerticalAutoscaler, operations: both}, // upstream: a webhook
		{plugin: "ServiceAccount", mutate: c.serviceAccount, operations: create},
		{plugin: "ServiceAccount", validate: c.checkMountableSecrets, operations: both},
		{plugin: "NodeRestriction", mutate: c.nodeRestriction, operations: all},
		{plugin: "TaintNodesByCondition", mutate: taintNodesByCondition, operations: create},
		{plugin: "AlwaysPullImages", optional: true, mutate: alwaysPullImages, validate: checkAlwaysPullImages, operations: both},
		{plugin: "Priority", mutate: c.resolvePriority, validate: c.checkSingleDefault, operations: both},
		{plugin: "Priority", mutate: c.resolveGroupPriority, operations: both},
		{validate: keepSystemPriority, operations: remove},      // upstream: registry of priorityclasses
		{validate: c.protectServiceAddress, operations: remove}, // upstream creates the address again
		{validate: protectSystemObjects, operations: remove},
		{validate: c.protectNode, operations: remove},
		{validate: c.protectPeer, operations: all},
		{plugin: "DefaultTolerationSeconds", mutate: defaultTolerationSeconds, operations: both},
		{plugin: eventRateLimit, optional: true, validate: newEventLimiter(c.Plugins.EventLimits), operations: both},
		{plugin: "DefaultStorageClass", mutate: c.defaultStorageClass, operations: create},
		{plugin: "StorageObjectInUseProtection", mutate: storageObjectInUseProtection, operations: create},
		{plugin: "PodGroupProtection", mutate: podGroupProtection, operations: create},
		{plugin: "PersistentVolumeClaimResize", validate: c.persistentVolumeClaimResize, operations: update},
		{plugin: "RuntimeClass", mutate: c.runtimeClass, validate: c.checkOverhead, operations: create},
		{plugin: "PodResizeValidator", validate: c.checkResizeFits, operations: update},
		{plugin: "PodTopologyLabels", mutate: c.podTopologyLabels, operations: create},
		{plugin: "CertificateApproval", validate: c.certificateApproval, operations: update},
		{plugin: "CertificateSigning", validate: c.certificateSigning, operations: update},
		{plugin: "CertificateSigning", validate: c.podCertificateSigning, operations: update},
		{plugin: "ClusterTrustBundleAttest", validate: c.clusterTrustBundleAttest, operations: both},
		{plugin: "CertificateSubjectRestriction", validate: certificateSubjectRestriction, operations: create},
		{plugin: "DefaultIngressClass", mutate: c.defaultIngressClass, operations: create},
		{plugin: "DenyServiceExternalIPs", optional: true, validate: denyServiceExternalIPs, operations: both},
		{validate: c.checkAddressPool, operations: both},
		{validate: c.protectVIP, operations: both},
		{mutate: keepStatusManagers, operations: update},
		{validate: c.checkSchedulerConfig, operations: all},
		{validate: c.authorizePolicyParams, operations: both},  // upstream: registry of admission policies
		{validate: c.checkDeviceAdminAccess, operations: both}, // upstream: registry of resourceclaims
		{validate: c.authorizeClaimStatus, operations: update}, // upstream: registry of resourceclaims
		{plugin: "PodSecurity", validate: newPodSecurity(*c).checkPodSecurity, operations: both},
		{validate: c.checkEscalation, operations: both}, // upstream: registry of roles and bindings
	}
}

// rule is one admission rule. It changes objects (mutate), checks them
// (validate), or both.
type rule struct {
	plugin           string // upstream's name; "": upstream has no plugin for it
	optional         bool   // runs only if it is enabled
	operations       []admission.Operation
	mutate, validate func(ctx context.Context, a admission.Attributes) error
}

var (
	_ admission.MutationInterface   = (*rule)(nil)
	_ admission.ValidationInterface = (*rule)(nil)
)

// Handles implements admission.Interface.
func (r *rule) Handles(op admission.Operation) bool {
	return slices.Contains(r.operations, op)
}

// Admit implements admission.MutationInterface.
func (r *rule) Admit(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if r.mutate == nil {
		return nil
	}
	return r.mutate(ctx, a)
}

// Validate implements admission.ValidationInterface.
func (r *rule) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if r.validate == nil {
		return nil
	}
	return r.validate(ctx, a)
}

func isResource(a admission.Attributes, group, resource, sub string) bool {
	return a.GetResource().GroupResource() == schema.GroupResource{Group: group, Resource: resource} && a.GetSubresource() == sub
}

func newForbidden(a admission.Attributes, format string, args ...any) error {
	return admission.NewForbidden(a, fmt.Errorf(format, args...))
}

// newPod returns the pod that a request creates or changes, if it is one.
func newPod(a admission.Attributes) *corev1.Pod {
	if !isResource(a, "", "pods", "") {
		return nil
	}
	p, _ := a.GetObject().(*corev1.Pod)
	return p
}
