package daemon

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"skein.dev/skein/apiserver"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/nodeauth"
	"skein.dev/skein/kubelet/server"
	"skein.dev/skein/link"
)

// delegatedAuth authenticates and authorizes the requests to a full peer's other ports by its own API server.
type delegatedAuth struct {
	api        *apiserver.Server
	node       string
	knowClient func(remoteAddr string, u user.Info)
}

func newDelegatedAuth(cp *controlPlane) delegatedAuth {
	return delegatedAuth{api: cp.api, node: string(cp.record.Name), knowClient: knowClients(cp.clients)}
}

// authorizeNodeAPI decides about a request to the node API as a kubelet does
// that delegates to the API server: by certificate or token, and by the
// caller's rights on this node. The API server is asked in this process, so
// that it costs nothing and works without quorum. The API servers of the mesh
// themselves need no RBAC rights, which a user could delete.
func (d delegatedAuth) authorizeNodeAPI(r *http.Request) error {
	byToken := r.Header.Get("Authorization") != "" // Identify takes it away
	u, err := d.identifyClient(r)
	if err != nil {
		return err
	}
	if !byToken && u.GetName() == identity.KubeletClientUser {
		return nil
	}
	return d.api.Allow(r.Context(), nodeauth.Attributes(d.node, u, r)...)
}

// authorizePath decides about a request to a component as upstream's do: by certificate or
// token, and by the caller's rights on the path, which are those on the API server's.
func (d delegatedAuth) authorizePath(r *http.Request) error {
	u, err := d.identifyClient(r)
	if err != nil {
		return err
	}
	return d.api.Allow(r.Context(), authorizer.AttributesRecord{User: u, Verb: "get", Path: r.URL.Path})
}

// identifyClient returns the user whose certificate or token a request carries.
func (d delegatedAuth) identifyClient(r *http.Request) (user.Info, error) {
	u, err := d.api.Identify(r)
	if errors.Is(err, apiserver.ErrUnauthenticated) {
		return nil, fmt.Errorf("%w: %w", server.ErrUnauthenticated, err)
	}
	if err != nil {
		return nil, err
	}
	d.knowClient(r.RemoteAddr, u)
	return u, nil
}

// knowClients returns a function that keeps the connection which a user has from an address.
// Administrators have no limit, so that they get in when other users have exhausted theirs.
func knowClients(clients *link.Clients) func(remoteAddr string, u user.Info) {
	return func(remoteAddr string, u user.Info) {
		name := u.GetName()
		if slices.Contains(u.GetGroups(), user.SystemPrivilegedGroup) {
			name = ""
		}
		clients.Know(remoteAddr, name)
	}
}
