package undo

import (
	"fmt"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/backup/fields"
)

// isCore reports whether o is of that kind of the core group. Custom resources use its names, too.
func isCore(o *unstructured.Unstructured, kind string) bool {
	return o.GetKind() == kind && o.GetAPIVersion() == "v1"
}

// isCustom reports whether o is of none of Kubernetes' or the mesh's own groups.
func isCustom(o *unstructured.Unstructured) bool {
	group := o.GroupVersionKind().Group
	return strings.Contains(group, ".") && !strings.HasSuffix(group, ".k8s.io") && group != v1alpha1.SchemeGroupVersion.Group
}

func readString(o *unstructured.Unstructured, path ...string) string {
	text, _, _ := unstructured.NestedString(o.Object, path...)
	return text
}

// dropServerSet removes what the API server sets by itself. The status of a custom resource may be
// a field as any other; where it is not, the API server ignores it.
func dropServerSet(o *unstructured.Unstructured) {
	if !isCustom(o) {
		delete(o.Object, "status")
	}
	for _, name := range fields.ServerSet() {
		unstructured.RemoveNestedField(o.Object, "metadata", name)
	}
}

// prepareNew makes of an object as it was one that can be created, and returns what will be
// otherwise.
func prepareNew(o *unstructured.Unstructured) (notes []string) {
	dropServerSet(o)
	if status, _ := o.Object["status"].(map[string]any); len(status) > 0 {
		notes = append(notes, "the status, which its controller writes, is not restored")
	}
	switch o.GetKind() {
	case "Pod":
		unstructured.RemoveNestedField(o.Object, "spec", "nodeName")
	case "PersistentVolume":
		notes = prepareVolume(o, nil)
	case "PersistentVolumeClaim":
		dropAnnotations(o, bindCompleted, boundByController)
	case "Job":
		if manual, _, _ := unstructured.NestedBool(o.Object, "spec", "manualSelector"); !manual {
			unstructured.RemoveNestedField(o.Object, "spec", "selector")
			for _, at := range [][]string{{"metadata", "labels"}, {"spec", "template", "metadata", "labels"}} {
				unstructured.RemoveNestedField(o.Object, append(at, "controller-uid")...)
				unstructured.RemoveNestedField(o.Object, append(at, "batch.kubernetes.io/controller-uid")...)
			}
		}
		notes = append(notes, "it runs again from the start")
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

// prepareChange makes of an object as it was one that replaces live, and returns what will be
// otherwise. What the cluster has given live by itself, because it is another object of the same
// name, stays.
func prepareChange(o, live *unstructured.Unstructured) (notes []string) {
	dropServerSet(o)
	o.SetUID(live.GetUID())
	o.SetResourceVersion(live.GetResourceVersion())
	given := [][]string{{"metadata", "annotations", fields.DeploymentRevision}}
	switch o.GetKind() {
	case "Service":
		if was, is := readString(o, "spec", "clusterIP"), readString(live, "spec", "clusterIP"); was != is && was != "" && is != "" {
			notes = append(notes, fmt.Sprintf("it keeps the address %s: to get %s, delete it, then undo it again", is, was))
		}
		given = append(given, []string{"spec", "clusterIP"}, []string{"spec", "clusterIPs"}, []string{"spec", "healthCheckNodePort"})
	case "PersistentVolumeClaim":
		given = append(given, prepareClaim(o)...)
	case "PersistentVolume":
		notes = prepareVolume(o, live)
		given = append(given, []string{"spec", "claimRef"}, []string{"spec", "capacity"}, []string{"metadata", "finalizers"},
			[]string{"metadata", "annotations", gracePeriod}, []string{"metadata", "annotations", deleteAfter})
	case "StatefulSet":
		notes = prepareScaleDown(o, live)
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
	return notes
}
