// Package vertical implements the vertical pod autoscaler for upstream's kinds, once
// somebody has installed these: its recommender and its updater. New pods get their
// resources in apiserver/admit.
//
// Its invariant: nothing is recommended without a sample, and no target is published
// before the history that it comes from is in a checkpoint, or has failed to be.
package vertical

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	appslisters "k8s.io/client-go/listers/apps/v1"
	autoscalinglisters "k8s.io/client-go/listers/autoscaling/v2"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/vertical"
	"skein.dev/skein/controllers/run"
	"skein.dev/skein/controllers/scale"
)

// samplePeriod is the time between two samples; upstream's confidence counts on it.
const samplePeriod = time.Minute

// Kinds tells of the kinds that users define.
type Kinds struct {
	// Definitions is the informer of CustomResourceDefinitions.
	Definitions cache.SharedIndexInformer
	// Monitor returns an informer of a resource's metadata that its caller runs, nil
	// while the resource is not defined.
	Monitor func(schema.GroupVersionResource) cache.SharedIndexInformer
}

// Controller reconciles VerticalPodAutoscalers.
type Controller struct {
	kit         component.Kit
	kinds       Kinds
	api         rest.Interface
	pods        corelisters.PodLister
	deployments appslisters.DeploymentLister
	horizontal  autoscalinglisters.HorizontalPodAutoscalerLister
	workloads   map[schema.GroupKind]cache.SharedIndexInformer
	synced      []cache.InformerSynced

	mu     sync.Mutex                    // guards the field below, and the autoscalers in it
	memory map[string]map[string]*memory // by namespace and name
}

// memory is what is kept of an autoscaler from one reconcile to the next. Only
// its own reconcile touches more than autoscaler.
type memory struct {
	autoscaler  *vertical.Autoscaler // as last read
	history     History              // nil: not loaded yet
	checkpoints map[string]string    // their names, by container
	saved       time.Time
	targets     string    // with the generation; see noteTargets
	since       time.Time // when these changed
	refused     map[types.UID]bool
	said        map[string]string // the last warning of each reason
}

// New takes its informers from kit. They are those of other controllers, and it adds
// no handler: without an autoscaler it has nothing to do.
func New(kit component.Kit, kinds Kinds) (run.Controller, error) {
	apps, core, horizontal := kit.Informers.Apps().V1(), kit.Informers.Core().V1(), kit.Informers.Autoscaling().V2().HorizontalPodAutoscalers()
	c := &Controller{
		kit: kit, kinds: kinds, api: kit.Client.CoreV1().RESTClient(), memory: map[string]map[string]*memory{},
		pods: core.Pods().Lister(), deployments: apps.Deployments().Lister(), horizontal: horizontal.Lister(),
		workloads: map[schema.GroupKind]cache.SharedIndexInformer{
			{Group: "apps", Kind: "Deployment"}: apps.Deployments().Informer(), {Group: "apps", Kind: "ReplicaSet"}: apps.ReplicaSets().Informer(),
			{Group: "apps", Kind: "StatefulSet"}: apps.StatefulSets().Informer(), {Group: "apps", Kind: "DaemonSet"}: apps.DaemonSets().Informer(),
			{Group: "batch", Kind: "Job"}: kit.Informers.Batch().V1().Jobs().Informer(), {Kind: "ReplicationController"}: core.ReplicationControllers().Informer(),
		},
		synced: []cache.InformerSynced{core.Pods().Informer().HasSynced, horizontal.Informer().HasSynced},
	}
	for _, inf := range c.workloads {
		c.synced = append(c.synced, inf.HasSynced)
	}
	return run.Controller{
		Name: "vertical-pod-autoscaler-controller", Feed: c.followAutoscalers, Reconcile: c.reconcile, Reset: c.forgetAll,
		Writes: []string{"verticalpodautoscalers.autoscaling.k8s.io/status", checkpoints + ".autoscaling.k8s.io", "pods/resize", "pods/eviction"},
	}, nil
}

func (c *Controller) forgetAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.memory)
}

// followAutoscalers waits for the kind's definition, and then adds the key of each autoscaler that
// comes, goes or gets another spec.
func (c *Controller) followAutoscalers(ctx context.Context, add func(run.Key)) error {
	informer, err := c.waitForDefinition(ctx)
	if informer == nil || !cache.WaitForCacheSync(ctx.Done(), c.synced...) {
		return err
	}
	enqueue := func(obj any) {
		if name, err := cache.DeletionHandlingObjectToName(obj); err == nil {
			add(name.AsNamespacedName())
		}
	}
	if _, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: enqueue, DeleteFunc: enqueue, UpdateFunc: func(before, after any) {
		if a, b := before.(metav1.Object), after.(metav1.Object); a.GetGeneration() != b.GetGeneration() || a.GetUID() != b.GetUID() {
			enqueue(after)
		}
	}}); err != nil {
		return fmt.Errorf("watch vertical autoscalers: %w", err)
	}
	informer.RunWithContext(ctx)
	return nil
}

// waitForDefinition returns the informer of autoscalers, nil if ctx ends first.
func (c *Controller) waitForDefinition(ctx context.Context) (cache.SharedIndexInformer, error) {
	changed := component.NewDirty[bool]()
	handler, err := c.kinds.Definitions.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(any) { changed.Add(true) }, UpdateFunc: func(_, _ any) { changed.Add(true) },
	})
	if err != nil {
		return nil, fmt.Errorf("watch definitions: %w", err)
	}
	defer func() { _ = c.kinds.Definitions.RemoveEventHandler(handler) }() // fails only for informers that have stopped
	for {
		if informer := c.kinds.Monitor(vertical.Resource()); informer != nil {
			return informer, nil
		}
		select {
		case <-ctx.Done():
			return nil, nil //nolint:nilnil // documented
		case <-changed.Wake():
		}
	}
}

// lookUpMemory returns what is kept of an autoscaler, and all that are known in its namespace.
// With nil it forgets the key's.
func (c *Controller) lookUpMemory(key run.Key, v *vertical.Autoscaler) (kept *memory, all []*vertical.Autoscaler) {
	c.mu.Lock()
	defer c.mu.Unlock()
	here := c.memory[key.Namespace]
	if v == nil {
		if delete(here, key.Name); len(here) == 0 {
			delete(c.memory, key.Namespace)
		}
		return nil, nil
	}
	if here == nil {
		here = map[string]*memory{}
		c.memory[key.Namespace] = here
	}
	if m := here[key.Name]; m == nil || m.autoscaler.UID != v.UID {
		here[key.Name] = &memory{said: map[string]string{}}
	}
	here[key.Name].autoscaler = v
	for _, m := range here {
		all = append(all, m.autoscaler)
	}
	return here[key.Name], all
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	r := &round{Controller: c, namespace: key.Namespace, now: time.Now()}
	v := &vertical.Autoscaler{}
	if err := scale.GetJSON(ctx, r.addressRequest(c.api.Get(), vertical.Resource().Resource).Name(key.Name), v); apierrors.IsNotFound(err) {
		c.lookUpMemory(key, nil)
		return 0, nil
	} else if err != nil {
		return 0, fmt.Errorf("read vertical autoscaler: %w", err)
	}
	v.ManagedFields = nil
	r.vpa = v.DeepCopy()
	r.kept, r.rivals = c.lookUpMemory(key, v)
	theirs, err := c.findInstallation(ctx)
	if err != nil {
		return 0, err
	}
	if theirs != nil {
		r.kept.history = nil // its checkpoints will be newer
		r.recordEvent(corev1.EventTypeNormal, "Yielded", "the built-in vertical autoscaler leaves this object to Deployment "+theirs.Namespace+"/"+theirs.Name)
		return samplePeriod, nil
	}
	if r.isFirst = r.kept.targets == "" && vertical.Check(v) == nil; r.isFirst {
		return time.Second, r.run(ctx)
	}
	return samplePeriod, r.run(ctx)
}

// findInstallation returns a Deployment of upstream's programs, or nil.
func (c *Controller) findInstallation(ctx context.Context) (found *appsv1.Deployment, err error) {
	all, _ := c.deployments.List(labels.Everything()) // a lister over a store never fails
	found = vertical.FindInstallation(slices.Values(all), func(yield func(*rbacv1.ClusterRoleBinding) bool) {
		list, failure := c.kit.Client.RbacV1().ClusterRoleBindings().List(ctx, metav1.ListOptions{ResourceVersion: "0"})
		if failure != nil {
			err = fmt.Errorf("list bindings: %w", failure)
			return
		}
		for i := range list.Items {
			if !yield(&list.Items[i]) {
				return
			}
		}
	})
	return found, err
}
