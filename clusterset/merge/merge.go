// Package merge makes one imported Service of the exports of several clusters, by the rules of KEP-1645.
//
// Its invariant: it is pure, and all clusters that see the same exports come to the same import. Where
// exports disagree the oldest one counts.
package merge

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"
)

// Merged is a Service as the cluster set has it.
type Merged struct {
	// Exports are those that it is made of, the oldest first.
	Exports []Export
	// Spec has no addresses: each cluster gives its own.
	Spec                mcs.ServiceImportSpec
	Labels, Annotations map[string]string
	// Conflicts are the reasons of the condition Conflict.
	Conflicts []mcs.ServiceExportConditionReason
}

// Merge merges at least one export.
func Merge(exports []Export) Merged {
	exports = slices.SortedFunc(slices.Values(exports), func(a, b Export) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.Cluster, b.Cluster))
	})
	oldest := exports[0]
	m := Merged{Exports: exports, Spec: *oldest.Spec.DeepCopy()}
	if oldest.validateMetadata() == nil {
		m.Labels, m.Annotations = oldest.Labels, oldest.Annotations
	}
	m.Spec.Ports, m.Spec.IPs = []mcs.ServicePort{}, nil
	for _, e := range exports {
		for _, p := range e.Spec.Ports {
			if !slices.ContainsFunc(m.Spec.Ports, func(have mcs.ServicePort) bool { return isCollision(have, p) }) {
				m.Spec.Ports = append(m.Spec.Ports, p)
			}
		}
		m.Conflicts = append(m.Conflicts, listConflicts(oldest, e)...)
	}
	slices.Sort(m.Conflicts)
	m.Conflicts = slices.Compact(m.Conflicts)
	return m
}

// isCollision reports whether one Service cannot have both ports. One without a name must be the only one.
func isCollision(a, b mcs.ServicePort) bool {
	return a.Name == b.Name || a.Name == "" || b.Name == "" || a.Port == b.Port && a.Protocol == b.Protocol
}

func listConflicts(a, b Export) (found []mcs.ServiceExportConditionReason) {
	byName := func(ports []mcs.ServicePort) []mcs.ServicePort {
		return slices.SortedFunc(slices.Values(ports), func(p, q mcs.ServicePort) int { return cmp.Compare(p.Name, q.Name) })
	}
	families := func(e Export) []corev1.IPFamily { return slices.Sorted(slices.Values(e.Spec.IPFamilies)) }
	for reason, values := range map[mcs.ServiceExportConditionReason][2]any{
		mcs.ServiceExportReasonPortConflict:                  {byName(a.Spec.Ports), byName(b.Spec.Ports)},
		mcs.ServiceExportReasonTypeConflict:                  {a.Spec.Type, b.Spec.Type},
		mcs.ServiceExportReasonSessionAffinityConflict:       {a.Spec.SessionAffinity, b.Spec.SessionAffinity},
		mcs.ServiceExportReasonSessionAffinityConfigConflict: {a.Spec.SessionAffinityConfig, b.Spec.SessionAffinityConfig},
		mcs.ServiceExportReasonInternalTrafficPolicyConflict: {a.Spec.InternalTrafficPolicy, b.Spec.InternalTrafficPolicy},
		mcs.ServiceExportReasonTrafficDistributionConflict:   {a.Spec.TrafficDistribution, b.Spec.TrafficDistribution},
		mcs.ServiceExportReasonIPFamilyConflict:              {families(a), families(b)},
		mcs.ServiceExportReasonLabelsConflict:                {a.Labels, b.Labels},
		mcs.ServiceExportReasonAnnotationsConflict:           {a.Annotations, b.Annotations},
	} {
		if !equality.Semantic.DeepEqual(values[0], values[1]) {
			found = append(found, reason)
		}
	}
	return found
}

// DescribeConflict returns the condition Conflict of each of the exports.
func (m Merged) DescribeConflict() metav1.Condition {
	if len(m.Conflicts) == 0 {
		return newCondition(mcs.ServiceExportConditionConflict, false, mcs.ServiceExportReasonNoConflicts, "the exports of all clusters agree")
	}
	var reasons []string
	for _, r := range m.Conflicts {
		reasons = append(reasons, string(r))
	}
	return newCondition(mcs.ServiceExportConditionConflict, true, strings.Join(reasons, ","),
		fmt.Sprintf("the exports of %s conflict: the oldest, from %s, takes precedence, and non-conflicting ports are merged", strings.Join(m.ListClusters(), ", "), m.Exports[0].Cluster))
}

// ListClusters returns those that export the Service, sorted.
func (m Merged) ListClusters() []string {
	all := map[string]bool{}
	for _, e := range m.Exports {
		all[e.Cluster] = true
	}
	return slices.Sorted(maps.Keys(all))
}

func newCondition[T, R ~string](kind T, is bool, reason R, message string) metav1.Condition {
	c := metav1.Condition{Type: string(kind), Status: metav1.ConditionFalse, Reason: string(reason), Message: message}
	if is {
		c.Status = metav1.ConditionTrue
	}
	return c
}
