package ingress_test

import (
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

func (m *machine) answersWith(t *testing.T, url string, want int) {
	t.Helper()
	eventually(t, func() error {
		code, _ := m.ask(t, url, nil)
		return wantEqual(url, code, want)
	})
}

func TestEndpointsWrittenByHandLeadPastNoNetworkPolicy(t *testing.T) {
	t.Parallel()
	at := startPod(t)
	host, text, _ := net.SplitHostPort(at)
	number, _ := strconv.Atoi(text)
	port, theirs := int32(number), metav1.ObjectMeta{Namespace: "other", Name: "theirs"}
	service := func(spec corev1.ServiceSpec) []runtime.Object {
		return []runtime.Object{&corev1.Service{ObjectMeta: theirs, Spec: spec}}
	}
	isolated := func(namespace string) []runtime.Object {
		return []runtime.Object{newNamespace(namespace, at, nil)[2], newPolicy(namespace, "web", networkingv1.PolicyTypeIngress)}
	}
	for rule, tt := range map[string]struct {
		others []runtime.Object
		served bool
	}{
		"an isolated pod of another namespace": {isolated("other"), false},
		"one of its own":                       {isolated("ns"), true},
		"a pod that is open to all":            {isolated("other")[:1], true},
		"a pod that is not known yet":          {[]runtime.Object{&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Spec: corev1.NodeSpec{PodCIDRs: []string{"127.0.0.0/24"}}}}, false},
		"a cluster address":                    {service(corev1.ServiceSpec{ClusterIPs: []string{host}}), false},
		"an external address":                  {service(corev1.ServiceSpec{ExternalIPs: []string{host}, Ports: []corev1.ServicePort{{Port: port}}}), false},
		"a node port":                          {service(corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80, NodePort: port}}}), false},
		"a host port":                          {[]runtime.Object{&corev1.Pod{ObjectMeta: theirs, Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{HostPort: port}}}}}}}, false},
		"a program of a machine":               {service(corev1.ServiceSpec{ExternalIPs: []string{host}, Ports: []corev1.ServicePort{{Port: 80}}}), true},
	} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			alias := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "alias"}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "web.ns.svc.cluster.local"}}
			m := newMachine(append(append(newPods("web", at), alias, newIngress("web", "web.example", "/", "web"), newIngress("alias", "alias.example", "/", "alias")), tt.others...)...)
			m.inside.Store(true)
			m.start(t)
			want := http.StatusBadGateway
			if tt.served {
				want = http.StatusOK
			}
			m.answersWith(t, "http://web.example/", want)
			m.answersWith(t, "http://alias.example/", want)
			if !tt.served {
				if e := <-m.events.Events; !strings.Contains(e, "EndpointsRefused") {
					t.Errorf("the event is %q", e)
				}
			}
		})
	}
}

func TestAnEndpointIsGivenUpWhenItsAddressGoesToAnIsolatedPod(t *testing.T) {
	t.Parallel()
	at := startPod(t)
	m := startMachine(t, append(newNamespace("ns", at, nil), newIngress("web", "web.example", "/", "web"), newPolicy("other", "web", networkingv1.PolicyTypeIngress))...)
	m.answersWith(t, "http://web.example/", http.StatusOK)
	if err := m.client.CoreV1().Pods("ns").Delete(t.Context(), "web-0", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := m.client.Tracker().Add(newNamespace("other", at, nil)[2]); err != nil {
		t.Fatal(err)
	}
	m.answersWith(t, "http://web.example/", http.StatusBadGateway)
}
