package dashboard

import (
	"cmp"
	"iter"
	"net/http"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
)

// OwnNamespacesPath is the API path of [OwnNamespaces]. Every authenticated user may get it.
const OwnNamespacesPath = "/mesh/v1/own-namespaces"

// OwnNamespaces returns a handler that tells users where they have rights, which
// Kubernetes does not tell one who may not list namespaces: {"namespaces": [...]}, sorted, are
// those with a RoleBinding for the caller. It belongs behind the API's authentication.
// Each request walks bindings once.
func OwnNamespaces(bindings iter.Seq[*rbacv1.RoleBinding]) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller, ok := request.UserFrom(r.Context())
		if !ok {
			writeStatus(w, http.StatusUnauthorized, "the request has no user")
			return
		}
		names := []string{}
		for b := range bindings {
			if slices.ContainsFunc(b.Subjects, func(s rbacv1.Subject) bool { return isSubject(caller, s, b.Namespace) }) {
				names = append(names, b.Namespace)
			}
		}
		slices.Sort(names)
		writeJSON(w, http.StatusOK, map[string][]string{"namespaces": slices.Compact(names)})
	})
}

// isSubject reports whether the subject of a binding in the namespace means u.
func isSubject(u user.Info, s rbacv1.Subject, namespace string) bool {
	switch s.Kind {
	case rbacv1.UserKind:
		return s.Name == u.GetName()
	case rbacv1.GroupKind:
		return slices.Contains(u.GetGroups(), s.Name)
	case rbacv1.ServiceAccountKind:
		return serviceaccount.MatchesUsername(cmp.Or(s.Namespace, namespace), s.Name, u.GetName())
	}
	return false
}
