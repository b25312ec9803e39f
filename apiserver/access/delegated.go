package access

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/group"
	"k8s.io/apiserver/pkg/authentication/request/bearertoken"
	"k8s.io/apiserver/pkg/authentication/request/union"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"skein.dev/skein/apiserver/authn"
)

// ErrUnauthenticated is returned when a client shows nothing by which it is
// known, or something that is not good.
var ErrUnauthenticated = errors.New("a valid client certificate or bearer token is required")

// newDelegatedAuthn authenticates clients of this peer's other servers.
func newDelegatedAuthn(tokens authenticator.Token, c *Config) authenticator.Request {
	all := []authenticator.Request{bearertoken.New(tokens)}
	if c.ClientCA != nil {
		all = append(all, authn.Certificates(c.ClientCA, c.IsRevoked))
	}
	return group.NewAuthenticatedGroupAdder(union.New(all...))
}

// Identify returns the user who sent r to another server of this peer, as a
// TokenReview would, or by its client certificate. Nobody is anonymous there:
// it fails with ErrUnauthenticated.
func (a *Access) Identify(r *http.Request) (user.Info, error) {
	known, ok, err := a.delegated.AuthenticateRequest(r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnauthenticated, err)
	}
	if !ok {
		return nil, ErrUnauthenticated
	}
	return known.User, nil
}

// Allow decides as a SubjectAccessReview would; a request that may be allowed
// in several ways needs one of them. The error names the first.
func (a *Access) Allow(ctx context.Context, ways ...authorizer.Attributes) error {
	var refused error
	for _, way := range ways {
		decision, reason, err := a.Authorizer.Authorize(ctx, way)
		if decision == authorizer.DecisionAllow {
			return nil
		}
		if refused == nil {
			refused = fmt.Errorf("user %q may not %s %s/%s %q", way.GetUser().GetName(), way.GetVerb(), way.GetResource(), way.GetSubresource(), way.GetName())
			if err != nil {
				refused = fmt.Errorf("%w: %w", refused, err)
			} else if reason != "" {
				refused = fmt.Errorf("%w: %s", refused, reason)
			}
		}
	}
	return refused
}
