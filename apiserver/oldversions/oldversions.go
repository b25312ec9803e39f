// Package oldversions accepts the manifests of old tutorials: Ingresses of extensions/v1beta1 and
// networking.k8s.io/v1beta1, and Deployments, DaemonSets and ReplicaSets of extensions/v1beta1.
// Upstream serves none of them since v1.22.
//
// Its invariant: a request is one for the present version before anything else looks at it. So
// authorization, admission, audit, quotas and the store know no old name (decision 26).
package oldversions

import (
	"context"
	"net/http"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// alias is an old version of a resource.
type alias struct {
	old, present   schema.GroupVersion
	resource, kind string
}

// GroupVersions returns the old group versions.
func GroupVersions() []schema.GroupVersion {
	return []schema.GroupVersion{{Group: "extensions", Version: "v1beta1"}, {Group: networkingv1.GroupName, Version: "v1beta1"}}
}

const ingressKind = "Ingress"

func listAliases() []alias {
	extensions, networking := GroupVersions()[0], GroupVersions()[1]
	return []alias{
		{extensions, appsv1.SchemeGroupVersion, "daemonsets", "DaemonSet"},
		{extensions, appsv1.SchemeGroupVersion, "deployments", "Deployment"},
		{extensions, networkingv1.SchemeGroupVersion, "ingresses", ingressKind},
		{extensions, appsv1.SchemeGroupVersion, "replicasets", "ReplicaSet"},
		{networking, networkingv1.SchemeGroupVersion, "ingresses", ingressKind},
	}
}

// findAlias returns the alias that a path names, and the path of the present version.
func findAlias(path string) (_ alias, present string, ok bool) {
	if !strings.Contains(path, "/v1beta1/") {
		return alias{}, "", false
	}
	for _, a := range listAliases() {
		rest, ok := strings.CutPrefix(path, "/apis/"+a.old.String()+"/")
		if !ok {
			continue
		}
		parts := strings.Split(rest, "/")
		if len(parts) > 2 && parts[0] == "namespaces" {
			parts = parts[2:]
		}
		if parts[0] == a.resource {
			return a, "/apis/" + a.present.String() + "/" + rest, true
		}
	}
	return alias{}, "", false
}

type aliasKey struct{}

// Rename gives requests for an old version the path of the present one. It must be the first of
// all filters, and [Convert] a later one.
func Rename(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if a, path, ok := findAlias(r.URL.Path); ok {
			r = r.Clone(context.WithValue(r.Context(), aliasKey{}, a))
			r.URL.Path, r.URL.RawPath = path, ""
			r.RequestURI = r.URL.RequestURI()
		}
		next.ServeHTTP(w, r)
	})
}

// findGroupVersion returns the old group version whose discovery document is at path.
func findGroupVersion(path string) (schema.GroupVersion, bool) {
	if path = strings.TrimSuffix(path, "/"); !strings.HasSuffix(path, "/v1beta1") {
		return schema.GroupVersion{}, false
	}
	all := GroupVersions()
	if i := slices.IndexFunc(all, func(gv schema.GroupVersion) bool { return path == "/apis/"+gv.String() }); i >= 0 {
		return all[i], true
	}
	return schema.GroupVersion{}, false
}
