package undo

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
)

// pastObjects are the objects as they were. They decide which come back, and in what order.
type pastObjects struct {
	byUID     map[types.UID]*unstructured.Unstructured
	selecting map[string]bool // the names of the Services that have a selector
}

func indexObjects(all []*unstructured.Unstructured) pastObjects {
	p := pastObjects{byUID: map[types.UID]*unstructured.Unstructured{}, selecting: map[string]bool{}}
	for _, o := range all {
		p.byUID[o.GetUID()] = o
		if selector, _, _ := unstructured.NestedMap(o.Object, "spec", "selector"); isCore(o, "Service") && len(selector) > 0 {
			p.selecting[o.GetName()] = true
		}
	}
	return p
}

// rankKind is negative for the kinds that others need, in the order in which they are created,
// positive for those that come last, and 0 for all others.
func rankKind(o *unstructured.Unstructured) int {
	first := []string{
		"CustomResourceDefinition", "Namespace", "PriorityClass", "StorageClass", "ResourceQuota", "LimitRange", "NetworkPolicy", "ServiceAccount",
		"Secret", "ConfigMap", "PersistentVolume", "PersistentVolumeClaim", "ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding", "Service",
	}
	last := []string{
		"Pod", "ReplicationController", "ReplicaSet", "DaemonSet", "Deployment", "StatefulSet", "Job", "CronJob", "HorizontalPodAutoscaler",
		"Ingress", "APIService", "ValidatingWebhookConfiguration", "MutatingWebhookConfiguration",
	}
	if i := slices.Index(first, o.GetKind()); i >= 0 && (!isCustom(o) || o.GetKind() == "NetworkPolicy") {
		return i - len(first)
	}
	return slices.Index(last, o.GetKind()) + 1
}

// holdsState reports whether an owner can make the object anew, but not what was in it: the data of
// a volume, a generated password, an address.
func holdsState(o *unstructured.Unstructured) bool {
	return isCore(o, "PersistentVolumeClaim") || isCore(o, "Secret") || isCore(o, "Service")
}

// sortForCreation sorts objects so that each comes after what it needs, its owners included. What
// holds state comes before its owners, which would otherwise be faster.
func (p pastObjects) sortForCreation(all []*unstructured.Unstructured) {
	depth, rank := map[*unstructured.Unstructured]int{}, map[*unstructured.Unstructured]int{}
	for _, o := range all {
		rank[o] = rankKind(o)
		for next := p.findOwner(o); next != nil && !holdsState(o) && depth[o] < maxOwnerDepth; next = p.findOwner(next) {
			depth[o]++
		}
	}
	slices.SortStableFunc(all, func(a, b *unstructured.Unstructured) int {
		return cmp.Or(depth[a]-depth[b], rank[a]-rank[b], strings.Compare(a.GetName(), b.GetName()))
	})
}

// maxOwnerDepth ends the walk along owners that own each other.
const maxOwnerDepth = 32

// findOwner returns the first owner of o that is among the objects, nil if there is none.
func (p pastObjects) findOwner(o *unstructured.Unstructured) *unstructured.Unstructured {
	for _, r := range o.GetOwnerReferences() {
		if owner := p.byUID[r.UID]; owner != nil {
			return owner
		}
	}
	return nil
}

// findReasonToSkip returns why an object is not brought back, "" if it is. With whole the objects
// are all of a namespace.
func (p pastObjects) findReasonToSkip(o *unstructured.Unstructured, whole bool) string {
	if o.GetDeletionTimestamp() != nil && holdsState(o) {
		return fmt.Sprintf("%s %s was being deleted at that time", o.GetKind(), o.GetName())
	}
	if o.GetDeletionTimestamp() != nil {
		return "it was being deleted at that time"
	}
	if !whole {
		return ""
	}
	if why := p.findReasonToLeaveToOwner(o); why != "" {
		return why
	}
	switch o.GetKind() {
	case "Event", "Lease", "ControllerRevision":
		return "it is transient"
	case "Endpoints":
		if p.selecting[o.GetName()] {
			return "Service " + o.GetName() + " recreates it"
		}
	case "ConfigMap":
		if o.GetName() == "kube-root-ca.crt" {
			return "every namespace gets it"
		}
	case "Job":
		if hasCondition(o, "Complete") || hasCondition(o, "Failed") {
			return "it had finished, and would run again"
		}
	case "Pod":
		if phase := readString(o, "status", "phase"); phase == string(corev1.PodSucceeded) || phase == string(corev1.PodFailed) {
			return "it had finished, and would run again"
		}
	}
	return ""
}

// findReasonToLeaveToOwner returns why the object's controller makes it anew, "" if it does not.
func (p pastObjects) findReasonToLeaveToOwner(o *unstructured.Unstructured) string {
	c := metav1.GetControllerOf(o)
	if c == nil || p.findOwner(o) == nil {
		return ""
	}
	switch owner := p.byUID[c.UID]; {
	case !holdsState(o):
		return fmt.Sprintf("%s %s recreates it", c.Kind, c.Name)
	case isCore(o, "PersistentVolumeClaim") && c.Kind == "Pod" && strings.HasPrefix(o.GetName(), c.Name+"-"):
		return fmt.Sprintf("the ephemeral volume %s starts empty with its pod", o.GetName())
	case isCore(o, "Service") && owner != nil && metav1.GetControllerOf(owner) != nil && p.findOwner(owner) != nil:
		// Nothing would give it to its new owner, and many controllers refuse a Service that is not theirs.
		return fmt.Sprintf("%s %s recreates Service %s, with different addresses", c.Kind, c.Name, o.GetName())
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
