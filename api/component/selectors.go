package component

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
)

// The indexes of [IndexSelectors]: Services by the keys of their selector, and by namespace and all of it.
const selectorKeysIndex, selectorIndex = "skein.dev/selector-keys", "skein.dev/selector"

// IndexSelectors prepares the informer of Services for [ListSelecting]. It is called as [IndexSlices] is.
func IndexSelectors(services cache.SharedIndexInformer) error {
	if services.GetIndexer().GetIndexers()[selectorIndex] != nil {
		return nil
	}
	indexBy := func(name func(s *corev1.Service, keys string) string) cache.IndexFunc {
		return func(obj any) ([]string, error) {
			s, ok := obj.(*corev1.Service)
			if !ok || len(s.Spec.Selector) == 0 {
				return nil, nil
			}
			return []string{name(s, strings.Join(slices.Sorted(maps.Keys(s.Spec.Selector)), ","))}, nil
		}
	}
	err := services.AddIndexers(cache.Indexers{
		selectorKeysIndex: indexBy(func(_ *corev1.Service, keys string) string { return keys }),
		selectorIndex:     indexBy(func(s *corev1.Service, keys string) string { return nameSelector(s.Namespace, keys, s.Spec.Selector) }),
	})
	if err != nil {
		return fmt.Errorf("index selectors of services: %w", err)
	}
	return nil
}

// nameSelector returns the selector in a namespace that has these keys and matches the labels; "" if none does.
func nameSelector(namespace, keys string, labels map[string]string) string {
	parts := []string{namespace}
	for key := range strings.SplitSeq(keys, ",") {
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
func ListSelecting(services cache.Indexer, pod *corev1.Pod) (all []*corev1.Service) {
	for _, keys := range services.ListIndexFuncValues(selectorKeysIndex) {
		if name := nameSelector(pod.Namespace, keys, pod.Labels); name != "" {
			found, _ := services.ByIndex(selectorIndex, name) // it is there if the other is
			for _, obj := range found {
				all = append(all, obj.(*corev1.Service)) // no other is in the index
			}
		}
	}
	return all
}
