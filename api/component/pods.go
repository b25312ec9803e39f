package component

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
)

const nodeIndex = "skein.dev/node"

// IndexPodsByNode prepares the informer of pods for [ListPodsOnNode]. It is called as [AddIndex] is.
func IndexPodsByNode(pods cache.SharedIndexInformer) error {
	return AddIndex(pods, nodeIndex, func(obj any) ([]string, error) {
		if p, ok := obj.(*corev1.Pod); ok && p.Spec.NodeName != "" {
			return []string{p.Spec.NodeName}, nil
		}
		return nil, nil
	})
}

// ListPodsOnNode returns the pods that are bound to a node. It fails only without the index.
func ListPodsOnNode(pods cache.SharedIndexInformer, node string) (all []*corev1.Pod, _ error) {
	found, err := pods.GetIndexer().ByIndex(nodeIndex, node)
	if err != nil {
		return nil, fmt.Errorf("list pods of %s: %w", node, err)
	}
	for _, obj := range found {
		all = append(all, obj.(*corev1.Pod)) // no other is in the index
	}
	return all, nil
}
