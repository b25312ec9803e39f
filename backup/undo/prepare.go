package undo

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"skein.dev/skein/backup/fields"
)

// creationOrder has the kinds that others need, in the order in which they are created. All
// other kinds come between them and the last ones.
func creationOrder() (first, last []string) {
	first = []string{
		"CustomResourceDefinition", "Namespace", "PriorityClass", "StorageClass", "ResourceQuota", "LimitRange", "NetworkPolicy", "ServiceAccount",
		"Secret", "ConfigMap", "PersistentVolume", "PersistentVolumeClaim", "ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding", "Service",
	}
	last = []string{
		"Pod", "ReplicationController", "ReplicaSet", "DaemonSet", "Deployment", "StatefulSet", "Job", "CronJob", "HorizontalPodAutoscaler",
		"Ingress", "APIService", "ValidatingWebhookConfiguration", "MutatingWebhookConfiguration",
	}
	return first, last
}

// sortForCreation sorts objects so that each comes after what it needs, its owners included.
func sortForCreation(all []*unstructured.Unstructured) {
	first, last := creationOrder()
	rank := func(o *unstructured.Unstructured) int {
		if i := slices.Index(first, o.GetKind()); i >= 0 {
			return i - len(first)
		}
		return slices.Index(last, o.GetKind()) + 1
	}
	depth := func(o *unstructured.Unstructured) (n int) {
		for next := o; next != nil && n < len(all); n++ {
			next = findOwner(next, all)
		}
		return n
	}
	slices.SortStableFunc(all, func(a, b *unstructured.Unstructured) int {
		if d := depth(a) - depth(b); d != 0 {
			return d
		}
		if r := rank(a) - rank(b); r != 0 {
			return r
		}
		return strings.Compare(a.GetName(), b.GetName())
	})
}

// findOwner returns the first owner of o that is among all, nil if there is none.
func findOwner(o *unstructured.Unstructured, all []*unstructured.Unstructured) *unstructured.Unstructured {
	for _, r := range o.GetOwnerReferences() {
		if i := slices.IndexFunc(all, func(a *unstructured.Unstructured) bool { return a.GetUID() == r.UID }); i >= 0 {
			return all[i]
		}
	}
	return nil
}

// findReasonToSkip returns why an object is not brought back, "" if it is. With whole all are the
// objects of a namespace.
func findReasonToSkip(o *unstructured.Unstructured, all []*unstructured.Unstructured, whole bool) string {
	if o.GetDeletionTimestamp() != nil {
		return "it was being deleted then"
	}
	if !whole {
		return ""
	}
	if c := metav1.GetControllerOf(o); c != nil && findOwner(o, all) != nil {
		return fmt.Sprintf("%s %s makes it anew", c.Kind, c.Name)
	}
	switch o.GetKind() {
	case "Event", "Lease", "ControllerRevision":
		return "it is of that time"
	case "Endpoints":
		if slices.ContainsFunc(all, func(s *unstructured.Unstructured) bool {
			selector, _, _ := unstructured.NestedMap(s.Object, "spec", "selector")
			return s.GetKind() == "Service" && s.GetName() == o.GetName() && len(selector) > 0
		}) {
			return "Service " + o.GetName() + " makes it anew"
		}
	case "ConfigMap":
		if o.GetName() == "kube-root-ca.crt" {
			return "every namespace gets it"
		}
	case "Job":
		if hasCondition(o, "Complete") || hasCondition(o, "Failed") {
			return "it had ended, and would run again"
		}
	case "Pod":
		if phase, _, _ := unstructured.NestedString(o.Object, "status", "phase"); phase == string(corev1.PodSucceeded) || phase == string(corev1.PodFailed) {
			return "it had ended, and would run again"
		}
	}
	return ""
}

func hasCondition(o *unstructured.Unstructured, kind string) bool {
	conditions, _, _ := unstructured.NestedSlice(o.Object, "status", "conditions")
	return slices.ContainsFunc(conditions, func(c any) bool {
		m, _ := c.(map[string]any)
		return m["type"] == kind && m["status"] == "True"
	})
}

// dropServerSet removes what the API server sets by itself.
func dropServerSet(o *unstructured.Unstructured) {
	delete(o.Object, "status")
	for _, name := range fields.ServerSet() {
		unstructured.RemoveNestedField(o.Object, "metadata", name)
	}
}

// prepareNew makes of an object as it was one that can be created, and returns what will be
// otherwise.
func prepareNew(o *unstructured.Unstructured) (notes []string) {
	dropServerSet(o)
	switch o.GetKind() {
	case "Pod":
		unstructured.RemoveNestedField(o.Object, "spec", "nodeName")
	case "PersistentVolume":
		unstructured.RemoveNestedField(o.Object, "spec", "claimRef", "uid")
		unstructured.RemoveNestedField(o.Object, "spec", "claimRef", "resourceVersion")
	case "PersistentVolumeClaim":
		dropAnnotations(o, "pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller")
	case "Job":
		if manual, _, _ := unstructured.NestedBool(o.Object, "spec", "manualSelector"); !manual {
			unstructured.RemoveNestedField(o.Object, "spec", "selector")
			for _, at := range [][]string{{"metadata", "labels"}, {"spec", "template", "metadata", "labels"}} {
				unstructured.RemoveNestedField(o.Object, append(at, "controller-uid")...)
				unstructured.RemoveNestedField(o.Object, append(at, "batch.kubernetes.io/controller-uid")...)
			}
		}
		notes = append(notes, "it runs from its beginning")
	case "Secret":
		if kind, _, _ := unstructured.NestedString(o.Object, "type"); kind == string(corev1.SecretTypeServiceAccountToken) {
			dropAnnotations(o, corev1.ServiceAccountUIDKey)
			delete(o.Object, "data")
			notes = append(notes, "it gets a new token")
		}
	}
	return notes
}

func dropAnnotations(o *unstructured.Unstructured, names ...string) {
	annotations := maps.Clone(o.GetAnnotations())
	for _, name := range names {
		delete(annotations, name)
	}
	o.SetAnnotations(annotations)
}

// dropAssigned removes the addresses and ports that a Service had got from the cluster.
func dropAssigned(o *unstructured.Unstructured) {
	for _, name := range []string{"clusterIP", "clusterIPs", "healthCheckNodePort"} {
		unstructured.RemoveNestedField(o.Object, "spec", name)
	}
	ports, _, _ := unstructured.NestedSlice(o.Object, "spec", "ports")
	for _, p := range ports {
		if m, ok := p.(map[string]any); ok {
			delete(m, "nodePort")
		}
	}
	_ = unstructured.SetNestedSlice(o.Object, ports, "spec", "ports") // fails only where spec is no map
}

// prepareChange makes of an object as it was one that replaces live. What the cluster has given
// live by itself, because it is another object of the same name, stays.
func prepareChange(o, live *unstructured.Unstructured) {
	dropServerSet(o)
	o.SetUID(live.GetUID())
	o.SetResourceVersion(live.GetResourceVersion())
	given := [][]string{{"metadata", "annotations", fields.DeploymentRevision}}
	switch o.GetKind() {
	case "Service":
		given = append(given, []string{"spec", "clusterIP"}, []string{"spec", "clusterIPs"}, []string{"spec", "healthCheckNodePort"})
	case "PersistentVolumeClaim":
		given = append(given, []string{"spec", "volumeName"})
	case "Job":
		given = append(given, []string{"spec", "selector"}, []string{"spec", "template", "metadata", "labels"})
	case "Pod":
		given = append(given, []string{"spec", "nodeName"})
	}
	for _, at := range given {
		if v, ok, _ := unstructured.NestedFieldCopy(live.Object, at...); ok {
			_ = unstructured.SetNestedField(o.Object, v, at...) // both have the same kind
		}
	}
}
