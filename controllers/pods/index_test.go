package pods_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
)

// countingSelector counts the pods that it is held against.
type countingSelector struct {
	labels.Selector

	asked *int
}

func (s countingSelector) Matches(l labels.Labels) bool {
	*s.asked++
	return s.Selector.Matches(l)
}

// countingIndexer counts the objects that are read.
type countingIndexer struct {
	cache.Indexer

	read *int
}

func (x countingIndexer) ByIndex(name, value string) ([]any, error) {
	all, err := x.Indexer.ByIndex(name, value)
	*x.read += len(all)
	return all, err
}

func TestPodsAndServicesFindEachOtherWithAsMuchWorkAmongTenThousand(t *testing.T) {
	for _, size := range []int{10, 10000} {
		podInformer := cache.NewSharedIndexInformer(nil, nil, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
		services := cache.NewSharedIndexInformer(nil, nil, 0, cache.Indexers{})
		index, err := pods.NewIndex(podInformer)
		if err != nil || component.IndexSelectors(services) != nil {
			t.Fatal(err)
		}
		var last *corev1.Pod
		for i := range size {
			meta := metav1.ObjectMeta{Namespace: "shop", Name: fmt.Sprint(i), Labels: map[string]string{"app": "shop", "part": fmt.Sprint(i)}}
			last = &corev1.Pod{ObjectMeta: meta}
			if podInformer.GetStore().Add(last) != nil || services.GetStore().Add(&corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{Selector: meta.Labels}}) != nil {
				t.Fatal("add objects")
			}
		}
		work := 0
		if keys := pods.ServiceKeys(countingIndexer{services.GetIndexer(), &work})(last); len(keys) != 1 || keys[0].Name != last.Name || work != 1 {
			t.Errorf("of %d services %d were read, and %v select the pod", size, work, keys)
		}
		selector := countingSelector{labels.SelectorFromSet(last.Labels), &work}
		index.ListSelected("shop", selector) // it learns that all have the first label
		work = 0
		if got := index.ListSelected("shop", selector); len(got) != 1 || got[0] != last || work > 10 {
			t.Errorf("of %d pods %d were compared, and %d are selected", size, work, len(got))
		}
		if got := index.ListSelected("shop", labels.Everything()); len(got) != size || len(index.ListSelected("other", selector))+len(index.ListSelected("shop", labels.Nothing())) > 0 {
			t.Errorf("all of %d pods are %d, or some are found where there are none", size, len(got))
		}
	}
}

func TestAPodFindsItsBudgetsWithAsMuchWorkAmongTenThousand(t *testing.T) {
	for _, size := range []int{10, 10000} {
		selectors := map[string]*metav1.LabelSelector{"all": {}, "none": nil}
		for _, text := range []string{"app", "tier", "!app", "!tier", "app in (7,8)", "app in (8,9)", "app notin (7)", "tier notin (7)"} {
			selectors[text], _ = metav1.ParseToLabelSelector(text)
		}
		for i := range size {
			selectors[fmt.Sprint(i)] = &metav1.LabelSelector{MatchLabels: map[string]string{"app": fmt.Sprint(i)}}
		}
		budgets := cache.NewSharedIndexInformer(nil, nil, 0, cache.Indexers{})
		err := component.IndexSelectors(budgets)
		for name, s := range selectors {
			b := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}, Spec: policyv1.PodDisruptionBudgetSpec{Selector: s}}
			err = errors.Join(err, budgets.GetStore().Add(b))
		}
		var got []string
		work, pod := 0, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Labels: map[string]string{"app": "7"}}}
		for _, b := range component.ListBudgets(countingIndexer{budgets.GetIndexer(), &work}, pod) {
			got = append(got, b.Name)
		}
		if slices.Sort(got); err != nil || work != 10 || !slices.Equal(got, []string{"!tier", "7", "all", "app", "app in (7,8)", "tier notin (7)"}) {
			t.Errorf("of %d budgets %d were read, and %v select the pod: %v", size, work, got, err)
		}
	}
}
