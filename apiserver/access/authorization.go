package access

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"
	apiserverapi "k8s.io/apiserver/pkg/apis/apiserver"
	"k8s.io/apiserver/pkg/apis/apiserver/load"
	"k8s.io/apiserver/pkg/apis/apiserver/validation"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	authorizationcel "k8s.io/apiserver/pkg/authorization/cel"
	authzunion "k8s.io/apiserver/pkg/authorization/union"
	"k8s.io/apiserver/pkg/util/webhook"
	authzwebhook "k8s.io/apiserver/plugin/pkg/authorizer/webhook"
	authzmetrics "k8s.io/apiserver/plugin/pkg/authorizer/webhook/metrics"

	"skein.dev/skein/apiserver/authz"
)

const (
	modeNode, modeRBAC = "Node", "RBAC"
	modeWebhook        = string(apiserverapi.TypeWebhook)
)

// authorizerAndRules is an authorizer with its rule resolver.
type authorizerAndRules struct {
	authorizer.Authorizer
	authorizer.RuleResolver
}

// authorizationFile asks the authorizers that an AuthorizationConfiguration
// names, in its order.
type authorizationFile struct {
	own      ownAuthorizers
	compiler authorizationcel.Compiler
	current  atomic.Pointer[authorizerAndRules]
}

// ownAuthorizers decide without a webhook.
type ownAuthorizers struct {
	node *authz.Node
	rbac *authz.RBAC
}

var (
	_ authorizer.Authorizer   = (*authorizationFile)(nil)
	_ authorizer.RuleResolver = (*authorizationFile)(nil)
)

// Authorize implements authorizer.Authorizer.
func (f *authorizationFile) Authorize(ctx context.Context, a authorizer.Attributes) (authorizer.Decision, string, error) {
	return f.current.Load().Authorize(ctx, a)
}

// ConditionsAwareAuthorize implements authorizer.Authorizer.
func (f *authorizationFile) ConditionsAwareAuthorize(ctx context.Context, a authorizer.Attributes) authorizer.ConditionsAwareDecision {
	return f.current.Load().ConditionsAwareAuthorize(ctx, a)
}

// EvaluateConditions implements authorizer.Authorizer.
func (f *authorizationFile) EvaluateConditions(ctx context.Context, d authorizer.ConditionsAwareDecision, data authorizer.ConditionsData) (authorizer.Decision, string, error) {
	return f.current.Load().EvaluateConditions(ctx, d, data)
}

// RulesFor implements authorizer.RuleResolver.
func (f *authorizationFile) RulesFor(ctx context.Context, u user.Info, namespace string) ([]authorizer.ResourceRuleInfo, []authorizer.NonResourceRuleInfo, bool, error) {
	return f.current.Load().RulesFor(ctx, u, namespace)
}

// newAuthorizers asks, without a file, in this order: is it the administrators'
// group, a node at its own work, or anybody with a role.
func newAuthorizers(c *Config, own ownAuthorizers) (*authorizerAndRules, error) {
	if c.AuthorizationFile == "" {
		return own.buildUnion(&apiserverapi.AuthorizationConfiguration{Authorizers: []apiserverapi.AuthorizerConfiguration{
			{Type: modeNode, Name: "node"}, {Type: modeRBAC, Name: "rbac"},
		}}, nil)
	}
	f := &authorizationFile{own: own, compiler: authorizationcel.NewDefaultCompiler()}
	raw, err := c.Files.Open(c.AuthorizationFile, f.reloadFile)
	if err != nil {
		return nil, fmt.Errorf("read authorization configuration: %w", err)
	}
	if err := f.applyConfig(raw); err != nil {
		return nil, fmt.Errorf("authorization configuration %s: %w", c.AuthorizationFile, err)
	}
	return &authorizerAndRules{f, f}, nil
}

// reloadFile takes a new content of the file.
func (f *authorizationFile) reloadFile(_ context.Context, raw []byte) error {
	return f.applyConfig(raw)
}

func (f *authorizationFile) applyConfig(raw []byte) error {
	file, err := parseAuthorization(raw, f.compiler)
	if err != nil {
		return err
	}
	d, err := f.own.buildUnion(file, f.compiler)
	if err != nil {
		return err
	}
	f.current.Store(d)
	return nil
}

func parseAuthorization(raw []byte, compiler authorizationcel.Compiler) (*apiserverapi.AuthorizationConfiguration, error) {
	file, err := load.LoadFromData(raw)
	if err != nil {
		return nil, err
	}
	errs := validation.ValidateAuthorizationConfiguration(compiler, nil, file, sets.New(modeNode, modeRBAC, modeWebhook), sets.New(modeWebhook))
	if len(errs) > 0 {
		return nil, errs.ToAggregate()
	}
	for _, needed := range []string{modeNode, modeRBAC} {
		if !slices.ContainsFunc(file.Authorizers, func(a apiserverapi.AuthorizerConfiguration) bool { return string(a.Type) == needed }) {
			return nil, fmt.Errorf("authorizers: %s is required: Skein's own components are authorized by it", needed)
		}
	}
	return file, nil
}

// buildUnion builds the authorizers that a configuration names into one.
func (o ownAuthorizers) buildUnion(file *apiserverapi.AuthorizationConfiguration, compiler authorizationcel.Compiler) (*authorizerAndRules, error) {
	all := []authzunion.NamedAuthorizer{{
		AuthorizerName: "privileged", Authorizer: authorizerfactory.NewPrivilegedGroups(user.SystemPrivilegedGroup),
	}}
	var rules []authorizer.RuleResolver
	for _, a := range file.Authorizers {
		var d authorizerAndRules
		switch string(a.Type) {
		case modeNode:
			d = authorizerAndRules{o.node, o.node}
		case modeRBAC:
			d = authorizerAndRules{o.rbac, o.rbac}
		case modeWebhook:
			w, err := newWebhookAuthorizer(&a, compiler)
			if err != nil {
				return nil, fmt.Errorf("authorizer %s: %w", a.Name, err)
			}
			d = authorizerAndRules{w, w}
		default:
			return nil, errors.New("unknown type of authorizer " + string(a.Type))
		}
		all = append(all, authzunion.NamedAuthorizer{AuthorizerName: a.Name, Authorizer: d.Authorizer})
		rules = append(rules, d.RuleResolver)
	}
	together, err := authzunion.New(all...)
	if err != nil {
		return nil, fmt.Errorf("authorizers: %w", err)
	}
	return &authorizerAndRules{together, authzunion.NewRuleResolvers(rules...)}, nil
}

func webhookBackoff() *wait.Backoff {
	b := webhook.DefaultRetryBackoffWithInitialDelay(webhookInitialBackoff)
	return &b
}

// noMetrics drops the metrics of webhooks, which nobody reads here yet.
type noMetrics struct {
	authzmetrics.NoopRequestMetrics
	authzmetrics.NoopWebhookMetrics
	authorizationcel.MatcherMetrics
}

func newWebhookAuthorizer(a *apiserverapi.AuthorizerConfiguration, compiler authorizationcel.Compiler) (*authzwebhook.WebhookAuthorizer, error) {
	w := a.Webhook
	if w.ConnectionInfo.Type != apiserverapi.AuthorizationWebhookConnectionInfoTypeKubeConfigFile || w.ConnectionInfo.KubeConfigFile == nil {
		return nil, errors.New("webhook.connectionInfo must specify a kubeConfigFile")
	}
	client, err := webhook.LoadKubeconfig(*w.ConnectionInfo.KubeConfigFile, nil)
	if err != nil {
		return nil, err
	}
	client.Timeout = w.Timeout.Duration
	onError := authorizer.DecisionDeny
	if w.FailurePolicy == apiserverapi.FailurePolicyNoOpinion {
		onError = authorizer.DecisionNoOpinion
	}
	yes, no := w.AuthorizedTTL.Duration, w.UnauthorizedTTL.Duration
	if !w.CacheAuthorizedRequests {
		yes = 0
	}
	if !w.CacheUnauthorizedRequests {
		no = 0
	}
	return authzwebhook.New(client, w.SubjectAccessReviewVersion, yes, no, *webhookBackoff(), onError, w.MatchConditions, a.Name,
		noMetrics{MatcherMetrics: authorizationcel.NewMatcherMetrics()}, compiler)
}
