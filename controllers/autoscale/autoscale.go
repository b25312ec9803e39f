// Package autoscale implements the horizontal pod autoscaler. Its conditions
// and events have upstream's reasons and words, for which people search.
//
// Its invariant: without reliable metrics nothing is scaled down, and a scale is
// written only when its number changes.
package autoscale

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	appslisters "k8s.io/client-go/listers/apps/v1"
	autoscalinglisters "k8s.io/client-go/listers/autoscaling/v2"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/pods"
	"skein.dev/skein/controllers/run"
)

// Controller reconciles HorizontalPodAutoscalers.
type Controller struct {
	kit         component.Kit
	options     Options
	api         rest.Interface // for scales and metrics
	autoscalers autoscalinglisters.HorizontalPodAutoscalerLister
	pods        *pods.Index
	deployments appslisters.DeploymentLister

	mu     sync.Mutex // guards the field below, and the selectors in it
	memory map[run.Key]*memory
}

// memory is what is kept of an autoscaler from one reconcile to the next.
type memory struct {
	uid      types.UID
	selector labels.Selector // of its target's pods; nil: not known
	history  History         // only its own reconcile touches it
}

// New takes its informers from kit.
func New(kit component.Kit, o Options) (run.Controller, error) {
	inf := kit.Informers.Autoscaling().V2().HorizontalPodAutoscalers()
	index, err := pods.NewIndex(kit.Informers.Core().V1().Pods().Informer())
	if err != nil {
		return run.Controller{}, err
	}
	c := &Controller{
		kit: kit, options: o, api: kit.Client.CoreV1().RESTClient(), autoscalers: inf.Lister(), pods: index,
		deployments: kit.Informers.Apps().V1().Deployments().Lister(), memory: map[run.Key]*memory{},
	}
	return run.Controller{
		Name: "horizontal-pod-autoscaler-controller",
		Reads: []run.Source{
			{Informer: inf.Informer(), Changed: func(before, after any) bool {
				a, ok := before.(*autoscalingv2.HorizontalPodAutoscaler)
				b, ok2 := after.(*autoscalingv2.HorizontalPodAutoscaler)
				return !ok || !ok2 || !equality.Semantic.DeepEqual(a.Spec, b.Spec)
			}},
			{Informer: kit.Informers.Core().V1().Pods().Informer(), Keys: run.NoKeys},
		},
		Writes: []string{"horizontalpodautoscalers.autoscaling/status", "*/scale"}, Workers: 5, Reconcile: c.reconcile, Reset: c.forgetAll,
	}, nil
}

func (c *Controller) forgetAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.memory)
}

// lookUpMemory returns what is kept of the autoscaler, and not of an earlier one of its name.
func (c *Controller) lookUpMemory(key run.Key, uid types.UID) *memory {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m := c.memory[key]; m == nil || m.uid != uid {
		c.memory[key] = &memory{uid: uid, history: History{ScaleDownWindow: c.options.ScaleDownWindow}}
	}
	return c.memory[key]
}

// claimPods notes an autoscaler's selector, and returns the names of all
// autoscalers that select one of the pods, sorted.
func (c *Controller) claimPods(m *memory, selector labels.Selector, selected []*corev1.Pod) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	m.selector = selector
	var names []string
	for key, other := range c.memory {
		if other.selector != nil && len(selected) > 0 && key.Namespace == selected[0].Namespace &&
			slices.ContainsFunc(selected, func(p *corev1.Pod) bool { return other.selector.Matches(labels.Set(p.Labels)) }) {
			names = append(names, key.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	h, err := c.autoscalers.HorizontalPodAutoscalers(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		c.mu.Lock()
		delete(c.memory, key)
		c.mu.Unlock()
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read autoscaler: %w", err)
	}
	r := &round{Controller: c, stored: h, hpa: h.DeepCopy(), kept: c.lookUpMemory(key, h.UID), now: time.Now()}
	if err := r.scaleTarget(ctx); err != nil {
		return 0, err
	}
	return c.options.SyncPeriod, r.writeStatus(ctx)
}
