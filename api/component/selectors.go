package component

import (
	"errors"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
)

// The indexes of [IndexSelectors]: objects by the keys of the labels that they select, and by namespace and these labels.
const selectorKeysIndex, selectorIndex = "skein.dev/selector-keys", "skein.dev/selector"

// IndexSelectors prepares the informer of Services for [ListSelecting], or that of PodDisruptionBudgets
// for [ListBudgets]. It is called as [AddIndex] is.
func IndexSelectors(informer cache.SharedIndexInformer) error {
	indexBy := func(name func(namespace, keys string, labels map[string]string) string) cache.IndexFunc {
		return func(obj any) ([]string, error) {
			namespace, demanded, selects := readSelector(obj)
			if !selects {
				return nil, nil
			}
			return []string{name(namespace, strings.Join(slices.Sorted(maps.Keys(demanded)), " "), demanded)}, nil
		}
	}
	return errors.Join(
		AddIndex(informer, selectorIndex, indexBy(nameSelector)),
		AddIndex(informer, selectorKeysIndex, indexBy(func(_, keys string, _ map[string]string) string { return keys })),
	)
}

// readSelector returns labels that all pods have which obj selects.
func readSelector(obj any) (namespace string, demanded map[string]string, selects bool) {
	if b, ok := obj.(*policyv1.PodDisruptionBudget); ok && b.Spec.Selector != nil {
		return b.Namespace, b.Spec.Selector.MatchLabels, true
	}
	if s, ok := obj.(*corev1.Service); ok {
		return s.Namespace, s.Spec.Selector, len(s.Spec.Selector) > 0
	}
	return "", nil, false
}

// nameSelector returns the selector in a namespace that has these keys and matches the labels; "" if none does.
func nameSelector(namespace, keys string, labels map[string]string) string {
	parts := []string{namespace}
	for key := range strings.FieldsSeq(keys) {
		value, ok := labels[key]
		if !ok {
			return ""
		}
		parts = append(parts, key+"="+value)
	}
	return strings.Join(parts, ",")
}

// ListSelecting returns the Services that select a pod. Its cost goes by the different sets of keys that selectors
// have, which are few however many Services there are.
func ListSelecting(services cache.Indexer, pod *corev1.Pod) []*corev1.Service {
	return listByLabels[*corev1.Service](services, pod)
}

// ListBudgets returns the PodDisruptionBudgets that select a pod, at the cost of [ListSelecting].
func ListBudgets(budgets cache.Indexer, pod *corev1.Pod) []*policyv1.PodDisruptionBudget {
	return slices.DeleteFunc(listByLabels[*policyv1.PodDisruptionBudget](budgets, pod), func(b *policyv1.PodDisruptionBudget) bool {
		return slices.ContainsFunc(b.Spec.Selector.MatchExpressions, func(r metav1.LabelSelectorRequirement) bool { return !meetsRequirement(pod.Labels, r) })
	})
}

// meetsRequirement spares the parsing of a selector, which validates it again: preemption asks for thousands of pods.
func meetsRequirement(labels map[string]string, r metav1.LabelSelectorRequirement) bool {
	switch value, has := labels[r.Key]; r.Operator {
	case metav1.LabelSelectorOpIn:
		return has && slices.Contains(r.Values, value)
	case metav1.LabelSelectorOpNotIn:
		return !has || !slices.Contains(r.Values, value)
	case metav1.LabelSelectorOpExists:
		return has
	case metav1.LabelSelectorOpDoesNotExist:
		return !has
	}
	return false
}

func listByLabels[T any](index cache.Indexer, pod *corev1.Pod) (all []T) {
	for _, keys := range index.ListIndexFuncValues(selectorKeysIndex) {
		if name := nameSelector(pod.Namespace, keys, pod.Labels); name != "" {
			found, _ := index.ByIndex(selectorIndex, name) // it is there if the other is
			for _, obj := range found {
				all = append(all, obj.(T)) // no other is in the index
			}
		}
	}
	return all
}
