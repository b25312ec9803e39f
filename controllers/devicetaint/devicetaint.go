// Package devicetaint evicts the pods whose devices have a NoExecute taint that their claims do not
// tolerate, and says so in the status of DeviceTaintRules (KEP-5055).
//
// Its invariant: it keeps no plan. Each reconcile decides anew from slices, rules and claims, so a
// taint that is taken away in time evicts nobody.
package devicetaint

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	resourcelisters "k8s.io/client-go/listers/resource/v1"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/dra"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

// controller does all in one reconcile, so its fields need no lock.
type controller struct {
	kit      component.Kit
	pods     corelisters.PodLister
	claims   resourcelisters.ResourceClaimLister
	slices   resourcelisters.ResourceSliceLister
	rules    resourcelisters.DeviceTaintRuleLister
	expected *run.Expectations
	evicted  map[types.UID]int // pods, by rule
}

// New takes its informers from kit.
func New(kit component.Kit) (run.Controller, error) {
	group, all := kit.Informers.Resource().V1(), kit.Informers.Core().V1().Pods()
	c := &controller{
		kit: kit, pods: all.Lister(), claims: group.ResourceClaims().Lister(), slices: group.ResourceSlices().Lister(),
		rules: group.DeviceTaintRules().Lister(), expected: run.NewExpectations(all.Informer()),
	}
	single := run.SingleKey("device taints")
	return run.Controller{
		Name: "device-taint-eviction-controller",
		Reads: []run.Source{
			{Informer: group.DeviceTaintRules().Informer(), Keys: single},
			{Informer: group.ResourceSlices().Informer(), Keys: single},
			{Informer: group.ResourceClaims().Informer(), Keys: single},
			{Informer: all.Informer(), Changed: hasPodComeOrGone, Keys: func(obj any) []run.Key {
				if pod, ok := obj.(*corev1.Pod); ok && (len(pod.Spec.ResourceClaims) > 0 || pod.Status.ExtendedResourceClaimStatus != nil) {
					return single(obj)
				}
				return nil
			}},
		},
		Writes: []string{"pods", "pods/status", "devicetaintrules.resource.k8s.io/status"}, Workers: 1, Reconcile: c.reconcile,
		Reset: func() {
			c.expected.Reset()
			c.evicted = map[types.UID]int{}
		},
	}, nil
}

func hasPodComeOrGone(before, after any) bool {
	was, ok1 := before.(*corev1.Pod)
	is, ok2 := after.(*corev1.Pod)
	return !ok1 || !ok2 || isOnNode(was) != isOnNode(is)
}

func isOnNode(pod *corev1.Pod) bool { return pod.Spec.NodeName != "" && pods.Active(pod) }

// cluster is what one reconcile reads.
type cluster struct {
	devices published
	claims  []*resourcev1.ResourceClaim // the allocated ones
}

func (c *controller) reconcile(ctx context.Context, key run.Key) (after time.Duration, err error) {
	if !c.expected.Satisfied(key) {
		return run.ExpectationsRetry, nil
	}
	// The listers of informers do not fail.
	rules, _ := c.rules.List(labels.Everything())
	offered, _ := c.slices.List(labels.Everything())
	claims, _ := c.claims.List(labels.Everything())
	in := cluster{listPublished(offered), slices.DeleteFunc(claims, func(c *resourcev1.ResourceClaim) bool { return c.Status.Allocation == nil })}
	pending := map[types.UID]int{} // pods, by rule
	for _, v := range c.findVictims(in, rules) {
		count := pending
		if left := time.Until(v.due); left > 0 {
			if after == 0 || left < after {
				after = left
			}
		} else if failure := c.evictPod(ctx, key, v.pod); failure != nil {
			err = errors.Join(err, failure)
		} else {
			count = c.evicted
		}
		for rule := range v.rules {
			count[rule]++
		}
	}
	maps.DeleteFunc(c.evicted, func(uid types.UID, _ int) bool {
		return !slices.ContainsFunc(rules, func(r *resourcev1.DeviceTaintRule) bool { return r.UID == uid })
	})
	for _, rule := range rules {
		err = errors.Join(err, c.updateRule(ctx, in, rule, tally{pending: pending[rule.UID], evicted: c.evicted[rule.UID]}))
	}
	return after, err
}

// victim is a pod that has to go.
type victim struct {
	pod   *corev1.Pod
	due   time.Time
	rules map[types.UID]bool // those among the causes
}

// findVictims returns the pods on nodes that a taint evicts, now or later, by their UIDs.
func (c *controller) findVictims(in cluster, rules []*resourcev1.DeviceTaintRule) map[types.UID]*victim {
	victims := map[types.UID]*victim{}
	for _, claim := range in.claims {
		for _, ref := range claim.Status.ReservedFor {
			pod, err := c.pods.Pods(claim.Namespace).Get(ref.Name)
			if err != nil || !dra.IsPod(ref) || pod.UID != ref.UID || !isOnNode(pod) {
				continue
			}
			e := planEviction(claim.Status.Allocation, pod.Spec.NodeName, in.devices, rules)
			if e == nil {
				continue
			}
			v := victims[pod.UID]
			if v == nil {
				v = &victim{pod: pod, due: e.due, rules: map[types.UID]bool{}}
				victims[pod.UID] = v
			}
			if e.due.Before(v.due) {
				v.due = e.due
			}
			for _, rule := range e.rules {
				v.rules[rule.UID] = true
			}
		}
	}
	return victims
}

func (c *controller) evictPod(ctx context.Context, key run.Key, pod *corev1.Pod) error {
	end := pods.FinalStatus{Reason: "DeletionByDeviceTaintManager", Message: "Device Taint manager: deleting due to NoExecute taint"}
	if err := end.Write(ctx, c.kit.Client.CoreV1(), pod); err != nil {
		return err
	}
	err := c.kit.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewPreconditionDeleteOptions(string(pod.UID)))
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("evict pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	c.expected.Deleted(key, pod)
	c.kit.Recorder.Eventf(pod, nil, corev1.EventTypeNormal, "DeviceTaintManagerEviction", "Delete", "Marking for deletion")
	return nil
}

// updateRule writes the rule's condition if that has changed.
func (c *controller) updateRule(ctx context.Context, in cluster, rule *resourcev1.DeviceTaintRule, t tally) error {
	had := meta.FindStatusCondition(rule.Status.Conditions, resourcev1.DeviceTaintConditionEvictionInProgress)
	if had != nil && had.ObservedGeneration == rule.Generation && had.Status == metav1.ConditionFalse && t == (tally{}) {
		return nil // a dry run is made once, and what an earlier controller has completed stays so
	}
	if rule.Spec.Taint.Effect == resourcev1.DeviceTaintEffectNone {
		t = c.tryRule(in, rule)
	}
	rule = rule.DeepCopy()
	if !meta.SetStatusCondition(&rule.Status.Conditions, describeRule(rule, t)) {
		return nil
	}
	_, err := c.kit.Client.ResourceV1().DeviceTaintRules().UpdateStatus(ctx, rule, metav1.UpdateOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("update status of rule %s: %w", rule.Name, err)
	}
	return nil
}

// tryRule returns what the rule would do with the effect NoExecute.
func (c *controller) tryRule(in cluster, rule *resourcev1.DeviceTaintRule) (t tally) {
	for device := range in.devices {
		if device.IsSelectedBy(rule) {
			t.published++
		}
	}
	for _, claim := range in.claims {
		for i := range claim.Status.Allocation.Devices.Results {
			if deviceOf(&claim.Status.Allocation.Devices.Results[i]).IsSelectedBy(rule) {
				t.allocated++
			}
		}
	}
	evicting := rule.DeepCopy()
	evicting.Spec.Taint.Effect = resourcev1.DeviceTaintEffectNoExecute
	t.pending = len(c.findVictims(cluster{claims: in.claims}, []*resourcev1.DeviceTaintRule{evicting}))
	return t
}
