package merge

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"

	"skein.dev/skein/api/clusterset"
)

// The label that marks the imports, Services and EndpointSlices that the importer keeps, and its value.
const (
	ManagedByLabel = "app.kubernetes.io/managed-by"
	ManagedBy      = "clusterset.mesh.skein.dev"
)

// DeriveService returns the Service that carries the import in a cluster with these families, nil if
// the import has none of them. It has no addresses yet. The primary family of have, the Service that
// is there or nil, stays that if it can: so does its address.
func (m Merged) DeriveService(key types.NamespacedName, families []corev1.IPFamily, have *corev1.Service) *corev1.Service {
	common := slices.DeleteFunc(slices.Clone(m.Spec.IPFamilies), func(f corev1.IPFamily) bool { return !slices.Contains(families, f) })
	if len(common) == 0 {
		return nil
	}
	if have != nil && len(have.Spec.IPFamilies) > 0 && slices.Index(common, have.Spec.IPFamilies[0]) > 0 {
		slices.Reverse(common)
	}
	svc := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: key.Namespace, Name: clusterset.DeriveName(key.Name), Labels: map[string]string{mcs.LabelServiceName: key.Name, ManagedByLabel: ManagedBy},
		},
		Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeClusterIP, IPFamilies: common, IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack),
			SessionAffinity: m.Spec.SessionAffinity, SessionAffinityConfig: m.Spec.SessionAffinityConfig,
			InternalTrafficPolicy: m.Spec.InternalTrafficPolicy, TrafficDistribution: m.Spec.TrafficDistribution,
		},
	}
	if len(common) > 1 {
		svc.Spec.IPFamilyPolicy = new(corev1.IPFamilyPolicyRequireDualStack)
	}
	if m.Spec.Type == mcs.Headless {
		svc.Spec.ClusterIP, svc.Spec.ClusterIPs = corev1.ClusterIPNone, []string{corev1.ClusterIPNone}
	}
	for _, p := range m.Spec.Ports {
		svc.Spec.Ports = append(svc.Spec.Ports, corev1.ServicePort{
			Name: p.Name, Protocol: p.Protocol, AppProtocol: p.AppProtocol, Port: p.Port, TargetPort: intstr.FromInt32(p.Port),
		})
	}
	return svc
}

// DeriveImport returns the ServiceImport with the addresses of its derived Service, which may be nil.
func (m Merged) DeriveImport(key types.NamespacedName, derived *corev1.Service) *mcs.ServiceImport {
	imp := &mcs.ServiceImport{
		ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name, Labels: map[string]string{}, Annotations: m.Annotations},
		Spec:       m.Spec,
		Status:     mcs.ServiceImportStatus{EndpointSliceObjects: mcs.EndpointSliceObjectsPresent},
	}
	maps.Copy(imp.Labels, m.Labels)
	imp.Labels[ManagedByLabel] = ManagedBy
	if derived != nil {
		imp.Spec.IPFamilies = derived.Spec.IPFamilies
		if m.Spec.Type != mcs.Headless {
			imp.Spec.IPs = derived.Spec.ClusterIPs
		}
	}
	return imp
}

// DeriveSlices returns the EndpointSlices of the derived Service: one for each that an export has in one of
// the cluster's families.
func (m Merged) DeriveSlices(key types.NamespacedName, families []corev1.IPFamily) []*discoveryv1.EndpointSlice {
	derived := clusterset.DeriveName(key.Name)
	var all []*discoveryv1.EndpointSlice
	for _, e := range m.Exports {
		e = e.KeepEndpoints(func(endpoint *discoveryv1.Endpoint) bool {
			endpoint.Hints = m.deriveHints(endpoint, e.Cluster)
			return true
		})
		for _, s := range e.Slices {
			if !slices.Contains(families, corev1.IPFamily(s.AddressType)) {
				continue
			}
			all = append(all, &discoveryv1.EndpointSlice{
				ObjectMeta: metav1.ObjectMeta{
					Namespace: key.Namespace, Name: derived + "-" + clusterset.HashNames(e.Cluster, s.Name, string(s.AddressType)),
					Labels: map[string]string{
						discoveryv1.LabelServiceName: derived, discoveryv1.LabelManagedBy: ManagedBy, mcs.LabelServiceName: key.Name, mcs.LabelSourceCluster: e.Cluster,
					},
				},
				AddressType: s.AddressType, Endpoints: s.Endpoints, Ports: m.derivePorts(e, s),
			})
		}
	}
	return all
}

// derivePorts returns the ports of a slice of e. One of the import's leads only to the clusters that export it
// under that name and number. The others get names that it has not: the proxy ignores them, and they are still
// open to clients of pods' own addresses, and to a cluster that sees other exports.
func (m Merged) derivePorts(e Export, s Slice) []discoveryv1.EndpointPort {
	ports := slices.Clone(s.Ports)
	for i, p := range ports {
		if name := ptr.Deref(p.Name, ""); !m.hasPortOf(e, name) {
			ports[i].Name = new("collides-" + clusterset.HashNames(name))
		}
	}
	return ports
}

// deriveHints returns the hints that the import's trafficDistribution gives an endpoint of that cluster (KEP-4444, KEP-3015).
func (m Merged) deriveHints(e *discoveryv1.Endpoint, cluster string) *discoveryv1.EndpointHints {
	if m.Spec.TrafficDistribution == nil {
		return nil
	}
	var hints discoveryv1.EndpointHints
	if zone := ptr.Deref(e.Zone, ""); zone != "" {
		hints.ForZones = []discoveryv1.ForZone{{Name: zone}}
	}
	if *m.Spec.TrafficDistribution == corev1.ServiceTrafficDistributionPreferSameNode { // hints count only if all endpoints have some
		hints.ForNodes = []discoveryv1.ForNode{{Name: ptr.Deref(e.NodeName, cluster+".clusterset.invalid")}}
	}
	if hints.ForZones == nil && hints.ForNodes == nil {
		return nil
	}
	return &hints
}

// hasPortOf reports whether the import has the export's port of that name.
func (m Merged) hasPortOf(e Export, name string) bool {
	i := slices.IndexFunc(e.Spec.Ports, func(p mcs.ServicePort) bool { return p.Name == name })
	return i >= 0 && slices.ContainsFunc(m.Spec.Ports, func(p mcs.ServicePort) bool {
		return p.Name == name && p.Port == e.Spec.Ports[i].Port && p.Protocol == e.Spec.Ports[i].Protocol
	})
}
