package loadbalancer_test

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/controllers/loadbalancer"
	"skein.dev/skein/controllers/run"
)

// laggingCluster has one machine, and controllers whose informers know only what the test tells them.
type laggingCluster struct {
	t           *testing.T
	client      kubernetes.Interface
	informers   informers.SharedInformerFactory
	controllers [2]run.Controller
}

func newLaggingCluster(t *testing.T, services ...string) *laggingCluster {
	t.Helper()
	c, view := &laggingCluster{t: t, client: servertest.Start(t).Admin}, &membertest.View{}
	c.informers = informers.NewSharedInformerFactory(c.client, 0)
	view.Set(member.Peer{Name: "n1", Addresses: []netip.Addr{netip.MustParseAddr("198.18.0.1")}})
	kit := component.Kit{Client: c.client, Informers: c.informers, Recorder: &events.FakeRecorder{}}
	var err error
	c.controllers[0], err = loadbalancer.New(kit, view, false)
	c.check(err)
	c.controllers[1], err = loadbalancer.NewExternal(kit, view)
	c.check(err)
	c.check(c.informers.Core().V1().Nodes().Informer().GetStore().Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Status: corev1.NodeStatus{
		Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
		Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "198.18.0.1"}},
	}}))
	for _, name := range services {
		svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 8443}}}}
		_, err := c.client.CoreV1().Services("default").Create(t.Context(), svc, metav1.CreateOptions{})
		c.check(err)
	}
	return c
}

func (c *laggingCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *laggingCluster) editSpec(name, spec string) *corev1.Service {
	c.t.Helper()
	svc, err := c.client.CoreV1().Services("default").Patch(c.t.Context(), name, types.MergePatchType, []byte(`{"spec":{`+spec+`}}`), metav1.PatchOptions{})
	c.check(err)
	return svc
}

// wantGrant has the controllers learn of svc and reconcile it, and compares what is granted then.
func (c *laggingCluster) wantGrant(svc *corev1.Service, want string) {
	c.t.Helper()
	c.check(c.informers.Core().V1().Services().Informer().GetStore().Update(svc))
	for _, controller := range c.controllers {
		_, err := controller.Reconcile(c.t.Context(), run.Key{Namespace: svc.Namespace, Name: svc.Name})
		c.check(err)
	}
	var got []string
	for _, condition := range c.editSpec(svc.Name, "").Status.Conditions {
		got = append(got, condition.Message)
	}
	if strings.Join(got, "; ") != want {
		c.t.Errorf("%s was granted %q, want %q", svc.Name, got, want)
	}
}

func TestAnInformerThatLagsGivesNoPortTwice(t *testing.T) {
	c := newLaggingCluster(t, "a", "b") // a is the older one
	c.wantGrant(c.editSpec("b", `"type":"LoadBalancer"`), "8443/TCP")
	c.wantGrant(c.editSpec("a", `"type":"LoadBalancer"`), "") // the informer lacks the grant of b

	outdated := c.editSpec("a", `"ports":[{"port":9000}]`)
	c.editSpec("a", `"ports":[{"port":8443}]`)
	c.wantGrant(outdated, "")
}

func TestExternalIPsKeepThePortsOfHTTPOnlyIfTheyCameBeforeTheIngresses(t *testing.T) {
	c := newLaggingCluster(t, "early", "late")
	const both = `"ports":[{"name":"a","port":80},{"name":"b","port":443}]`
	c.wantGrant(c.editSpec("early", `"externalIPs":["198.18.0.1"],"ports":[{"port":80}]`), "198.18.0.1:80")
	c.wantGrant(c.editSpec("late", `"externalIPs":["198.18.0.2"],`+both), "") // no machine's address
	c.check(c.informers.Networking().V1().Ingresses().Informer().GetStore().Add(&networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "web", Name: "shop"}}))
	c.wantGrant(c.editSpec("late", `"externalIPs":["198.18.0.1"]`), "")
	c.wantGrant(c.editSpec("early", both), "198.18.0.1:80")
	c.wantGrant(c.editSpec("early", `"externalIPs":null`), "")
	c.wantGrant(c.editSpec("early", `"externalIPs":["198.18.0.1"]`), "")
}
