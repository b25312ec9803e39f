package nodeauth

import (
	"fmt"
	"net/http"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/authentication/authenticatorfactory"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	"k8s.io/apiserver/pkg/server/dynamiccertificates"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/identity"
	"skein.dev/skein/kubelet/server"
)

// How long a worker remembers the API's word on a token, and on a right: upstream's kubelet
// has the same.
const (
	tokenMemoryOfNode = 2 * time.Minute
	allowedMemory     = 5 * time.Minute
	deniedMemory      = 30 * time.Second
)

// Config says whose node API is guarded.
type Config struct {
	Node     string
	ClientCA []byte // in PEM
	// Client may review tokens and rights.
	Client kubernetes.Interface
	// Known is told each user that has authenticated, and its address.
	Known func(remoteAddr string, u user.Info)
}

// Delegate returns the check of a request to the node API, as upstream's kubelet has it: certificates are
// checked here, tokens and rights by the API.
func Delegate(c Config) (func(*http.Request) error, error) {
	clients, err := dynamiccertificates.NewStaticCAContent("clients", c.ClientCA)
	if err != nil {
		return nil, fmt.Errorf("read the client CA: %w", err)
	}
	backoff := wait.Backoff{Duration: 500 * time.Millisecond, Factor: 1.5, Jitter: 0.2, Steps: 5}
	authn, _, err := authenticatorfactory.DelegatingAuthenticatorConfig{
		TokenAccessReviewClient: c.Client.AuthenticationV1(), TokenAccessReviewTimeout: 10 * time.Second, WebhookRetryBackoff: &backoff,
		CacheTTL: tokenMemoryOfNode, ClientCertificateCAContentProvider: clients,
	}.New()
	if err != nil {
		return nil, fmt.Errorf("authenticate clients of the node API: %w", err)
	}
	authz, err := authorizerfactory.DelegatingAuthorizerConfig{
		SubjectAccessReviewClient: c.Client.AuthorizationV1(), AllowCacheTTL: allowedMemory, DenyCacheTTL: deniedMemory, WebhookRetryBackoff: &backoff,
	}.New()
	if err != nil {
		return nil, fmt.Errorf("authorize clients of the node API: %w", err)
	}
	return func(r *http.Request) error {
		byToken := r.Header.Get("Authorization") != "" // authentication takes it away
		known, ok, err := authn.AuthenticateRequest(r)
		if err != nil {
			return fmt.Errorf("%w: %w", server.ErrUnauthenticated, err)
		}
		if !ok {
			return server.ErrUnauthenticated
		}
		c.Known(r.RemoteAddr, known.User)
		if !byToken && known.User.GetName() == identity.KubeletClientUser {
			return nil // an API server of the mesh needs no right that a user could delete
		}
		var refused error
		for _, a := range Attributes(c.Node, known.User, r) {
			decision, reason, err := authz.Authorize(r.Context(), a)
			if decision == authorizer.DecisionAllow {
				return nil
			}
			if refused == nil {
				refused = fmt.Errorf("user %q may not %s nodes/%s %q: %s", known.User.GetName(), a.GetVerb(), a.GetSubresource(), a.GetName(), reason)
			}
			if err != nil {
				return fmt.Errorf("check the permissions of %s: %w", known.User.GetName(), err)
			}
		}
		return refused
	}, nil
}
