package controllers_test

import (
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	schedulingv1alpha3 "k8s.io/api/scheduling/v1alpha3"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/apiserver/servertest"
)

func TestRealAPIAJobsGangStartsOnceItFits(t *testing.T) {
	m := serve(t)
	m.namespace("app")
	tpl := template("gang", nil)
	tpl.Spec.RestartPolicy = corev1.RestartPolicyNever
	tpl.Spec.Containers[0].Resources.Requests = servertest.Resources("3", "1Gi") // one on each of three nodes
	job, err := m.job(batchv1.JobSpec{Parallelism: new(int32(4)), Template: tpl, Scheduling: &batchv1.JobSchedulingConfiguration{
		SchedulingPolicy: &schedulingv1alpha3.WorkloadPodGroupSchedulingPolicy{Gang: &schedulingv1alpha3.WorkloadPodGroupGangSchedulingPolicy{}},
	}})()
	if err != nil {
		t.Fatal(err)
	}
	groups := m.admin.SchedulingV1beta1().PodGroups("app")
	var group schedulingv1beta1.PodGroup
	isScheduled := func(status metav1.ConditionStatus) func() bool {
		return func() bool {
			l, err := groups.List(t.Context(), metav1.ListOptions{})
			if err != nil || len(l.Items) != 1 {
				return false
			}
			group = l.Items[0]
			return len(group.Status.Conditions) == 1 && apimeta.IsStatusConditionPresentAndEqual(group.Status.Conditions, schedulingv1beta1.PodGroupInitiallyScheduled, status)
		}
	}
	m.wait("the group is unschedulable", isScheduled(metav1.ConditionFalse))
	if slices.ContainsFunc(m.podsOf("app", "gang"), func(p corev1.Pod) bool { return p.Spec.NodeName != "" }) {
		t.Fatal("a pod of four is bound where three fit")
	}

	patchScheduling := func(patch string) error {
		_, err := m.admin.BatchV1().Jobs("app").Patch(t.Context(), job.Name, types.MergePatchType, []byte(`{"spec": {"scheduling": `+patch+`}}`), metav1.PatchOptions{})
		return err
	}
	for patch, want := range map[string]string{
		`{"schedulingPolicy": {"gang": {"minCount": 5}}}`:   "must not be greater than parallelism",
		`{"schedulingPolicy": {"gang": {"minCount": 0}}}`:   "must be greater than or equal to 1",
		`{"schedulingPolicy": {"gang": null, "basic": {}}}`: "immutable",
		`null`: "cannot be cleared",
	} {
		if err := patchScheduling(patch); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", patch, err, want)
		}
	}
	if err := patchScheduling(`{"schedulingPolicy": {"gang": {"minCount": 3}}}`); err != nil {
		t.Fatal(err)
	}
	m.wait("the smaller gang is scheduled", isScheduled(metav1.ConditionTrue))
	m.wait("three pods run", func() bool { return len(m.running("app")) == 3 })
	if _, err := groups.Patch(t.Context(), group.Name, types.MergePatchType, []byte(`{"spec": {"priority": 5}}`), metav1.PatchOptions{}); !apierrors.IsInvalid(err) {
		t.Errorf("a group's priority is changed: got %v, want 422", err)
	}

	if err := groups.Delete(t.Context(), group.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if g, err := groups.Get(t.Context(), group.Name, metav1.GetOptions{}); err != nil || g.UID != group.UID {
		t.Errorf("the group went before its pods: %v", err)
	}
	if err := m.admin.BatchV1().Jobs("app").Delete(t.Context(), job.Name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)}); err != nil {
		t.Fatal(err)
	}
	m.wait("group and workload go with the job", func() bool {
		_, err := groups.Get(t.Context(), group.Name, metav1.GetOptions{})
		_, err2 := m.admin.SchedulingV1beta1().Workloads("app").Get(t.Context(), group.Name, metav1.GetOptions{})
		return apierrors.IsNotFound(err) && apierrors.IsNotFound(err2)
	})
}
