// Package plugins builds the admission chain: our own rules of package admit and,
// after them, upstream's plugins, which users configure by objects.
//
// Its invariant: a plugin of upstream's exists only once something configures it.
// Most clusters have no such object, and each plugin brings an environment for
// expressions, informers and polls.
package plugins

import (
	"context"
	"fmt"
	"io"
	"iter"
	"net/netip"
	"sync"
	"sync/atomic"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/initializer"
	mutatingpolicy "k8s.io/apiserver/pkg/admission/plugin/policy/mutating"
	validatingpolicy "k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	webhookinitializer "k8s.io/apiserver/pkg/admission/plugin/webhook/initializer"
	mutatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/mutating"
	validatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/validating"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	quota "k8s.io/apiserver/pkg/quota/v1"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"k8s.io/component-base/compatibility"

	"skein.dev/skein/apiserver/admit"
	"skein.dev/skein/apiserver/authz"
	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/registry"
)

const admissionGroup = "admissionregistration.k8s.io/"

// Config configures the chain.
type Config struct {
	Choice

	Objects *objects.Reader
	// Kinds and CRDs are what this server serves itself, by which the kinds that
	// policies take parameters from are known without a request.
	Kinds []registry.Kind
	CRDs  func() ([]*apiextensionsv1.CustomResourceDefinition, error)
	// Client reaches this very server; Informers returns a factory whose
	// informers read the replica.
	Client     *rest.Config
	Informers  func(kubernetes.Interface) informers.SharedInformerFactory
	Authorizer authorizer.Authorizer
	RBAC       *authz.RBAC
	Version    compatibility.EffectiveVersion
	// PodCIDRs are the cluster's ranges for pods.
	PodCIDRs []netip.Prefix
	// VIP returns the virtual address of the API.
	VIP func() netip.Addr
	// CheckSchedulerConfig refuses a text that the scheduler cannot follow; it may be nil.
	CheckSchedulerConfig func(text string) error
	// VerticalAutoscalers yields those of a namespace; it may be nil.
	VerticalAutoscalers func(namespace string) iter.Seq[runtime.Object]
}

// builder makes the plugins of upstream's.
type builder struct {
	Config

	ctx context.Context //nolint:containedctx // the life of the plugins' informers
}

// wantsQuota is the part of the quota plugin that is told how to count.
type wantsQuota interface{ SetQuotaConfiguration(c quota.Configuration) }

// New returns the chain: our own rules and, after them, what users configure,
// policies before webhooks, as upstream has them. A webhook that changes an object
// has the mutating rules run once more over what it made of it. Plugins run until
// ctx ends.
func New(ctx context.Context, c Config) (admission.Interface, error) {
	b := &builder{Config: c, ctx: ctx}
	files, err := readConfigurations(c.File)
	if err != nil {
		return nil, err
	}
	security, err := admit.PodSecurityConfig(files[podSecurityPlugin])
	if err != nil {
		return nil, err
	}
	plugins, err := c.selectPlugins(files)
	if err != nil {
		return nil, err
	}
	rationed := b.newOnDemand(func() (admission.Interface, error) { return newQuota(files.configOf(quotaPlugin)) }, "/resourcequotas")
	rationed.always = files[quotaPlugin] != nil // it may limit what no quota names
	chosen := []admission.Interface{admit.Chain(admit.Config{
		Reader: c.Objects, Authorizer: c.Authorizer, RBAC: c.RBAC, Resource: b.resourceOf, PodSecurity: security, Plugins: plugins,
		PodCIDRs: c.PodCIDRs, VIP: c.VIP, VerticalAutoscalers: c.VerticalAutoscalers, CheckSchedulerConfig: c.CheckSchedulerConfig,
	})}
	for _, p := range []struct {
		name string
		*onDemand
	}{
		{mutatingPolicyPlugin, b.newOnDemand(func() (admission.Interface, error) { return mutatingpolicy.NewPlugin(nil) },
			admissionGroup+"mutatingadmissionpolicies")},
		{mutatingPlugin, b.newOnDemand(func() (admission.Interface, error) {
			return mutatingwebhook.NewMutatingWebhook(files.configOf(mutatingPlugin))
		}, admissionGroup+"mutatingwebhookconfigurations")},
		{validatingPolicyPlugin, b.newOnDemand(func() (admission.Interface, error) { return validatingpolicy.NewPlugin(nil) },
			admissionGroup+"validatingadmissionpolicies")},
		{validatingPlugin, b.newOnDemand(func() (admission.Interface, error) {
			return validatingwebhook.NewValidatingAdmissionWebhook(files.configOf(validatingPlugin))
		}, admissionGroup+"validatingwebhookconfigurations")},
		{quotaPlugin, rationed},
	} {
		if plugins.Runs(p.name, true) {
			chosen = append(chosen, p.onDemand)
		}
	}
	chain := admission.NewChainHandler(chosen...)
	// Only a set of registered plugins gets the second run.
	const name = "Skein"
	registered := admission.NewPlugins()
	registered.Register(name, func(io.Reader) (admission.Interface, error) { return chain, nil })
	return registered.NewFromPlugins([]string{name}, noPluginConfig{}, noInitializer{}, nil)
}

type noPluginConfig struct{}

func (noPluginConfig) ConfigFor(string) (io.Reader, error) { return nil, nil } //nolint:nilnil // there is none

type noInitializer struct{}

func (noInitializer) Initialize(admission.Interface) {}

// onDemand is a plugin of k8s.io/apiserver that is made when the first object
// exists that configures it. Until then it costs a look into the replica.
type onDemand struct {
	isConfigured func() bool
	name         string // "group/resource" of its configuration, for errors
	always       bool   // a file configures it too
	newPlugin    func() (admission.Interface, error)
	initialize   func(admission.Interface) (start func() (waitReady func() error), err error)

	running atomic.Pointer[admission.Interface]

	mu        sync.Mutex // held while the plugin is made; guards the fields below
	starting  admission.Interface
	waitReady func() error // nil: nothing is starting
}

var (
	_ admission.MutationInterface   = (*onDemand)(nil)
	_ admission.ValidationInterface = (*onDemand)(nil)
)

func (b *builder) newOnDemand(newPlugin func() (admission.Interface, error), resource string) *onDemand {
	return &onDemand{
		isConfigured: func() bool { return b.Objects.Any(resource) },
		name:         resource, newPlugin: newPlugin, initialize: b.initializePlugin,
	}
}

// initializePlugin gives a plugin what it asks for. Its informers run after
// start; what that returns waits until the plugin can judge every kind that is
// served.
func (b *builder) initializePlugin(p admission.Interface) (start func() (waitReady func() error), err error) {
	client, err := kubernetes.NewForConfig(b.Client)
	if err != nil {
		return nil, err
	}
	dyn, err := dynamic.NewForConfig(b.Client)
	if err != nil {
		return nil, err
	}
	stop := b.ctx.Done()
	own := &paramInformers{SharedInformerFactory: b.Informers(client), newFactory: func() informers.SharedInformerFactory { return b.Informers(client) }}
	kinds := &kindMapper{ResettableRESTMapper: restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(client.Discovery())), mappingOf: b.restMappingOf}
	if w, ok := p.(initializer.WantsExcludedAdmissionResources); ok {
		w.SetExcludedAdmissionResources(reviewResources())
	}
	described := newDiscoveryTracker(client)
	initializer.New(described, dyn, own, b.Authorizer, utilfeature.DefaultFeatureGate, b.Version, stop, kinds).Initialize(p)
	webhookinitializer.NewPluginInitializer(WebhookClients(b.Client), b.Objects).Initialize(p)
	if w, ok := p.(wantsQuota); ok {
		w.SetQuotaConfiguration(newQuotaConfiguration(b.Objects))
	}
	if err := admission.ValidateInitialization(p); err != nil {
		return nil, err
	}
	return func() func() error {
		own.SharedInformerFactory.Start(stop)
		if _, ok := p.(*mutatingpolicy.Plugin); ok {
			return func() error { return described.waitForDescription(b.ctx) }
		}
		return func() error { return nil }
	}, nil
}

// reviewResources are TokenReview, SubjectAccessReview and the like, which are
// never stored. They are exempt from admission policies: a policy must not be able
// to block authentication or authorization.
func reviewResources() []schema.GroupResource {
	authn, authz := "authentication.k8s.io", "authorization.k8s.io"
	return []schema.GroupResource{
		{Group: authn, Resource: "selfsubjectreviews"},
		{Group: authn, Resource: "tokenreviews"},
		{Group: authz, Resource: "localsubjectaccessreviews"},
		{Group: authz, Resource: "selfsubjectaccessreviews"},
		{Group: authz, Resource: "selfsubjectrulesreviews"},
		{Group: authz, Resource: "subjectaccessreviews"},
	}
}

// getPlugin returns the plugin, nil while nothing configures it.
func (o *onDemand) getPlugin() (admission.Interface, error) {
	if p := o.running.Load(); p != nil {
		return *p, nil
	}
	if !o.always && !o.isConfigured() {
		return nil, nil //nolint:nilnil // nothing to ask
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if p := o.running.Load(); p != nil {
		return *p, nil
	}
	if o.waitReady == nil {
		p, err := o.newPlugin()
		if err != nil {
			return nil, fmt.Errorf("create admission plugin %s: %w", o.name, err)
		}
		start, err := o.initialize(p)
		if err != nil {
			return nil, fmt.Errorf("prepare admission plugin %s: %w", o.name, err)
		}
		o.starting, o.waitReady = p, start()
	}
	// It runs now. If it is not ready in time, the next request waits for this
	// one instead of starting another.
	if err := o.waitReady(); err != nil {
		return nil, fmt.Errorf("start admission plugin %s: %w", o.name, err)
	}
	o.running.Store(&o.starting)
	return o.starting, nil
}

// Handles implements admission.Interface.
func (*onDemand) Handles(admission.Operation) bool { return true }

// Admit implements admission.MutationInterface.
func (o *onDemand) Admit(ctx context.Context, a admission.Attributes, i admission.ObjectInterfaces) error {
	p, err := o.getPlugin()
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	if m, ok := p.(admission.MutationInterface); ok && p.Handles(a.GetOperation()) {
		return m.Admit(ctx, a, i)
	}
	return nil
}

// Validate implements admission.ValidationInterface.
func (o *onDemand) Validate(ctx context.Context, a admission.Attributes, i admission.ObjectInterfaces) error {
	p, err := o.getPlugin()
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	if v, ok := p.(admission.ValidationInterface); ok && p.Handles(a.GetOperation()) {
		return v.Validate(ctx, a, i)
	}
	return nil
}
