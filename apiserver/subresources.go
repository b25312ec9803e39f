package apiserver

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/registry/rest"

	"skein.dev/skein/apiserver/objects"
	"skein.dev/skein/apiserver/podrest"
	"skein.dev/skein/apiserver/resourcemetrics"
	"skein.dev/skein/apiserver/review"
)

type putStorage func(gv schema.GroupVersion, path string, st rest.Storage)

// addSubresources serves reviews, componentstatuses, and the subresources that do
// more than write a part of their object.
func (s *Server) addSubresources(put putStorage) error {
	for gv, all := range review.Storages(review.Config{
		Tokens: s.access.Tokens, Audiences: []string{s.cfg.Issuer}, Authorizer: s.access.Authorizer, Rules: s.access.Rules,
	}) {
		for path, st := range all {
			put(gv, path, st)
		}
	}
	core, proxies := corev1.SchemeGroupVersion, &podrest.ProxyBudget{}
	put(core, "componentstatuses", s.newComponentStatusREST())
	if r := s.resources["/services"]; r != nil {
		served, err := s.services.REST(r)
		if err != nil {
			return err
		}
		put(core, "services", served)
		put(core, "services/proxy", podrest.ServiceProxy(s.objects, proxies))
	}
	if r := s.resources["/serviceaccounts"]; r != nil && s.tokens != nil {
		put(core, "serviceaccounts/token", s.tokens.REST(r.Store))
	}
	if r := s.resources["/pods"]; r != nil {
		pods := &podrest.Pods{
			Store: r.Store, Node: s.objects.Node, TLS: s.cfg.Kubelet.TLS, CA: s.cfg.Kubelet.CA, Port: s.cfg.Kubelet.Port,
			Authorizer: s.access.Authorizer, Proxies: proxies,
		}
		for path, st := range pods.Storages() {
			put(core, path, st)
		}
		eviction := &podrest.Eviction{Pods: r.Store, Version: policyv1.SchemeGroupVersion}
		if b := s.resources[policyv1.GroupName+"/poddisruptionbudgets"]; b != nil {
			eviction.Budgets = b.Store
		}
		put(core, "pods/eviction", eviction)
		if s.resources["/nodes"] != nil {
			put(core, "nodes/proxy", pods.NodeProxy())
			for gv, all := range resourcemetrics.Storages(resourcemetrics.Config{
				Nodes:   func() []*corev1.Node { return slices.Collect(objects.All[*corev1.Node](s.objects, "/nodes", "")) },
				Pods:    func(ns string) []*corev1.Pod { return slices.Collect(objects.All[*corev1.Pod](s.objects, "/pods", ns)) },
				Summary: pods.Summary,
			}) {
				for path, st := range all {
					put(gv, path, st)
				}
			}
		}
	}
	return nil
}
