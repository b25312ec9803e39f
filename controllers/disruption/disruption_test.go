package disruption_test

import (
	"errors"
	"slices"
	"strconv"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/informers"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/disruption"
	"skein.dev/skein/controllers/run"
)

func TestAnOwnerWakesBudgetsThatOverlapOnce(t *testing.T) {
	factory, all := informers.NewSharedInformerFactory(nil, 0), &metav1.LabelSelector{}
	c, err := disruption.New(component.Kit{Informers: factory}, func(schema.GroupResource) bool { return true })
	for i := range 100 {
		meta := metav1.ObjectMeta{Namespace: "team", Name: strconv.Itoa(i)}
		err = errors.Join(err, factory.Core().V1().Pods().Informer().GetStore().Add(&corev1.Pod{ObjectMeta: meta}),
			factory.Policy().V1().PodDisruptionBudgets().Informer().GetStore().Add(&policyv1.PodDisruptionBudget{ObjectMeta: meta, Spec: policyv1.PodDisruptionBudgetSpec{Selector: all}}))
	}
	if err != nil {
		t.Fatal(err)
	}
	owners := slices.IndexFunc(c.Reads, func(s run.Source) bool {
		return s.Informer.GetStore() == factory.Apps().V1().Deployments().Informer().GetStore()
	})
	owner := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "web"}, Spec: appsv1.DeploymentSpec{Selector: all}}
	if got := len(c.Reads[owners].Keys(owner)); got != 100 {
		t.Errorf("%d keys for 100 budgets", got)
	}
}
