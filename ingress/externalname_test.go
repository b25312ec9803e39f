package ingress_test

import (
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// newNamespace returns a namespace's Service "web" with one pod, which is at this address.
func newNamespace(namespace, at string, edit func(*corev1.Pod)) []runtime.Object {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "web-0", Labels: map[string]string{"app": "web"}},
		Status:     corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: "127.0.0.1"}}},
	}
	if edit != nil {
		edit(pod)
	}
	objects := newPods("web", at)
	objects[0].(*corev1.Service).Namespace = namespace
	slice := objects[1].(*discoveryv1.EndpointSlice)
	slice.Namespace = namespace
	slice.Endpoints[0].TargetRef = &corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: pod.Name}
	return append(objects, pod)
}

func newPolicy(namespace, app string, kind networkingv1.PolicyType) *networkingv1.NetworkPolicy {
	return &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "policy"}, Spec: networkingv1.NetworkPolicySpec{
		PodSelector: metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}, PolicyTypes: []networkingv1.PolicyType{kind},
	}}
}

func TestAnExternalNameLeadsToPodsThatAreOpenToAll(t *testing.T) {
	at := startPod(t)
	objects := newNamespace("open", at, nil)
	objects = append(objects, newNamespace("apart", at, nil)...)
	objects = append(objects, newNamespace("isolated", at, nil)...)
	objects = append(objects, newNamespace("machine", at, func(p *corev1.Pod) { p.Spec.HostNetwork = true })...)
	objects = append(objects, newNamespace("written", at, func(p *corev1.Pod) { p.Status.PodIPs[0].IP = "10.0.0.1" })...)
	objects = append(objects,
		newPolicy("open", "web", networkingv1.PolicyTypeEgress), newPolicy("apart", "else", networkingv1.PolicyTypeIngress), newPolicy("isolated", "web", networkingv1.PolicyTypeIngress))
	names := map[string]string{
		"open": "web.open.svc.cluster.local", "dot": "Web.open.svc.cluster.local.", "apart": "web.apart.svc.cluster.local",
		"isolated": "web.isolated.svc.cluster.local", "machine": "web.machine.svc.cluster.local", "written": "web.written.svc.cluster.local",
		"pod": "web-0.web.open.svc.cluster.local", "chain": "open.ns.svc.cluster.local", "none": "none.open.svc.cluster.local",
	}
	for name, to := range names {
		objects = append(objects, newIngress(name, name+".example", "/", name), &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: to},
		})
	}
	m := startMachine(t, objects...)
	for _, name := range []string{"open", "dot", "apart"} {
		m.becomes(t, "http://"+name+".example/", 200, name+".example/ body for 127.0.0.1 upgrade=")
	}
	for name, want := range map[string]int{
		"isolated": http.StatusBadGateway, "machine": http.StatusBadGateway, "written": http.StatusBadGateway, "pod": http.StatusBadGateway,
		"chain": http.StatusServiceUnavailable, "none": http.StatusServiceUnavailable,
	} {
		for range 2 { // the second request tells nothing
			if code, text := m.ask(t, "http://"+name+".example/", nil); code != want {
				t.Errorf("%s: %d %s, want %d", names[name], code, text, want)
			}
		}
	}
	for range 4 {
		if e := <-m.events.Events; !strings.Contains(e, "ExternalNameRefused") {
			t.Errorf("event %q", e)
		}
	}
	if len(m.events.Events) > 0 {
		t.Errorf("one event more: %s", <-m.events.Events)
	}
}
