package protection

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	schedulinglisters "k8s.io/client-go/listers/scheduling/v1beta1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

// PodGroupFinalizer is upstream's finalizer of PodGroups.
const PodGroupFinalizer = schedulingv1beta1.GroupName + "/podgroup-protection"

const podGroupIndex = "podgroup"

// PodGroups protects PodGroups whose pods have not all ended.
type PodGroups struct {
	kit    component.Kit
	groups schedulinglisters.PodGroupLister
	pods   cache.SharedIndexInformer
}

// NewPodGroups takes its informers from kit.
func NewPodGroups(kit component.Kit) (run.Controller, error) {
	groups := kit.Informers.Scheduling().V1beta1().PodGroups()
	c := &PodGroups{kit: kit, groups: groups.Lister(), pods: kit.Informers.Core().V1().Pods().Informer()}
	err := run.IndexBy(c.pods, podGroupIndex, func(obj any) (names []string) {
		for _, key := range keysOfKeptGroup(obj) {
			names = append(names, key.String())
		}
		return names
	})
	if err != nil {
		return run.Controller{}, err
	}
	return run.Controller{
		Name: "podgroup-protection-controller",
		Reads: []run.Source{
			{Informer: groups.Informer()},
			{Informer: c.pods, Keys: keysOfKeptGroup, Changed: func(before, after any) bool {
				return !slices.Equal(keysOfKeptGroup(before), keysOfKeptGroup(after))
			}},
		},
		Writes: []string{"podgroups.scheduling.k8s.io"}, Workers: 1, Reconcile: c.reconcile,
	}, nil
}

// keysOfKeptGroup returns the group of a pod that has not ended.
func keysOfKeptGroup(obj any) []run.Key {
	p, ok := obj.(*corev1.Pod)
	if !ok || p.Spec.SchedulingGroup == nil || p.Spec.SchedulingGroup.PodGroupName == nil || pods.Finished(p) {
		return nil
	}
	return []run.Key{{Namespace: p.Namespace, Name: *p.Spec.SchedulingGroup.PodGroupName}}
}

func (c *PodGroups) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	group, err := c.groups.PodGroups(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read pod group: %w", err)
	}
	if group.DeletionTimestamp == nil || !slices.Contains(group.Finalizers, PodGroupFinalizer) || len(run.ByIndex(c.pods, podGroupIndex, key.String())) > 0 {
		return 0, nil // the last pod's end causes the next reconcile
	}
	live, err := c.kit.Client.CoreV1().Pods(key.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return 0, fmt.Errorf("list pods: %w", err)
	}
	if slices.ContainsFunc(live.Items, func(p corev1.Pod) bool { return slices.Contains(keysOfKeptGroup(&p), key) }) {
		return 0, nil
	}
	up := group.DeepCopy()
	up.Finalizers = slices.DeleteFunc(up.Finalizers, func(f string) bool { return f == PodGroupFinalizer })
	_, err = c.kit.Client.SchedulingV1beta1().PodGroups(key.Namespace).Update(ctx, up, metav1.UpdateOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return 0, fmt.Errorf("update finalizers of pod group %s: %w", key, err)
	}
	return 0, nil
}
