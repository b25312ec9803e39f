package podrest_test

import (
	"context"
	"crypto/tls"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericregistry "k8s.io/apiserver/pkg/registry/generic/registry"
	genericrest "k8s.io/apiserver/pkg/registry/generic/rest"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/apiserver/pkg/storage"

	"skein.dev/skein/apiserver/kinds"
	"skein.dev/skein/apiserver/podrest"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/storage/memstore"
)

// cluster stores pods and disruption budgets of the namespace n.
type cluster struct{ pods, budgets *genericregistry.Store }

func newCluster(t *testing.T, objs ...runtime.Object) *cluster {
	t.Helper()
	declared := []registry.Kind{kinds.Pod(), kinds.PodDisruptionBudget()}
	scheme, err := registry.NewScheme(declared)
	if err != nil {
		t.Fatal(err)
	}
	var stores []*genericregistry.Store
	options := &registry.Options{Store: memstore.New()}
	for i := range declared {
		r, err := registry.New(&declared[i], scheme, options)
		if err != nil {
			t.Fatal(err)
		}
		stores = append(stores, r.Store)
	}
	c := &cluster{pods: stores[0], budgets: stores[1]}
	for _, obj := range objs {
		to := c.pods
		if _, ok := obj.(*policyv1.PodDisruptionBudget); ok {
			to = c.budgets
		}
		m, err := meta.Accessor(obj)
		if err != nil {
			t.Fatal(err)
		}
		m.SetNamespace("n")
		key, err := to.KeyFunc(in(t), m.GetName())
		if err != nil {
			t.Fatal(err)
		}
		// Not through the registry, which would give a new pod its first status.
		if err := to.Storage.Create(in(t), key, obj, nil, 0, false); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func in(t *testing.T) context.Context {
	t.Helper()
	return request.WithNamespace(t.Context(), "n")
}

// pod is one that runs on the node a, changed.
func pod(change ...func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", UID: "p-uid", Labels: map[string]string{"app": "web"}},
		Spec:       corev1.PodSpec{NodeName: "a", Containers: []corev1.Container{{Name: "c"}}},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
			PodIPs: []corev1.PodIP{{IP: "10.0.0.7"}},
		},
	}
	for _, c := range change {
		c(p)
	}
	return p
}

func unbound(p *corev1.Pod) {
	p.Spec.NodeName, p.Status = "", corev1.PodStatus{Phase: corev1.PodPending}
}

func TestAPodIsBoundOnceAndOnlyTheOneThatWasMeant(t *testing.T) {
	now := metav1.Now()
	for _, row := range []struct {
		rule    string
		pod     *corev1.Pod
		change  func(*corev1.Binding)
		refused string // a part of the error
	}{
		{"a pod without a node", pod(unbound), func(*corev1.Binding) {}, ""},
		{"a pod of the UID that is named", pod(unbound), func(b *corev1.Binding) { b.UID = "p-uid" }, ""},
		{"a pod that has replaced the one that is named", pod(unbound), func(b *corev1.Binding) { b.UID = "old" }, "UID in precondition"},
		{"a pod that has a node", pod(), func(*corev1.Binding) {}, `already assigned to node "a"`},
		{"a pod that is being deleted", pod(unbound, func(p *corev1.Pod) { p.DeletionTimestamp = &now }), func(*corev1.Binding) {}, "is being deleted"},
		{"a pod with a scheduling gate", pod(unbound, func(p *corev1.Pod) {
			p.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "g"}}
		}), func(*corev1.Binding) {}, "non-empty .spec.schedulingGates"},
		{"a binding to no node", pod(unbound), func(b *corev1.Binding) { b.Target.Name = "" }, "a node is required"},
		{"a binding to something else", pod(unbound), func(b *corev1.Binding) { b.Target.Kind = "Pod" }, "only Node can be bound to"},
	} {
		c := newCluster(t, row.pod)
		b := &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: "p"}, Target: corev1.ObjectReference{Kind: "Node", Name: "b"}}
		row.change(b)
		binding := (&podrest.Pods{Store: c.pods}).Storages()["pods/binding"].(rest.NamedCreater)
		_, err := binding.Create(in(t), "p", b, rest.ValidateAllObjectFunc, &metav1.CreateOptions{})
		if (err == nil) != (row.refused == "") || err != nil && !strings.Contains(err.Error(), row.refused) {
			t.Errorf("%s: got %v, want %q", row.rule, err, row.refused)
		}
		if p := c.pod(t); (p.Spec.NodeName == "b") != (row.refused == "") {
			t.Errorf("%s: the pod is on %q", row.rule, p.Spec.NodeName)
		}
	}
}

// pod returns the stored pod, nil if there is none.
func (c *cluster) pod(t *testing.T) *corev1.Pod {
	t.Helper()
	obj, err := c.pods.Get(in(t), "p", &metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		t.Fatal(err)
	}
	return obj.(*corev1.Pod)
}

// budget selects the pod and allows n disruptions.
func budget(name string, n int32, change ...func(*policyv1.PodDisruptionBudget)) *policyv1.PodDisruptionBudget {
	least := intstr.FromInt32(1)
	b := &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       policyv1.PodDisruptionBudgetSpec{MinAvailable: &least, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}},
		Status:     policyv1.PodDisruptionBudgetStatus{DisruptionsAllowed: n, CurrentHealthy: 1 + n, DesiredHealthy: 1},
	}
	for _, c := range change {
		c(b)
	}
	return b
}

func TestAnEvictionNeedsADisruptionOfItsBudget(t *testing.T) {
	unready := func(p *corev1.Pod) { p.Status.Conditions = nil }
	missing := func(b *policyv1.PodDisruptionBudget) { b.Status.CurrentHealthy = 0 }
	always := func(b *policyv1.PodDisruptionBudget) { b.Spec.UnhealthyPodEvictionPolicy = new(policyv1.AlwaysAllow) }
	for _, row := range []struct {
		rule    string
		pod     *corev1.Pod
		budgets []*policyv1.PodDisruptionBudget
		left    int32 // disruptions of the first budget afterwards
		refused func(error) bool
	}{
		{"no budget", pod(), nil, 0, nil},
		{"a budget that allows two", pod(), []*policyv1.PodDisruptionBudget{budget("a", 2)}, 1, nil},
		{"a budget that allows none", pod(), []*policyv1.PodDisruptionBudget{budget("a", 0)}, 0, apierrors.IsTooManyRequests},
		{"a budget of other pods", pod(func(p *corev1.Pod) { p.Labels = nil }), []*policyv1.PodDisruptionBudget{budget("a", 0)}, 0, nil},
		{"a budget that its controller has not observed", pod(), []*policyv1.PodDisruptionBudget{
			budget("a", 2, func(b *policyv1.PodDisruptionBudget) { b.Generation = 2 }),
		}, 2, apierrors.IsTooManyRequests},
		{"two budgets", pod(), []*policyv1.PodDisruptionBudget{budget("a", 2), budget("b", 2)}, 2, apierrors.IsInternalError},
		{"a pod that has finished", pod(func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed }), []*policyv1.PodDisruptionBudget{budget("a", 0)}, 0, nil},
		{"an unready pod beside enough ready ones", pod(unready), []*policyv1.PodDisruptionBudget{budget("a", 0)}, 0, nil},
		{"an unready pod where pods are missing", pod(unready), []*policyv1.PodDisruptionBudget{budget("a", 0, missing)}, 0, apierrors.IsTooManyRequests},
		{"an unready pod that may always go", pod(unready), []*policyv1.PodDisruptionBudget{budget("a", 0, missing, always)}, 0, nil},
	} {
		objs := []runtime.Object{row.pod}
		for _, b := range row.budgets {
			objs = append(objs, b)
		}
		c := newCluster(t, objs...)
		e := &podrest.Eviction{Pods: c.pods, Budgets: c.budgets, Version: policyv1.SchemeGroupVersion}
		_, err := e.Create(in(t), "p", &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: "p"}}, rest.ValidateAllObjectFunc, &metav1.CreateOptions{})
		if row.refused == nil && err != nil || row.refused != nil && !row.refused(err) {
			t.Errorf("%s: got %v", row.rule, err)
		}
		if p := c.pod(t); (p == nil || p.DeletionTimestamp != nil) != (row.refused == nil) {
			t.Errorf("%s: the pod is there still: %t", row.rule, p != nil)
		}
		if len(row.budgets) == 0 {
			continue
		}
		obj, err := c.budgets.Get(in(t), "a", &metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got := obj.(*policyv1.PodDisruptionBudget).Status.DisruptionsAllowed; got != row.left {
			t.Errorf("%s: the budget allows %d more, want %d", row.rule, got, row.left)
		}
	}
}

func TestLogsAreReadFromTheNodeOfThePod(t *testing.T) {
	two := func(p *corev1.Pod) { p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "d"}) }
	for _, row := range []struct {
		rule    string
		pod     *corev1.Pod
		options corev1.PodLogOptions
		want    string // "" is nothing to read
		refused string
	}{
		{"of the only container", pod(), corev1.PodLogOptions{}, "https://192.0.2.7:10250/containerLogs/n/p/c", ""},
		{
			"with options", pod(),
			corev1.PodLogOptions{Follow: true, TailLines: new(int64(5))},
			"https://192.0.2.7:10250/containerLogs/n/p/c?follow=true&tailLines=5", "",
		},
		{"of a named one", pod(two), corev1.PodLogOptions{Container: "d"}, "https://192.0.2.7:10250/containerLogs/n/p/d", ""},
		{"of one of two", pod(two), corev1.PodLogOptions{}, "", "a container name must be specified"},
		{"of one that does not exist", pod(), corev1.PodLogOptions{Container: "x"}, "", "container x is not valid"},
		{"of a pod without a node", pod(unbound), corev1.PodLogOptions{}, "", ""},
		{"of a pod whose node is gone", pod(func(p *corev1.Pod) { p.Spec.NodeName = "b" }), corev1.PodLogOptions{}, "", `nodes "b" not found`},
	} {
		p := &podrest.Pods{Store: newCluster(t, row.pod).pods, TLS: &tls.Config{MinVersion: tls.VersionTLS13}, Node: func(name string) *corev1.Node {
			if name != "a" {
				return nil
			}
			return &corev1.Node{Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{
				{Type: corev1.NodeHostName, Address: "a"}, {Type: corev1.NodeInternalIP, Address: "192.0.2.7"},
			}}}
		}}
		out, err := p.Storages()["pods/log"].(rest.GetterWithOptions).Get(in(t), "p", &row.options)
		if (err == nil) != (row.refused == "") || err != nil && !strings.Contains(err.Error(), row.refused) {
			t.Errorf("%s: got %v, want %q", row.rule, err, row.refused)
		}
		if err != nil {
			continue
		}
		got := ""
		if at := out.(*genericrest.LocationStreamer).Location; at != nil {
			got = at.String()
		}
		if got != row.want {
			t.Errorf("%s: got %q, want %q", row.rule, got, row.want)
		}
	}
}

// endpoints is a service web with one endpoint, and the pod p.
type endpoints struct{ discoveryv1.Endpoint }

func (endpoints) Service(string, string) *corev1.Service { return &corev1.Service{} }

func (e endpoints) EndpointSlices(string, string) []*discoveryv1.EndpointSlice {
	return []*discoveryv1.EndpointSlice{{
		AddressType: discoveryv1.AddressTypeIPv4, Endpoints: []discoveryv1.Endpoint{e.Endpoint},
		Ports: []discoveryv1.EndpointPort{{Name: new(""), Port: new(int32(80))}},
	}}
}

func (endpoints) Pod(_, name string) *corev1.Pod {
	if name != "p" {
		return nil
	}
	return pod()
}

func TestAServiceIsProxiedToItsPodsAlone(t *testing.T) {
	to := func(namespace, name string) *corev1.ObjectReference {
		return &corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: name}
	}
	for _, row := range []struct {
		rule    string
		address string
		target  *corev1.ObjectReference
		proxied bool
	}{
		{"the address of its pod", "10.0.0.7", to("n", "p"), true},
		{"an address that a user has written", "169.254.169.254", nil, false},
		{"an address that its pod has not", "10.0.0.8", to("n", "p"), false},
		{"a pod that does not exist", "10.0.0.7", to("n", "q"), false},
		{"a pod of another namespace", "10.0.0.7", to("m", "p"), false},
	} {
		s := podrest.ServiceProxy(endpoints{discoveryv1.Endpoint{
			Addresses: []string{row.address}, TargetRef: row.target, Conditions: discoveryv1.EndpointConditions{Ready: new(true)},
		}}, &podrest.ProxyBudget{})
		_, err := s.(rest.Connecter).Connect(in(t), "web", &corev1.ServiceProxyOptions{}, nil)
		if (err == nil) != row.proxied {
			t.Errorf("%s: got %v, want it proxied: %t", row.rule, err, row.proxied)
		}
	}
}

// withoutQuorum is the storage of a peer that is cut off.
type withoutQuorum struct{ storage.Interface }

// Get implements [storage.Interface].
func (s withoutQuorum) Get(ctx context.Context, key string, o storage.GetOptions, into runtime.Object) error {
	if o.ResourceVersion != "0" {
		return apierrors.NewServiceUnavailable("no quorum")
	}
	return s.Interface.Get(ctx, key, o, into)
}

func TestLogsAreReadWithoutAQuorum(t *testing.T) {
	c := newCluster(t, pod())
	c.pods.Storage.Storage = withoutQuorum{c.pods.Storage.Storage}
	pods := &podrest.Pods{Store: c.pods, TLS: &tls.Config{}, Node: func(string) *corev1.Node {
		return &corev1.Node{Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}}}}
	}}
	got, err := pods.Storages()["pods/log"].(rest.GetterWithOptions).Get(in(t), "p", &corev1.PodLogOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if at := got.(*genericrest.LocationStreamer).Location.String(); at != "https://10.0.0.1:10250/containerLogs/n/p/c" {
		t.Errorf("the log is read at %s", at)
	}
}
