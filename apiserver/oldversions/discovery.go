package oldversions

import (
	"fmt"
	"strings"

	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints"
	"k8s.io/apiserver/pkg/endpoints/discovery/aggregated"
)

// Priority is that of old groups and versions in discovery: below all others, so that a name
// without a group means the present one.
const Priority = 1

// listResources returns what discovery says of an old group version. It names neither the verbs
// list and watch, though they work, nor short names and categories: programs that go through all
// kinds, from the garbage collector to backups and `kubectl get all`, must meet each object once.
func listResources(gv schema.GroupVersion) (out []metav1.APIResource) {
	for _, a := range listAliases() {
		if a.old != gv {
			continue
		}
		out = append(out, metav1.APIResource{
			Name: a.resource, SingularName: strings.ToLower(a.kind), Kind: a.kind, Namespaced: true,
			Verbs: []string{"create", "delete", "get", "patch", "update"},
		})
		if a.kind == "Deployment" || a.kind == "ReplicaSet" {
			out = append(out, metav1.APIResource{
				Name: a.resource + "/scale", Group: "autoscaling", Version: "v1", Kind: "Scale", Namespaced: true,
				Verbs: []string{"get", "patch", "update"},
			})
		}
	}
	return out
}

// Publish adds the old versions to aggregated discovery. Without that kubectl sends no manifest.
func Publish(to aggregated.ResourceManager) error {
	for _, gv := range GroupVersions() {
		resources, err := endpoints.ConvertGroupVersionIntoToDiscovery(listResources(gv))
		if err != nil {
			return fmt.Errorf("describe %s: %w", gv, err)
		}
		to.AddGroupVersion(gv.Group, apidiscoveryv2.APIVersionDiscovery{Version: gv.Version, Resources: resources, Freshness: apidiscoveryv2.DiscoveryFreshnessCurrent})
		to.SetGroupVersionPriority(metav1.GroupVersion(gv), Priority, Priority)
	}
	return nil
}
