package apiserver

import (
	"fmt"
	"slices"

	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints"
	genericapiserver "k8s.io/apiserver/pkg/server"

	"skein.dev/skein/apiserver/custommetrics"
	"skein.dev/skein/apiserver/objects"
)

// installCustomMetrics serves the metrics by which autoscalers go. A peer without monitoring does
// too, with an error: all peers must have the same groups.
func (s *Server) installCustomMetrics(g *genericapiserver.GenericAPIServer) error {
	server := &custommetrics.Server{
		Query: s.cfg.QueryMetrics, FindResource: s.findDescribedResource,
		IsReplaced: func(gv schema.GroupVersion) bool {
			remote := s.fastPath.remoteVersions.Load()
			return remote != nil && (*remote)[gv]
		},
		Scalers: func(namespace string) []*autoscalingv2.HorizontalPodAutoscaler {
			return slices.Collect(objects.All[*autoscalingv2.HorizontalPodAutoscaler](s.objects, "autoscaling/horizontalpodautoscalers", namespace))
		},
	}
	for _, gv := range custommetrics.GroupVersions() {
		resources, err := endpoints.ConvertGroupVersionIntoToDiscovery(custommetrics.ListResources(gv))
		if err != nil {
			return fmt.Errorf("describe %s: %w", gv, err)
		}
		g.AggregatedDiscoveryGroupManager.AddGroupVersion(gv.Group, apidiscoveryv2.APIVersionDiscovery{
			Version: gv.Version, Resources: resources, Freshness: apidiscoveryv2.DiscoveryFreshnessCurrent,
		})
		g.Handler.NonGoRestfulMux.UnlistedHandle("/apis/"+gv.String(), server)
		g.Handler.NonGoRestfulMux.UnlistedHandlePrefix("/apis/"+gv.String()+"/", server)
	}
	return nil
}

// findDescribedResource returns a built-in or custom resource, nil if there is none.
func (s *Server) findDescribedResource(gr schema.GroupResource) *custommetrics.Resource {
	key := gr.Group + "/" + gr.Resource
	if r := s.resources[key]; r != nil {
		return &custommetrics.Resource{
			Kind: r.Kind.Resource.GroupVersion().WithKind(r.Kind.Kind), Label: r.Kind.Singular,
			Select: func(namespace string, selector labels.Selector) (names []string) {
				for obj := range s.objects.Each(key, namespace) {
					if m, ok := obj.(metav1.Object); ok && selector.Matches(labels.Set(m.GetLabels())) {
						names = append(names, m.GetName())
					}
				}
				return names
			},
		}
	}
	crd, err := s.crds.Get(gr.String())
	if err != nil || len(crd.Spec.Versions) == 0 {
		return nil
	}
	return &custommetrics.Resource{
		Kind: schema.GroupVersionKind{Group: gr.Group, Version: crd.Spec.Versions[0].Name, Kind: crd.Spec.Names.Kind}, Label: crd.Spec.Names.Singular,
	}
}
