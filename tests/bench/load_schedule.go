package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	"skein.dev/skein/api/sleep"
)

const (
	hollowLabel = "bench.skein.dev/hollow"
	// slotResource is what pods preempt each other for: every tenth node has one.
	slotResource, slotEvery = "bench.skein.dev/slot", 10
)

func nameNode(n int64) string { return "hollow-" + strconv.FormatInt(n, 10) }

// createNodes makes the Nodes below the count that are not there yet. They are Ready, and have no kubelet.
func (o loadOptions) createNodes(ctx context.Context) (loadResult, error) {
	c, err := o.newClient()
	if err != nil {
		return loadResult{}, err
	}
	return o.driveEach(ctx, func(ctx context.Context, n int64) error {
		offer := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("32"), corev1.ResourceMemory: resource.MustParse("128Gi"), corev1.ResourcePods: resource.MustParse("110")}
		if n%slotEvery == 0 {
			offer[slotResource] = resource.MustParse("1")
		}
		_, err := c.CoreV1().Nodes().Create(ctx, &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: nameNode(n), Labels: map[string]string{
				hollowLabel: "", corev1.LabelHostname: nameNode(n), corev1.LabelTopologyZone: "zone-" + strconv.FormatInt(n%3, 10),
			}},
			Status: corev1.NodeStatus{Capacity: offer, Allocatable: offer, Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
		}, metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) {
			return nil
		}
		if err == nil { // admission has tainted it
			_, err = c.CoreV1().Nodes().Patch(ctx, nameNode(n), types.MergePatchType, []byte(`{"spec":{"taints":null}}`), metav1.PatchOptions{})
		}
		return err
	}), nil
}

// workload is modelled on the one of upstream's scheduler_perf that has its name.
type workload struct {
	name string
	pods int
	// shape changes pod number n, which has the label that own selects.
	shape func(spec *corev1.PodSpec, own *metav1.LabelSelector, n int64)
	// prepare runs before the pods are made, beside while they are. Either may be nil.
	prepare, beside func(ctx context.Context, c *kubernetes.Clientset, namespace string) error
}

func listWorkloads() []workload {
	const pods = 500
	basic := func(*corev1.PodSpec, *metav1.LabelSelector, int64) {}
	return []workload{
		{name: "SchedulingBasic", pods: pods, shape: basic},
		{name: "SchedulingWithMixedChurn", pods: pods, shape: basic, beside: churnCluster},
		{name: "TopologySpreading", pods: pods, shape: func(s *corev1.PodSpec, own *metav1.LabelSelector, _ int64) {
			s.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{MaxSkew: 5, TopologyKey: corev1.LabelTopologyZone, WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: own}}
		}},
		{name: "SchedulingPodAffinity", pods: pods, shape: func(s *corev1.PodSpec, own *metav1.LabelSelector, _ int64) {
			s.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{
				RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{TopologyKey: corev1.LabelTopologyZone, LabelSelector: own}},
			}}
		}},
		{name: "SchedulingPodAntiAffinity", pods: pods, shape: func(s *corev1.PodSpec, own *metav1.LabelSelector, _ int64) {
			s.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
				RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{TopologyKey: corev1.LabelHostname, LabelSelector: own}},
			}}
		}},
		{name: "SchedulingDaemonset", pods: pods, shape: func(s *corev1.PodSpec, _ *metav1.LabelSelector, n int64) {
			only := corev1.NodeSelectorRequirement{Key: metav1.ObjectNameField, Operator: corev1.NodeSelectorOpIn, Values: []string{nameNode(n)}}
			s.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
				NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchFields: []corev1.NodeSelectorRequirement{only}}},
			}}}
		}},
		{name: "PreemptionBasic", pods: 100, prepare: occupySlots, shape: func(s *corev1.PodSpec, _ *metav1.LabelSelector, _ int64) {
			s.PriorityClassName = "bench"
			requestSlot(s)
		}},
	}
}

func newHollowPod(name, app string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": app}},
		Spec: corev1.PodSpec{NodeSelector: map[string]string{hollowLabel: ""}, TerminationGracePeriodSeconds: new(int64), Containers: []corev1.Container{{
			Name: "c", Image: podImage,
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m"), corev1.ResourceMemory: resource.MustParse("500Mi")}},
		}}},
	}
}

func requestSlot(s *corev1.PodSpec) {
	s.Containers[0].Resources.Limits = corev1.ResourceList{slotResource: resource.MustParse("1")}
}

// occupySlots gives the slots of 5,000 nodes to pods of no priority.
func occupySlots(ctx context.Context, c *kubernetes.Clientset, namespace string) error {
	_, err := c.SchedulingV1().PriorityClasses().Create(ctx, &schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: "bench"}, Value: 10}, metav1.CreateOptions{})
	for n := int64(0); n < 5000 && err == nil; n += slotEvery {
		p := newHollowPod("victim-"+nameNode(n), "victim")
		p.Spec.NodeName = nameNode(n)
		requestSlot(&p.Spec)
		_, err = c.CoreV1().Pods(namespace).Create(ctx, p, metav1.CreateOptions{})
	}
	return err
}

// churnCluster makes and deletes a node, and a pod that fits nowhere, ten times a second until ctx ends.
func churnCluster(ctx context.Context, c *kubernetes.Clientset, namespace string) (err error) {
	for n := 0; err == nil; n++ {
		p := newHollowPod(namespace+"-churn-"+strconv.Itoa(n), "churn")
		p.Spec.Containers[0].Resources.Requests[corev1.ResourceCPU] = resource.MustParse("1000")
		own := context.WithoutCancel(ctx)
		_, made := c.CoreV1().Pods(namespace).Create(own, p, metav1.CreateOptions{})
		_, err = c.CoreV1().Nodes().Create(own, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: p.Name}}, metav1.CreateOptions{})
		ended := sleep.For(ctx, 100*time.Millisecond)
		err = errors.Join(made, err, c.CoreV1().Pods(namespace).Delete(own, p.Name, metav1.DeleteOptions{}), c.CoreV1().Nodes().Delete(own, p.Name, metav1.DeleteOptions{}))
		if ended != nil {
			break
		}
	}
	return err
}

// createNamespace returns the name of a new one once it takes pods.
func createNamespace(ctx context.Context, c *kubernetes.Clientset) (string, error) {
	ns, err := c.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{GenerateName: "bench-"}}, metav1.CreateOptions{})
	if err != nil {
		return "", fmt.Errorf("create namespace: %w", err)
	}
	return ns.Name, retryUntilDone(ctx, func() error {
		_, err := c.CoreV1().ServiceAccounts(ns.Name).Get(ctx, "default", metav1.GetOptions{})
		return err
	})
}

// watchBound watches for measured pods that get a node. It begins anew where it was: upstream ends a watch that lags.
func watchBound(ctx context.Context, c *kubernetes.Clientset, namespace string) (*watchtools.RetryWatcher, error) {
	now, err := c.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{Limit: 1})
	if err != nil {
		return nil, err
	}
	bound := cache.NewFilteredListWatchFromClient(c.CoreV1().RESTClient(), "pods", namespace, func(o *metav1.ListOptions) {
		o.LabelSelector, o.FieldSelector = "app=measured", "spec.nodeName!="
	})
	return watchtools.NewRetryWatcherWithContext(ctx, now.ResourceVersion, bound)
}

// schedulePods makes the pods of a workload and returns when all are bound. One worker waits for each pod, and its
// latencies are from create to bound; several do not wait, and only their rate counts.
func (o loadOptions) schedulePods(ctx context.Context) (loadResult, error) {
	ctx, cancel := context.WithTimeout(ctx, o.limit)
	defer cancel()
	all := listWorkloads()
	i := slices.IndexFunc(all, func(w workload) bool { return w.name == o.name })
	c, err := o.newClient()
	if err != nil || i < 0 {
		return loadResult{}, errors.Join(err, fmt.Errorf("no workload %q", o.name))
	}
	namespace, err := createNamespace(ctx, c)
	if err == nil && all[i].prepare != nil {
		err = all[i].prepare(ctx, c, namespace)
	}
	if err != nil {
		return loadResult{}, err
	}
	pods, own := c.CoreV1().Pods(namespace), &metav1.LabelSelector{MatchLabels: map[string]string{"app": "measured"}}
	bound, err := watchBound(ctx, c, namespace)
	if err != nil {
		return loadResult{}, fmt.Errorf("watch pods: %w", err)
	}
	defer bound.Stop()
	seen := make(chan struct{}, o.count)
	go func() {
		defer close(seen)
		for e := range bound.ResultChan() {
			if e.Type == "ADDED" {
				seen <- struct{}{}
			}
		}
	}()
	await := func(count int64) error {
		for range count {
			if _, ok := <-seen; !ok {
				return errors.Join(errors.New("watch pods: it has ended before all were bound"), ctx.Err())
			}
		}
		return nil
	}
	churned := make(chan error, 1)
	if all[i].beside == nil {
		close(churned)
	} else {
		go func() { churned <- all[i].beside(ctx, c, namespace) }()
	}
	begin := time.Now()
	res := o.driveEach(ctx, func(ctx context.Context, n int64) error {
		p := newHollowPod("p"+strconv.FormatInt(n, 10), "measured")
		all[i].shape(&p.Spec, own, n)
		if _, err := pods.Create(ctx, p, metav1.CreateOptions{}); err != nil || o.workers > 1 {
			return err
		}
		return await(1)
	})
	if o.workers > 1 {
		err = await(int64(res.Count))
	}
	res.Seconds = time.Since(begin).Seconds()
	cancel()
	return res, errors.Join(err, <-churned)
}
