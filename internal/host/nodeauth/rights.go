package daemon

import (
	"net/http"
	"slices"
	"strings"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"skein.dev/skein/identity"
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
	return p.api.Allow(r.Context(), nodeAttributes(string(p.record.Name), u, r)...)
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

// nodeRights are the subresources of nodes that open a path of the node API
// and all below it, as kubelet authorization documents them; what is not here
// needs "proxy".
func nodeRights() []nodeRight {
	return []nodeRight{
		{"/stats", []string{"stats"}},
		{"/metrics", []string{"metrics"}},
		{"/logs", []string{"log"}},
		{"/checkpoint", []string{"checkpoint"}},
		{"/statusz", []string{"statusz"}},
		{"/flagz", []string{"configz"}},
		{"/pods", []string{"pods", "proxy"}},
		{"/runningpods", []string{"pods", "proxy"}},
		{"/healthz", []string{"healthz", "proxy"}},
		{"/configz", []string{"configz", "proxy"}},
	}
}

type nodeRight struct {
	path         string
	subresources []string
}

// streamPaths lists the paths that give a shell in a pod, or a way into it. A WebSocket opens
// them with GET: the right to read, which monitoring agents have, must not be enough.
func streamPaths() []string { return []string{"/exec/", "/attach/", "/portForward/"} }

// nodeAttributes are the rights of which one is needed for r.
func nodeAttributes(node string, u user.Info, r *http.Request) []authorizer.Attributes {
	verb := map[string]string{
		http.MethodPost: "create", http.MethodGet: "get", http.MethodPut: "update", http.MethodPatch: "patch", http.MethodDelete: "delete",
	}[r.Method]
	if slices.ContainsFunc(streamPaths(), func(p string) bool { return strings.HasPrefix(r.URL.Path, p) }) {
		verb = "create"
	}
	subresources := []string{"proxy"}
	for _, right := range nodeRights() {
		if r.URL.Path == right.path || strings.HasPrefix(r.URL.Path, right.path+"/") {
			subresources = right.subresources
		}
	}
	var out []authorizer.Attributes
	for _, sub := range subresources {
		out = append(out, authorizer.AttributesRecord{
			User: u, Verb: verb, APIVersion: "v1", Resource: "nodes", Subresource: sub, Name: node, ResourceRequest: true, Path: r.URL.Path,
		})
	}
	return out
}
