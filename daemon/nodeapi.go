package daemon

import (
	"net/http"
	"slices"

	"k8s.io/apiserver/pkg/authentication/user"

	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/nodeauth"
)

// authorizeNodeAPI decides about a request to the node API as a kubelet does
// that delegates to the API server: by certificate or token, and by the
// caller's rights on this node. The API server is asked in this process, so
// that it costs nothing and works without quorum. The API servers of the mesh
// themselves need no RBAC rights, which a user could delete.
func (p *peer) authorizeNodeAPI(r *http.Request) error {
	byToken := r.Header.Get("Authorization") != "" // Identify takes it away
	u, err := p.identifyClient(r)
	if err != nil {
		return err
	}
	if !byToken && u.GetName() == identity.KubeletClientUser {
		return nil
	}
	return p.api.Allow(r.Context(), nodeauth.Attributes(string(p.record.Name), u, r)...)
}

// knowClient keeps the connection that u has from the address. Administrators
// have no limit, so that they get in when other users have exhausted theirs.
func (n *node) knowClient(remoteAddr string, u user.Info) {
	name := u.GetName()
	if slices.Contains(u.GetGroups(), user.SystemPrivilegedGroup) {
		name = ""
	}
	n.clients.Know(remoteAddr, name)
}
