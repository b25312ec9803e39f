package clusterset

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	mcs "sigs.k8s.io/mcs-api/pkg/apis/v1beta1"

	api "skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/component"
	"skein.dev/skein/clusterset/merge"
)

// reconcileImport keeps the ServiceImport of a name, its derived Service and EndpointSlices, and the status of
// this mesh's ServiceExport.
func (r *reconciler) reconcileImport(ctx context.Context, key types.NamespacedName, v view) error {
	var exports []merge.Export
	own := r.findExport(r.exports, key)
	if own != nil && len(v.remotes) > 0 {
		own.Cluster = v.self
		exports = append(exports, *own)
	}
	for _, e := range v.entries {
		exports = append(exports, *e.Export)
	}
	var merged merge.Merged
	if len(exports) > 0 {
		merged = merge.Merge(exports)
	}
	reported := r.reportExport(ctx, key, own, merged)
	have := getObject[mcs.ServiceImport](r.imports, key)
	if isForeign(have) {
		return reported
	}
	// An import keeps its address while a cluster that exports it is out of reach or has no quorum: clients may have it.
	var lost []string
	if have != nil {
		for _, c := range have.Status.Clusters {
			if remote, isLinked := v.remotes[c.Cluster]; isLinked && !remote.current && v.entries[c.Cluster].Export == nil {
				lost = append(lost, c.Cluster)
			}
		}
	}
	if len(lost) > 0 && len(have.Spec.IPFamilies) > 0 {
		merged.Spec.Type, merged.Spec.IPFamilies = have.Spec.Type, have.Spec.IPFamilies
	}
	switch ns := getObject[corev1.Namespace](r.namespaces, types.NamespacedName{Name: key.Namespace}); {
	case ns == nil || ns.DeletionTimestamp != nil:
		return reported
	case len(exports) > 0:
		return errors.Join(reported, r.writeImport(ctx, key, merged, have, lost))
	case len(lost) > 0:
		ready := describeImport(mcs.ServiceImportReasonPending, "the clusters that export it are unreachable: see `skein link list`")
		return errors.Join(reported, r.writeSlices(ctx, key, nil), r.reportImport(ctx, have, lost, ready))
	}
	err := errors.Join(reported, r.writeSlices(ctx, key, nil))
	if have != nil { // before the Service, by which a mesh without links knows that something is left
		err = errors.Join(err, deleteObject(ctx, r.importsIn(key.Namespace).Delete, have))
	}
	if err == nil {
		_, err = r.writeService(ctx, key, nil)
	}
	return err
}

// isForeign reports whether there is an import, and it is another implementation's.
func isForeign(imp *mcs.ServiceImport) bool {
	return imp != nil && imp.Labels[merge.ManagedByLabel] != merge.ManagedBy
}

func describeImport(reason mcs.ServiceImportConditionReason, message string) metav1.Condition {
	c := metav1.Condition{Type: string(mcs.ServiceImportConditionReady), Status: metav1.ConditionFalse, Reason: string(reason), Message: message}
	if reason == mcs.ServiceImportReasonReady {
		c.Status = metav1.ConditionTrue
	}
	return c
}

func listFamilies(ranges []netip.Prefix) (all []corev1.IPFamily) {
	for _, p := range ranges {
		family := corev1.IPv6Protocol
		if p.Addr().Is4() {
			family = corev1.IPv4Protocol
		}
		all = append(all, family)
	}
	return all
}

// writeImport writes all objects of an import. The endpoints come first and whatever else fails: those of a
// lost cluster must go.
func (r *reconciler) writeImport(ctx context.Context, key types.NamespacedName, m merge.Merged, have *mcs.ServiceImport, lost []string) error {
	families := listFamilies(r.links.cfg.ServiceRanges)
	failed := r.writeSlices(ctx, key, m.DeriveSlices(key, families))
	want := m.DeriveService(key, families, r.findDerivedService(key))
	svc, err := r.writeService(ctx, key, want)
	ready := describeImport(mcs.ServiceImportReasonReady, "it has the endpoints of all reachable clusters")
	switch failed = errors.Join(failed, err); {
	case isStale(failed):
		return failed
	case failed != nil:
		ready = describeImport(mcs.ServiceImportReasonPending, fmt.Sprintf("%.1000s", failed))
	case want == nil:
		ready = describeImport(mcs.ServiceImportReasonIPFamilyNotSupported, fmt.Sprintf("this cluster has none of %v", m.Spec.IPFamilies))
	}
	imp, client := m.DeriveImport(key, svc), r.importsIn(key.Namespace)
	switch {
	case have == nil:
		have, err = client.Create(ctx, imp, metav1.CreateOptions{})
	case !equality.Semantic.DeepEqual([]any{have.Spec, have.Labels, have.Annotations}, []any{imp.Spec, imp.Labels, imp.Annotations}):
		have = have.DeepCopy()
		have.Spec, have.Labels, have.Annotations = imp.Spec, imp.Labels, imp.Annotations
		have, err = client.Update(ctx, have, metav1.UpdateOptions{})
	default:
		err = nil
	}
	if err != nil {
		return errors.Join(failed, fmt.Errorf("write import: %w", err))
	}
	return errors.Join(failed, r.reportImport(ctx, have, append(m.ListClusters(), lost...), ready))
}

func (r *reconciler) reportImport(ctx context.Context, have *mcs.ServiceImport, clusters []string, ready metav1.Condition) error {
	imp := have.DeepCopy()
	imp.Status.EndpointSliceObjects, imp.Status.Clusters, ready.ObservedGeneration = mcs.EndpointSliceObjectsPresent, nil, imp.Generation
	for _, name := range slices.Sorted(slices.Values(clusters)) {
		imp.Status.Clusters = append(imp.Status.Clusters, mcs.ClusterStatus{Cluster: name})
	}
	if meta.SetStatusCondition(&imp.Status.Conditions, ready); equality.Semantic.DeepEqual(imp.Status, have.Status) {
		return nil
	}
	if _, err := r.importsIn(imp.Namespace).UpdateStatus(ctx, imp, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("write status of import: %w", err)
	}
	return nil
}

// reportExport writes the conditions of this mesh's ServiceExport, if it has one. own is nil if that is not valid.
func (r *reconciler) reportExport(ctx context.Context, key types.NamespacedName, own *merge.Export, m merge.Merged) error {
	have := getObject[mcs.ServiceExport](r.exports, key)
	if have == nil {
		return nil
	}
	export, conditions := have.DeepCopy(), []metav1.Condition{merge.CheckService(getObject[corev1.Service](r.services, key))}
	if own != nil {
		ready := own.DescribeReadiness(r.links.cfg.PodRanges)
		if isForeign(getObject[mcs.ServiceImport](r.imports, key)) { // pods are opened by the slices of the own import
			ready.Status, ready.Reason = metav1.ConditionFalse, string(mcs.ServiceExportReasonFailed)
			ready.Message = "a ServiceImport with this name belongs to another implementation"
		}
		conditions = append(conditions, ready, m.DescribeConflict())
	} else {
		meta.RemoveStatusCondition(&export.Status.Conditions, string(mcs.ServiceExportConditionReady))
		meta.RemoveStatusCondition(&export.Status.Conditions, string(mcs.ServiceExportConditionConflict))
	}
	for _, c := range conditions {
		c.ObservedGeneration = export.Generation
		meta.SetStatusCondition(&export.Status.Conditions, c)
	}
	if equality.Semantic.DeepEqual(export.Status, have.Status) {
		return nil
	}
	if _, err := r.exportsIn(key.Namespace).UpdateStatus(ctx, export, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("write status of export: %w", err)
	}
	return nil
}

func (r *reconciler) findDerivedService(key types.NamespacedName) *corev1.Service {
	return getObject[corev1.Service](r.services, types.NamespacedName{Namespace: key.Namespace, Name: api.DeriveName(key.Name)})
}

// writeService makes the derived Service as wanted, or with nil deletes it. It returns the one that is there
// then, also after an error.
func (r *reconciler) writeService(ctx context.Context, key types.NamespacedName, want *corev1.Service) (*corev1.Service, error) {
	client := r.kit.Client.CoreV1().Services(key.Namespace)
	have := r.findDerivedService(key)
	isHeadless := func(s *corev1.Service) bool { return s.Spec.ClusterIP == corev1.ClusterIPNone }
	switch {
	case have != nil && have.Labels[merge.ManagedByLabel] != merge.ManagedBy && want != nil:
		return nil, fmt.Errorf("a conflicting Service %s already exists", have.Name)
	case have != nil && have.Labels[merge.ManagedByLabel] != merge.ManagedBy:
		return nil, nil
	case have != nil && (want == nil || isHeadless(have) != isHeadless(want) || slices.Index(have.Spec.IPFamilies, want.Spec.IPFamilies[0]) != 0):
		if err := deleteObject(ctx, client.Delete, have); err != nil { // these cannot be changed
			return have, err
		}
		have = nil
	}
	if want == nil {
		return nil, nil
	}
	if have == nil {
		made, err := client.Create(ctx, want, metav1.CreateOptions{})
		if err != nil {
			return nil, fmt.Errorf("create derived Service: %w", err)
		}
		return made, nil
	}
	svc := have.DeepCopy()
	svc.Spec = want.Spec
	svc.Spec.ClusterIP, svc.Spec.ClusterIPs = have.Spec.ClusterIP, have.Spec.ClusterIPs[:min(len(have.Spec.ClusterIPs), len(want.Spec.IPFamilies))]
	if maps.Copy(svc.Labels, want.Labels); equality.Semantic.DeepEqual(svc, have) {
		return have, nil
	}
	svc, err := client.Update(ctx, svc, metav1.UpdateOptions{}) // it may have got a second address
	if err != nil {
		return have, fmt.Errorf("update derived Service: %w", err)
	}
	return svc, nil
}

// writeSlices makes the derived Service's EndpointSlices those that are wanted.
func (r *reconciler) writeSlices(ctx context.Context, key types.NamespacedName, want []*discoveryv1.EndpointSlice) (errs error) {
	client := r.kit.Client.DiscoveryV1().EndpointSlices(key.Namespace)
	all, err := component.Slices(r.slices.GetIndexer(), key.Namespace+"/"+api.DeriveName(key.Name))
	if err != nil {
		return err
	}
	for _, have := range all {
		if have.Labels[discoveryv1.LabelManagedBy] == merge.ManagedBy && !slices.ContainsFunc(want, func(s *discoveryv1.EndpointSlice) bool { return s.Name == have.Name }) {
			errs = errors.Join(errs, deleteObject(ctx, client.Delete, have))
		}
	}
	for _, s := range want {
		var err error
		switch have := getObject[discoveryv1.EndpointSlice](r.slices, keyOf(s)); {
		case have == nil:
			_, err = client.Create(ctx, s, metav1.CreateOptions{})
		case !equality.Semantic.DeepEqual([]any{have.Labels, have.Ports, have.Endpoints}, []any{s.Labels, s.Ports, s.Endpoints}):
			s.ResourceVersion = have.ResourceVersion
			_, err = client.Update(ctx, s, metav1.UpdateOptions{})
		}
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("write endpoints of %s: %w", s.Labels[mcs.LabelSourceCluster], err))
		}
	}
	return errs
}
