// Package access says which user a request comes from and what that user may do.
//
// Its invariant: whoever shows a credential that is not good is refused, not
// treated as anonymous.
package access

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/authenticatorfactory"
	"k8s.io/apiserver/pkg/authentication/group"
	"k8s.io/apiserver/pkg/authentication/request/bearertoken"
	"k8s.io/apiserver/pkg/authentication/request/union"
	"k8s.io/apiserver/pkg/authentication/request/websocket"
	"k8s.io/apiserver/pkg/authentication/token/cache"
	tokenunion "k8s.io/apiserver/pkg/authentication/token/union"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"skein.dev/skein/api/trust"
	"skein.dev/skein/apiserver/authn"
	"skein.dev/skein/apiserver/authz"
	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/reload"
)

// Config configures an [Access].
type Config struct {
	Objects *objects.Reader
	Files   *reload.Files // follows the two configuration files
	Peer    string
	// Issuer is the name of this cluster's own issuer of tokens.
	Issuer string
	// InProcess authenticates the peer's own components.
	InProcess authenticator.Request
	// ServiceAccounts authenticates tokens of service accounts; nil: none is good.
	ServiceAccounts authenticator.Token
	// ClientCA signs client certificates; nil: none is good.
	ClientCA *trust.Bundle
	// IsRevoked tells client certificates that are no longer good; nil: all are.
	IsRevoked func(*x509.Certificate) bool
	// FrontProxyCA signs the certificates of front proxies; nil: none is trusted.
	FrontProxyCA *trust.Bundle
	// AuthenticationFile and AuthorizationFile are paths of an
	// AuthenticationConfiguration and an AuthorizationConfiguration; may be empty.
	AuthenticationFile, AuthorizationFile string
	TokenWebhook                          TokenWebhook
}

// TokenWebhook is a server that knows users by tokens.
type TokenWebhook struct {
	// File is a kubeconfig that says how it is reached; empty: nobody is asked.
	File string
	// Version is that of the TokenReview it takes, v1 or v1beta1.
	Version string
}

// Access authenticates and authorizes requests.
type Access struct {
	Authenticator authenticator.Request
	// Tokens authenticates bearer tokens alone, for TokenReviews.
	Tokens     authenticator.Token
	Authorizer authorizer.Authorizer
	Rules      authorizer.RuleResolver
	// RBAC reads the roles in the replica again at each Refresh.
	RBAC *authz.RBAC
	// RequestHeaders are those of front proxies; nil: none is trusted.
	RequestHeaders *authenticatorfactory.RequestHeaderConfig

	delegated authenticator.Request // of this peer's other servers
}

// New reads the configuration files. Issuers of tokens are polled for their keys
// until ctx ends.
func New(ctx context.Context, c Config) (*Access, error) {
	a := &Access{RBAC: authz.NewRBAC(func() authz.Policy { return readPolicy(c.Objects) })}
	if c.FrontProxyCA != nil {
		a.RequestHeaders = newRequestHeaderConfig()
	}
	if err := a.buildAuthenticator(ctx, &c); err != nil {
		return nil, err
	}
	d, err := newAuthorizers(&c, ownAuthorizers{node: &authz.Node{Objects: c.Objects}, rbac: a.RBAC})
	if err != nil {
		return nil, err
	}
	a.Authorizer, a.Rules = d.Authorizer, d.RuleResolver
	return a, nil
}

// Results of token checks are kept this long, as upstream does.
const (
	tokenSuccessTTL = 10 * time.Second
	tokenFailureTTL = 10 * time.Second
)

// buildAuthenticator tries the ways to know a user in order of their cost.
func (a *Access) buildAuthenticator(ctx context.Context, c *Config) error {
	all := []authenticator.Request{c.InProcess}
	if a.RequestHeaders != nil {
		all = append(all, newFrontProxyAuthn(a.RequestHeaders, authn.VerifyOptions(c.FrontProxyCA)))
	}
	if c.ClientCA != nil {
		all = append(all, authn.Certificates(c.ClientCA, c.IsRevoked))
	}
	tokens := []authenticator.Token{authenticator.WrapAudienceAgnosticToken([]string{c.Issuer}, authn.Bootstrap{Reader: c.Objects})}
	if c.ServiceAccounts != nil {
		tokens = append(tokens, c.ServiceAccounts)
	}
	// Other issuers come after this cluster's own tokens, which cost nothing.
	external, err := newExternalAuthn(ctx, c)
	if err != nil {
		return err
	}
	tokens = append(tokens, external)
	if c.TokenWebhook.File != "" {
		ask, err := newTokenWebhook(c)
		if err != nil {
			return err
		}
		tokens = append(tokens, ask)
	}
	a.Tokens = cache.New(tokenunion.New(tokens...), false, tokenSuccessTTL, tokenFailureTTL)
	a.delegated = newDelegatedAuthn(a.Tokens, c)
	all = append(all, bearertoken.New(a.Tokens), websocket.NewProtocolAuthenticator(a.Tokens))
	known := group.NewAuthenticatedGroupAdder(union.New(all...))
	a.Authenticator = union.NewFailOnError(known, external)
	return nil
}

func listObjects[T runtime.Object](r *objects.Reader, resource string) []T {
	return slices.Collect(objects.All[T](r, rbacv1.GroupName+"/"+resource, ""))
}

func readPolicy(r *objects.Reader) authz.Policy {
	return authz.Policy{
		Roles:               listObjects[*rbacv1.Role](r, "roles"),
		ClusterRoles:        listObjects[*rbacv1.ClusterRole](r, "clusterroles"),
		RoleBindings:        listObjects[*rbacv1.RoleBinding](r, "rolebindings"),
		ClusterRoleBindings: listObjects[*rbacv1.ClusterRoleBinding](r, "clusterrolebindings"),
	}
}
