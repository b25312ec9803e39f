package pods

import (
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/attachment"
	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
)

const labelIndex, claimIndex = "label", "claim"

// Index finds pods by node and by selector without looking at all of them. It is safe for concurrent use.
type Index struct {
	informer cache.SharedIndexInformer

	mu     sync.Mutex     // guards the field below
	common map[string]int // how many pods had a label when it was last looked up, of those that many had
}

// NewIndex adds its indexes to the informer of pods, unless that has them.
func NewIndex(informer cache.SharedIndexInformer) (*Index, error) {
	if err := component.IndexPodsByNode(informer); err != nil {
		return nil, err
	}
	return &Index{informer: informer, common: map[string]int{}}, run.IndexBy(informer, labelIndex, func(obj any) (all []string) {
		if p, ok := obj.(*corev1.Pod); ok {
			for key, value := range p.Labels {
				all = append(all, nameLabel(p.Namespace, key, value))
			}
		}
		return all
	})
}

func nameLabel(namespace, key, value string) string { return namespace + "/" + key + "=" + value }

// ListOnNode returns the pods that are bound to a node.
func (x *Index) ListOnNode(node string) []*corev1.Pod {
	all, _ := component.ListPodsOnNode(x.informer, node) // NewIndex has made the index
	return all
}

// ListSelected returns the pods of a namespace that a selector matches. It looks only at those that have one of the
// labels which the selector demands, and learns which are too common for that.
func (x *Index) ListSelected(namespace string, selector labels.Selector) []*corev1.Pod {
	label := x.chooseLabel(namespace, selector)
	if label == "" {
		all, _ := x.informer.GetIndexer().ByIndex(cache.NamespaceIndex, namespace) // each informer has it
		return keepMatching(all, selector)
	}
	all := run.ByIndex(x.informer, labelIndex, label)
	const many, maxRemembered = 64, 10000
	x.mu.Lock()
	if len(x.common) >= maxRemembered { // of workloads that are long gone
		clear(x.common)
	}
	if x.common[label] = len(all); len(all) < many {
		delete(x.common, label)
	}
	x.mu.Unlock()
	return keepMatching(all, selector)
}

// chooseLabel returns the rarest label that the selector demands, "" if it demands none.
func (x *Index) chooseLabel(namespace string, selector labels.Selector) (best string) {
	requirements, _ := selector.Requirements() // one that selects nothing has none
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, r := range requirements {
		op, values := r.Operator(), r.ValuesUnsorted()
		if len(values) != 1 || op != selection.Equals && op != selection.In {
			continue
		}
		if label := nameLabel(namespace, r.Key(), values[0]); best == "" || x.common[label] < x.common[best] {
			best = label
		}
	}
	return best
}

func keepMatching(objects []any, selector labels.Selector) (all []*corev1.Pod) {
	for _, obj := range objects {
		if p, ok := obj.(*corev1.Pod); ok && selector.Matches(labels.Set(p.Labels)) {
			all = append(all, p)
		}
	}
	return all
}

// IndexByClaim prepares the informer of pods for [ListWithClaim].
func IndexByClaim(informer cache.SharedIndexInformer) error {
	return run.IndexBy(informer, claimIndex, func(obj any) (keys []string) {
		if p, ok := obj.(*corev1.Pod); ok {
			for _, name := range attachment.ClaimNames(p) {
				keys = append(keys, p.Namespace+"/"+name)
			}
		}
		return keys
	})
}

// ListWithClaim returns the pods that name a PersistentVolumeClaim.
func ListWithClaim(informer cache.SharedIndexInformer, claim run.Key) []*corev1.Pod {
	return keepMatching(run.ByIndex(informer, claimIndex, claim.String()), labels.Everything())
}
