// Package resourcequota writes to each quota's status how much of it is used.
//
// Its invariant: usage that admission has reserved for an object which does not
// exist yet is not released because another object has been created. Usage
// falls only when an object was deleted, when the quota has changed, and at
// regular times, for reservations whose object was never created. It rises for
// objects that another peer admitted before it knew the quota.
package resourcequota

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	sums "k8s.io/apiserver/pkg/quota/v1"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	resourcelisters "k8s.io/client-go/listers/resource/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/quota"
	"skein.dev/skein/controllers/run"
)

const (
	// DefaultFullCountInterval is the time between full counts, which release
	// reservations whose object was never created.
	DefaultFullCountInterval = 5 * time.Minute
	// apiCountInterval is the time between counts of a quota on kinds without
	// an informer.
	apiCountInterval = 20 * time.Second
)

// Controller reconciles ResourceQuotas.
type Controller struct {
	kit       component.Kit
	metadata  metadata.Interface // nil: only kinds with an informer are counted
	quotas    corelisters.ResourceQuotaLister
	pods      corelisters.PodLister
	services  corelisters.ServiceLister
	claims    corelisters.PersistentVolumeClaimLister // nil: not served
	devices   resourcelisters.ResourceClaimLister     // nil: not served
	classes   resourcelisters.DeviceClassLister       // set with devices
	informers map[string]cache.SharedIndexInformer    // by "resource.group"
	schedule  countSchedule

	fullCountInterval time.Duration
}

// New takes its informers from kit; serves tells which kinds the API serves.
func New(kit component.Kit, md metadata.Interface, serves func(schema.GroupResource) bool, fullCountInterval time.Duration) (run.Controller, error) {
	core := kit.Informers.Core().V1()
	c := &Controller{
		kit: kit, metadata: md, quotas: core.ResourceQuotas().Lister(), pods: core.Pods().Lister(), services: core.Services().Lister(),
		informers: map[string]cache.SharedIndexInformer{}, schedule: countSchedule{keys: map[run.Key]countTimes{}}, fullCountInterval: fullCountInterval,
	}
	pods, services := core.Pods().Informer(), core.Services().Informer()
	reads := []run.Source{
		{Informer: core.ResourceQuotas().Informer(), Changed: specChanged},
		{Informer: pods, Keys: c.keysOfQuotas(func(obj any) bool { return isChargedPod(pods, obj) }), Changed: podChanged},
		{Informer: services, Keys: c.keysOfQuotas(func(obj any) bool { return isLatestVersion(services, obj) }), Changed: serviceChanged},
	}
	if serves(corev1.Resource("persistentvolumeclaims")) {
		c.claims = core.PersistentVolumeClaims().Lister()
		claims := core.PersistentVolumeClaims().Informer()
		reads = append(reads, run.Source{
			Informer: claims, Keys: c.keysOfQuotas(func(obj any) bool { return isLatestVersion(claims, obj) }), Changed: specChanged,
		})
	}
	if serves(resourcev1.Resource("resourceclaims")) {
		inf := kit.Informers.Resource().V1().ResourceClaims()
		c.devices, c.informers["resourceclaims.resource.k8s.io"] = inf.Lister(), inf.Informer()
		classes := kit.Informers.Resource().V1().DeviceClasses()
		c.classes = classes.Lister()
		reads = append(reads, run.Source{Informer: classes.Informer(), Keys: c.keysOfQuotas(func(any) bool { return false })}, run.Source{
			Informer: inf.Informer(), Keys: c.keysOfQuotas(func(obj any) bool { return isLatestVersion(inf.Informer(), obj) }), Changed: ignoreUpdates, // its spec cannot change
		})
	}
	for name, get := range countedInformers(kit.Informers) {
		if !serves(schema.ParseGroupResource(name)) {
			continue
		}
		inf := get()
		c.informers[name] = inf
		reads = append(reads, run.Source{Informer: inf, Keys: c.keysOfQuotas(func(obj any) bool { return isLatestVersion(inf, obj) }), Changed: ignoreUpdates})
	}
	return run.Controller{
		Name: "resourcequota-controller", Reads: reads, Writes: []string{"resourcequotas/status"}, Workers: 4,
		Paced:     true,
		Reconcile: c.reconcile, Reset: c.schedule.resetCounts,
	}, nil
}

// countedInformers returns the informers of kinds that other controllers watch
// anyway, by "resource.group".
func countedInformers(f informers.SharedInformerFactory) map[string]func() cache.SharedIndexInformer {
	core, apps, batch := f.Core().V1(), f.Apps().V1(), f.Batch().V1()
	return map[string]func() cache.SharedIndexInformer{
		"configmaps":             core.ConfigMaps().Informer,
		"secrets":                core.Secrets().Informer,
		"replicationcontrollers": core.ReplicationControllers().Informer,
		"resourcequotas":         core.ResourceQuotas().Informer,
		"deployments.apps":       apps.Deployments().Informer,
		"replicasets.apps":       apps.ReplicaSets().Informer,
		"statefulsets.apps":      apps.StatefulSets().Informer,
		"daemonsets.apps":        apps.DaemonSets().Informer,
		"jobs.batch":             batch.Jobs().Informer,
		"cronjobs.batch":         batch.CronJobs().Informer,
	}
}

func ignoreUpdates(any, any) bool { return false }

func specChanged(before, after any) bool {
	if a, ok := before.(*corev1.ResourceQuota); ok {
		b, ok := after.(*corev1.ResourceQuota)
		return !ok || !equality.Semantic.DeepEqual(a.Spec, b.Spec) || !equality.Semantic.DeepEqual(b.Spec.Hard, b.Status.Hard)
	}
	a, ok := before.(*corev1.PersistentVolumeClaim)
	b, ok2 := after.(*corev1.PersistentVolumeClaim)
	return !ok || !ok2 || !equality.Semantic.DeepEqual(a.Spec, b.Spec) ||
		!slices.Equal(quota.AttributesClasses(a), quota.AttributesClasses(b)) || !sums.Equals(quota.Claim(a), quota.Claim(b))
}

func serviceChanged(before, after any) bool {
	a, ok := before.(*corev1.Service)
	b, ok2 := after.(*corev1.Service)
	return !ok || !ok2 || a.Spec.Type != b.Spec.Type || len(a.Spec.Ports) != len(b.Spec.Ports)
}

func podChanged(before, after any) bool {
	a, ok := before.(*corev1.Pod)
	b, ok2 := after.(*corev1.Pod)
	return !ok || !ok2 || a.Status.Phase != b.Status.Phase || (a.DeletionTimestamp == nil) != (b.DeletionTimestamp == nil)
}

// keysOfQuotas maps an object to the quotas of its namespace. Unless came
// reports that the object exists and counts, their usage may have fallen, and
// they get a full count.
func (c *Controller) keysOfQuotas(came func(obj any) bool) func(obj any) []run.Key {
	return func(obj any) []run.Key {
		keys := c.quotasOf(obj)
		if len(keys) > 0 && !came(obj) {
			c.schedule.requireFullCount(keys)
		}
		return keys
	}
}

// isChargedPod reports whether the pod exists and is charged to quotas. It may
// have changed since the event, for instance by its binding.
func isChargedPod(inf cache.SharedIndexInformer, obj any) bool {
	p, ok := obj.(*corev1.Pod)
	if !ok || p.DeletionTimestamp != nil || !quota.Charged(p, time.Now()) {
		return false
	}
	now, found, err := inf.GetIndexer().Get(obj)
	if err != nil || !found {
		return false
	}
	q, ok := now.(*corev1.Pod)
	return ok && q.UID == p.UID
}

// isLatestVersion reports whether the informer holds exactly this version of the
// object.
func isLatestVersion(inf cache.SharedIndexInformer, obj any) bool {
	now, found, err := inf.GetIndexer().Get(obj)
	if err != nil || !found {
		return false
	}
	a, err := meta.Accessor(now)
	b, err2 := meta.Accessor(obj)
	return err == nil && err2 == nil && a.GetUID() == b.GetUID() && a.GetResourceVersion() == b.GetResourceVersion()
}

// quotasOf returns the keys of the quotas in an object's namespace; all for one that is in none.
func (c *Controller) quotasOf(obj any) []run.Key {
	m, err := meta.Accessor(obj)
	if err != nil {
		return nil
	}
	all, err := c.quotas.ResourceQuotas(m.GetNamespace()).List(labels.Everything())
	if err != nil { // a lister over a store never fails
		return nil
	}
	return run.KeysOf(all)
}

func (c *Controller) reconcile(ctx context.Context, key run.Key) (time.Duration, error) {
	q, err := c.quotas.ResourceQuotas(key.Namespace).Get(key.Name)
	if apierrors.IsNotFound(err) {
		c.schedule.requireFullCount([]run.Key{key}) // a later quota of that name is a new one
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read quota: %w", err)
	}
	if !equality.Semantic.DeepEqual(q.Spec.Hard, q.Status.Hard) {
		c.schedule.requireFullCount([]run.Key{key})
	}
	every := c.recountInterval(q)
	todo, wait := c.schedule.beginCount(key, time.Now(), every)
	if todo == countLater {
		return wait, nil
	}
	in, err := c.listObjects(ctx, q)
	if err != nil {
		c.schedule.requireFullCount([]run.Key{key})
		return 0, err
	}
	used := quota.Used(q, in, time.Now())
	if todo == countRaising {
		used = sums.Max(used, q.Status.Used)
	}
	if equality.Semantic.DeepEqual(q.Spec.Hard, q.Status.Hard) && sums.Equals(used, q.Status.Used) {
		return every, nil
	}
	up := q.DeepCopy()
	up.Status = corev1.ResourceQuotaStatus{Hard: q.Spec.Hard.DeepCopy(), Used: used}
	_, err = c.kit.Client.CoreV1().ResourceQuotas(q.Namespace).UpdateStatus(ctx, up, metav1.UpdateOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		c.schedule.requireFullCount([]run.Key{key})
		return 0, fmt.Errorf("update quota status: %w", err)
	}
	return every, nil
}

// recountInterval returns the longest time between two full counts of the
// quota.
func (c *Controller) recountInterval(q *corev1.ResourceQuota) time.Duration {
	for _, name := range quota.Counted(q) {
		if _, ok := c.informers[name]; !ok {
			return min(apiCountInterval, c.fullCountInterval)
		}
	}
	return c.fullCountInterval
}

// listObjects collects the objects that the quota may limit.
func (c *Controller) listObjects(ctx context.Context, q *corev1.ResourceQuota) (quota.Objects, error) {
	in := quota.Objects{Counts: map[string]int{}}
	var err error
	if in.Pods, err = c.pods.Pods(q.Namespace).List(labels.Everything()); err != nil {
		return in, fmt.Errorf("list pods: %w", err)
	}
	if in.Services, err = c.services.Services(q.Namespace).List(labels.Everything()); err != nil {
		return in, fmt.Errorf("list services: %w", err)
	}
	if c.claims != nil {
		if in.Claims, err = c.claims.PersistentVolumeClaims(q.Namespace).List(labels.Everything()); err != nil {
			return in, fmt.Errorf("list claims: %w", err)
		}
	}
	if c.devices != nil {
		if in.Devices, err = c.devices.ResourceClaims(q.Namespace).List(labels.Everything()); err != nil {
			return in, fmt.Errorf("list claims of devices: %w", err)
		}
		if in.DeviceClasses, err = c.classes.List(labels.Everything()); err != nil {
			return in, fmt.Errorf("list classes of devices: %w", err)
		}
	}
	for _, name := range quota.Counted(q) {
		if inf, ok := c.informers[name]; ok {
			there, err := inf.GetIndexer().IndexKeys(cache.NamespaceIndex, q.Namespace)
			if err != nil {
				return in, fmt.Errorf("count %s: %w", name, err)
			}
			in.Counts[name] = len(there)
			continue
		}
		n, err := c.countByAPI(ctx, q.Namespace, name)
		if err != nil {
			return in, err
		}
		in.Counts[name] = n
	}
	return in, nil
}

// countByAPI counts objects of a kind without an informer by a list request.
func (c *Controller) countByAPI(ctx context.Context, namespace, name string) (int, error) {
	if c.metadata == nil {
		return 0, nil
	}
	groups, err := restmapper.GetAPIGroupResources(c.kit.Client.Discovery())
	if err != nil {
		return 0, fmt.Errorf("discover kinds: %w", err)
	}
	gvr, err := restmapper.NewDiscoveryRESTMapper(groups).ResourceFor(schema.ParseGroupResource(name).WithVersion(""))
	if meta.IsNoMatchError(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("find kind %s: %w", name, err)
	}
	l, err := c.metadata.Resource(gvr).Namespace(namespace).List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return 0, fmt.Errorf("count %s: %w", name, err)
	}
	return len(l.Items), nil
}
