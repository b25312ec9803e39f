package merge

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"

	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"skein.dev/skein/api/clusterset"
)

// Export is a Service as one cluster exports it. Its JSON goes to linked meshes.
type Export struct {
	// Cluster is set by the receiver, which knows whom it has asked.
	Cluster     string                `json:"-"`
	Created     time.Time             `json:"created"`
	Spec        mcs.ServiceImportSpec `json:"spec"`
	Labels      map[string]string     `json:"labels,omitempty"`
	Annotations map[string]string     `json:"annotations,omitempty"`
	Slices      []Slice               `json:"slices,omitempty"`
}

// Slice is one EndpointSlice of an exported Service.
type Slice struct {
	Name        string                     `json:"name"`
	AddressType discoveryv1.AddressType    `json:"addressType"`
	Ports       []discoveryv1.EndpointPort `json:"ports,omitempty"`
	Endpoints   []discoveryv1.Endpoint     `json:"endpoints,omitempty"`
}

// CheckService returns the condition Valid of the export of svc, which is nil if there is none.
func CheckService(svc *corev1.Service) metav1.Condition {
	switch {
	case svc == nil:
		return newCondition(mcs.ServiceExportConditionValid, false, mcs.ServiceExportReasonNoService, "there is no Service of this name")
	case svc.Spec.Type == corev1.ServiceTypeExternalName:
		return newCondition(mcs.ServiceExportConditionValid, false, mcs.ServiceExportReasonInvalidServiceType, "a Service of type ExternalName cannot be exported")
	case clusterset.FindImport(svc) != "":
		return newCondition(mcs.ServiceExportConditionValid, false, mcs.ServiceExportReasonInvalidServiceType, "a Service that is derived from an import cannot be exported")
	}
	return newCondition(mcs.ServiceExportConditionValid, true, mcs.ServiceExportReasonValid, "the Service can be exported")
}

// NewExport returns what is exported of a Service that [CheckService] finds valid. It shares values with
// its arguments.
func NewExport(export *mcs.ServiceExport, svc *corev1.Service, all []*discoveryv1.EndpointSlice) Export {
	e := Export{
		Created: export.CreationTimestamp.UTC(), Labels: export.Spec.ExportedLabels, Annotations: export.Spec.ExportedAnnotations,
		Spec: mcs.ServiceImportSpec{
			Type: mcs.ClusterSetIP, SessionAffinity: svc.Spec.SessionAffinity, SessionAffinityConfig: svc.Spec.SessionAffinityConfig,
			IPFamilies: svc.Spec.IPFamilies, InternalTrafficPolicy: svc.Spec.InternalTrafficPolicy, TrafficDistribution: svc.Spec.TrafficDistribution,
		},
	}
	if svc.Spec.ClusterIP == corev1.ClusterIPNone {
		e.Spec.Type = mcs.Headless
	}
	for _, p := range svc.Spec.Ports {
		e.Spec.Ports = append(e.Spec.Ports, mcs.ServicePort{Name: p.Name, Protocol: p.Protocol, AppProtocol: p.AppProtocol, Port: p.Port})
	}
	for _, s := range all {
		e.Slices = append(e.Slices, Slice{s.Name, s.AddressType, s.Ports, s.Endpoints})
	}
	slices.SortFunc(e.Slices, func(a, b Slice) int { return cmp.Compare(a.Name, b.Name) })
	return e
}

// KeepEndpoints returns e with the endpoints that keep has returned true for. It gets copies, which it may change.
func (e Export) KeepEndpoints(keep func(*discoveryv1.Endpoint) bool) Export {
	e.Slices = slices.Clone(e.Slices)
	for i, s := range e.Slices {
		e.Slices[i].Endpoints = nil
		for _, endpoint := range s.Endpoints {
			if own := endpoint.DeepCopy(); keep(own) {
				e.Slices[i].Endpoints = append(e.Slices[i].Endpoints, *own)
			}
		}
	}
	return e
}

// Distrust returns what may be believed of the export of a linked mesh that has these pod ranges. An
// endpoint elsewhere would lead clients to this cluster's own pods, or to a cloud's metadata; and the
// names of its nodes and pods mean others here.
func (e Export) Distrust(cluster string, ranges []netip.Prefix) Export {
	e.Cluster, e.Spec.Ports = cluster, e.Spec.Ports[:min(len(e.Spec.Ports), MaxPorts)]
	e = e.KeepEndpoints(func(endpoint *discoveryv1.Endpoint) bool {
		endpoint.NodeName, endpoint.TargetRef, endpoint.DeprecatedTopology = nil, nil, nil
		return isWithin(endpoint, ranges)
	})
	e.Slices = slices.DeleteFunc(e.Slices, func(s Slice) bool { return len(s.Endpoints) == 0 })
	return e
}

// MaxPorts bounds the ports that are taken of a linked mesh's export: each is compared with all others.
const MaxPorts = 1000

func isWithin(e *discoveryv1.Endpoint, ranges []netip.Prefix) bool {
	return len(e.Addresses) > 0 && !slices.ContainsFunc(e.Addresses, func(text string) bool {
		a, err := netip.ParseAddr(text)
		return err != nil || !slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(a) })
	})
}

// validateMetadata returns why a ServiceImport cannot have the exported labels and annotations. Their kind does not check them.
func (e Export) validateMetadata() error {
	errs := append(metavalidation.ValidateLabels(e.Labels, field.NewPath("spec", "exportedLabels")),
		apivalidation.ValidateAnnotations(e.Annotations, field.NewPath("spec", "exportedAnnotations"))...)
	if len(errs) == 0 {
		return nil
	}
	// Always the same one, or the export's status would be written for ever.
	return slices.MinFunc(errs, func(a, b *field.Error) int { return cmp.Compare(a.Error(), b.Error()) })
}

// DescribeReadiness returns the condition Ready of an export of this cluster, which has these pod ranges.
func (e Export) DescribeReadiness(ranges []netip.Prefix) metav1.Condition {
	outside := 0
	e.KeepEndpoints(func(endpoint *discoveryv1.Endpoint) bool {
		if !isWithin(endpoint, ranges) {
			outside++
		}
		return false
	})
	switch {
	case e.Cluster == "":
		return newCondition(mcs.ServiceExportConditionReady, false, mcs.ServiceExportReasonPending, "this cluster is not linked to any other: see `skein link list`")
	case e.validateMetadata() != nil:
		return newCondition(mcs.ServiceExportConditionReady, false, mcs.ServiceExportReasonFailed,
			fmt.Sprintf("it is imported without labels and annotations: %.1000s", e.validateMetadata()))
	case len(e.Spec.Ports) == 0:
		return newCondition(mcs.ServiceExportConditionReady, false, mcs.ServiceExportReasonFailed, "the Service has no ports: other clusters can reach only declared ports")
	case len(e.Spec.Ports) > MaxPorts:
		return newCondition(mcs.ServiceExportConditionReady, false, mcs.ServiceExportReasonFailed, fmt.Sprintf("other clusters get only the first %d ports", MaxPorts))
	case outside > 0:
		return newCondition(mcs.ServiceExportConditionReady, false, mcs.ServiceExportReasonFailed,
			fmt.Sprintf("%d endpoints are outside the pod network (hostNetwork, for example) and are not exported", outside))
	}
	return newCondition(mcs.ServiceExportConditionReady, true, mcs.ServiceExportReasonExported, "linked clusters that have this namespace import the Service")
}
