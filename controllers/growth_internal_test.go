package controllers

import (
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/controllers/run"
)

// countingIndexer counts the objects and keys that are read in bulk.
type countingIndexer struct {
	cache.Indexer

	kind string
	read *int
}

func countRead[T any](x countingIndexer, all []T) []T {
	*x.read += len(all)
	return all
}

func (x countingIndexer) List() []any        { return countRead(x, x.Indexer.List()) }
func (x countingIndexer) ListKeys() []string { return countRead(x, x.Indexer.ListKeys()) }

func (x countingIndexer) ListIndexFuncValues(name string) []string {
	return countRead(x, x.Indexer.ListIndexFuncValues(name))
}

func (x countingIndexer) Index(name string, obj any) ([]any, error) {
	all, err := x.Indexer.Index(name, obj)
	return countRead(x, all), err
}

func (x countingIndexer) ByIndex(name, value string) ([]any, error) {
	all, err := x.Indexer.ByIndex(name, value)
	return countRead(x, all), err
}

func (x countingIndexer) IndexKeys(name, value string) ([]string, error) {
	all, err := x.Indexer.IndexKeys(name, value)
	return countRead(x, all), err
}

type countingInformer struct {
	cache.SharedIndexInformer

	indexer countingIndexer
}

func (i *countingInformer) GetIndexer() cache.Indexer { return i.indexer }
func (i *countingInformer) GetStore() cache.Store     { return i.indexer }

// newApplication returns a node and what runs on it, by kind. All applications share a namespace.
func newApplication(number int) map[string]runtime.Object {
	name := "a" + strconv.Itoa(number)
	own := map[string]string{"app": name}
	meta := func(kind, owner string) metav1.ObjectMeta {
		m := metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(kind + name), Labels: own}
		if owner != "" {
			m.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: owner, Name: name, UID: types.UID(owner + name), Controller: new(true)}}
		}
		return m
	}
	selector, template, one := &metav1.LabelSelector{MatchLabels: own}, corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: own}}, new(int32(1))
	slice := &discoveryv1.EndpointSlice{ObjectMeta: meta("EndpointSlice", ""), AddressType: discoveryv1.AddressTypeIPv4}
	slice.Labels = map[string]string{discoveryv1.LabelServiceName: name, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}
	return map[string]runtime.Object{
		"Node": &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
		},
		"Deployment": &appsv1.Deployment{ObjectMeta: meta("Deployment", ""), Spec: appsv1.DeploymentSpec{
			Replicas: one, Selector: selector, Template: template, Strategy: appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType},
		}},
		"ReplicaSet":  &appsv1.ReplicaSet{ObjectMeta: meta("ReplicaSet", "Deployment"), Spec: appsv1.ReplicaSetSpec{Replicas: one, Selector: selector, Template: template}},
		"StatefulSet": &appsv1.StatefulSet{ObjectMeta: meta("StatefulSet", ""), Spec: appsv1.StatefulSetSpec{Replicas: one, Selector: selector, Template: template}},
		"Job":         &batchv1.Job{ObjectMeta: meta("Job", ""), Spec: batchv1.JobSpec{Parallelism: one, BackoffLimit: one, Selector: selector, Template: template}},
		"Pod": &corev1.Pod{
			ObjectMeta: meta("Pod", "ReplicaSet"), Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIPs: []corev1.PodIP{{IP: "10.0.0.1"}}},
			Spec: corev1.PodSpec{NodeName: name, Volumes: []corev1.Volume{{
				VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}},
			}}},
		},
		"Service":             &corev1.Service{ObjectMeta: meta("Service", ""), Spec: corev1.ServiceSpec{Selector: own, IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol}}},
		"VolumeAttachment":    &storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.VolumeAttachmentSpec{NodeName: name}},
		"EndpointSlice":       slice,
		"PodDisruptionBudget": &policyv1.PodDisruptionBudget{ObjectMeta: meta("PodDisruptionBudget", ""), Spec: policyv1.PodDisruptionBudgetSpec{Selector: selector}},
		"PersistentVolumeClaim": &corev1.PersistentVolumeClaim{
			ObjectMeta: meta("PersistentVolumeClaim", ""), Spec: corev1.PersistentVolumeClaimSpec{VolumeName: name},
			Status: corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound},
		},
		"PersistentVolume": &corev1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.PersistentVolumeStatus{Phase: corev1.VolumeBound},
			Spec: corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Namespace: "shop", Name: name, UID: types.UID("PersistentVolumeClaim" + name)}},
		},
	}
}

// listChanges returns the objects that come or go: those of an application, and some in other states.
func listChanges() map[string]runtime.Object {
	all := newApplication(0)
	claim := newApplication(1)["PersistentVolumeClaim"].(*corev1.PersistentVolumeClaim)
	claim.Name, claim.Spec.VolumeName, claim.Status.Phase = "new", "", corev1.ClaimPending
	volume := newApplication(1)["PersistentVolume"].(*corev1.PersistentVolume)
	volume.Name, volume.Spec.ClaimRef, volume.Status.Phase = "new", nil, corev1.VolumeAvailable
	ended, orphan := newApplication(2)["Pod"].(*corev1.Pod), newApplication(3)["Pod"].(*corev1.Pod)
	ended.Status.Phase, orphan.OwnerReferences = corev1.PodSucceeded, nil
	balanced := newApplication(4)["Service"].(*corev1.Service)
	balanced.Spec.Type = corev1.ServiceTypeLoadBalancer
	maps.Copy(all, map[string]runtime.Object{"pending claim": claim, "available volume": volume, "ended pod": ended, "pod without owner": orphan, "load balancer": balanced})
	return all
}

func nameKind(obj runtime.Object) string { return reflect.TypeOf(obj).Elem().Name() }

// countWork returns, by "controller: change", the keys that are reconciled and the objects that are read for it.
func countWork(t *testing.T, applications int) map[string]int {
	t.Helper()
	client, read, stores := fake.NewClientset(slices.Collect(maps.Values(listChanges()))...), 0, map[string]cache.Store{}
	factory := informers.NewSharedInformerFactory(client, 0)
	for kind, obj := range newApplication(0) {
		stores[kind] = factory.InformerFor(obj, func(kubernetes.Interface, time.Duration) cache.SharedIndexInformer {
			plain := cache.NewSharedIndexInformer(nil, obj, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
			return &countingInformer{plain, countingIndexer{plain.GetIndexer(), kind, &read}}
		}).GetStore()
	}
	addObjects := func(all map[string]runtime.Object) {
		for _, obj := range all {
			if err := stores[nameKind(obj)].Add(obj); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range applications {
		addObjects(newApplication(i))
	}
	addObjects(listChanges())
	cfg, work := Config{Members: membertest.New("a0"), Options: defaultOptions()}, map[string]int{}
	cfg.Serves = func(schema.GroupResource) bool { return true }
	access := Access{Kit: component.Kit{Client: client, Informers: factory, Recorder: &events.FakeRecorder{}, Log: slog.New(slog.DiscardHandler)}}
	for _, m := range slices.DeleteFunc(cfg.listMakers(), func(m maker) bool { return m.allKinds }) {
		c, err := m.make(access)
		if err != nil {
			t.Fatal(err)
		}
		changes := listChanges()
		for _, change := range slices.Sorted(maps.Keys(changes)) {
			read = 0
			keys := reconcileChange(t, c, changes[change])
			work[m.name+": "+change] = read + keys
		}
	}
	return work
}

// reconcileChange does what the loop does when obj comes or goes, and returns the number of keys.
func reconcileChange(t *testing.T, c run.Controller, obj runtime.Object) (count int) {
	t.Helper()
	if c.Reset != nil {
		c.Reset() // or it would wait for its informers to show what it has written
	}
	for _, source := range c.Reads {
		if x, _ := source.Informer.GetIndexer().(countingIndexer); x.kind != nameKind(obj) {
			continue
		}
		own, _ := run.KeyOf(obj)
		keys := []run.Key{own}
		if source.Keys != nil {
			keys = source.Keys(obj)
		}
		for _, key := range keys[:min(len(keys), 3)] {
			_, _ = c.Reconcile(t.Context(), key) // it has read by the time that the fake refuses a write
		}
		count += len(keys)
	}
	return count
}

func TestAChangeCostsEachControllerAsMuchAmongTenThousandApplications(t *testing.T) {
	const adoption, addresses = "it asks all of its namespace whether they adopt it, as upstream does", "it has the address of each node"
	known := map[string]string{
		"job-controller: pod without owner": adoption, "replicaset-controller: pod without owner": adoption, "statefulset-controller: pod without owner": adoption,
		"service-lb-controller: Node": addresses, "service-lb-controller: load balancer": addresses,
	}
	small, large := countWork(t, 10), countWork(t, 10000)
	for _, row := range slices.Sorted(maps.Keys(large)) {
		if grows := large[row] > small[row]; grows != (known[row] != "") {
			t.Errorf("%s: %d among 10, and %d among 10,000; known reason to grow: %q", row, small[row], large[row], known[row])
		}
	}
}
