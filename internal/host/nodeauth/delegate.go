package daemon

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/authentication/authenticatorfactory"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	"k8s.io/apiserver/pkg/server/dynamiccertificates"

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

// newNodeAPI serves the node API as upstream's kubelet does that delegates: certificates are
// checked here, tokens and rights by the API.
func (w *worker) newNodeAPI() (nodeAPI, error) {
	clients, err := dynamiccertificates.NewStaticCAContent("clients", w.certs.keys().Authorities[identity.Clients])
	if err != nil {
		return nodeAPI{}, fmt.Errorf("read the authority of clients: %w", err)
	}
	backoff := wait.Backoff{Duration: 500 * time.Millisecond, Factor: 1.5, Jitter: 0.2, Steps: 5}
	authn, _, err := authenticatorfactory.DelegatingAuthenticatorConfig{
		TokenAccessReviewClient: w.client.AuthenticationV1(), TokenAccessReviewTimeout: 10 * time.Second, WebhookRetryBackoff: &backoff,
		CacheTTL: tokenMemoryOfNode, ClientCertificateCAContentProvider: clients,
	}.New()
	if err != nil {
		return nodeAPI{}, fmt.Errorf("authenticate clients of the node API: %w", err)
	}
	authz, err := authorizerfactory.DelegatingAuthorizerConfig{
		SubjectAccessReviewClient: w.client.AuthorizationV1(), AllowCacheTTL: allowedMemory, DenyCacheTTL: deniedMemory, WebhookRetryBackoff: &backoff,
	}.New()
	if err != nil {
		return nodeAPI{}, fmt.Errorf("authorize clients of the node API: %w", err)
	}
	return nodeAPI{
		serving: &tls.Config{
			MinVersion: tls.VersionTLS12, ClientAuth: tls.RequestClientCert, ClientCAs: w.certs.newPool(identity.Clients),
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &w.certs.current.Load().server, nil },
		},
		authorize: func(r *http.Request) error {
			byToken := r.Header.Get("Authorization") != "" // authentication takes it away
			known, ok, err := authn.AuthenticateRequest(r)
			if err != nil {
				return fmt.Errorf("%w: %w", server.ErrUnauthenticated, err)
			}
			if !ok {
				return server.ErrUnauthenticated
			}
			w.knowClient(r.RemoteAddr, known.User)
			if !byToken && known.User.GetName() == identity.KubeletClientUser {
				return nil // an API server of the mesh needs no right that a user could delete
			}
			var refused error
			for _, a := range nodeAttributes(string(w.record.Name), known.User, r) {
				decision, reason, err := authz.Authorize(r.Context(), a)
				if decision == authorizer.DecisionAllow {
					return nil
				}
				if refused == nil {
					refused = fmt.Errorf("user %q may not %s nodes/%s %q: %s", known.User.GetName(), a.GetVerb(), a.GetSubresource(), a.GetName(), reason)
				}
				if err != nil {
					return fmt.Errorf("ask the API for the rights of %s: %w", known.User.GetName(), err)
				}
			}
			return refused
		},
	}, nil
}
