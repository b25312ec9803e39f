package nodeauth

import (
	"net/http"
	"slices"
	"strings"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
)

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

// Attributes are the rights of which one is needed for r.
func Attributes(node string, u user.Info, r *http.Request) []authorizer.Attributes {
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
