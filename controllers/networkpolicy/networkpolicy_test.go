package networkpolicy_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/networkpolicy"
	"skein.dev/skein/controllers/run"
)

func newPod(namespace, app, tier string, hostNetwork bool) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: app, Labels: map[string]string{"app": app, "tier": tier}},
		Spec:       corev1.PodSpec{HostNetwork: hostNetwork},
	}
}

type cluster struct {
	client *fake.Clientset
	events *events.FakeRecorder
	// look has the controller look once, a minute after the last time, and returns the annotation.
	look      func() string
	reconcile func(context.Context, run.Key) (time.Duration, error)
}

// start makes a cluster with a policy of that spec, in a bubble.
func start(t *testing.T, spec string) cluster {
	t.Helper()
	p := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "p", UID: "1"}}
	if err := yaml.UnmarshalStrict([]byte(spec), &p.Spec); err != nil {
		t.Fatal(err)
	}
	c := cluster{events: events.NewFakeRecorder(10), client: fake.NewClientset(p,
		newPod("shop", "web", "front", false), newPod("shop", "db", "back", false), newPod("shop", "agent", "back", true), newPod("ops", "probe", "back", false),
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}}, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ops", Labels: map[string]string{"team": "ops"}}},
	)}
	factory := informers.NewSharedInformerFactory(c.client, 0)
	controller, err := networkpolicy.New(component.Kit{Client: c.client, Informers: factory, Recorder: c.events})
	if err != nil {
		t.Fatal(err)
	}
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	c.reconcile = controller.Reconcile
	c.look = func() string {
		time.Sleep(time.Minute)
		if _, err := controller.Reconcile(t.Context(), run.Key{}); err != nil {
			t.Fatal(err)
		}
		now, err := c.client.NetworkingV1().NetworkPolicies("shop").Get(t.Context(), "p", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return now.Annotations[networkpolicy.Annotation]
	}
	return c
}

func TestAPolicySaysByWhatItSelectsNothing(t *testing.T) {
	for spec, want := range map[string]string{
		`podSelector: {matchLabels: {app: web}}`:                              "",
		`podSelector: {matchLabels: {app: web, tier: frnot}}`:                 "podSelector: no pod in namespace shop has tier=frnot",
		`podSelector: {matchLabels: {app: web, tier: back}}`:                  "podSelector: no pod in namespace shop has all of app=web,tier=back",
		`podSelector: {matchLabels: {app: agent}}`:                            "podSelector: the pods with app=agent use the host network, so no policy applies to them",
		`ingress: [{from: [{podSelector: {matchLabels: {app: probe}}}]}]`:     "ingress[0].from[0]: no pod in namespace shop has app=probe",
		`egress: [{}, {to: [{namespaceSelector: {matchLabels: {a: b}}}]}]`:    "egress[1].to[0]: no namespace has a=b",
		`egress: [{to: [{podSelector: {matchLabels: {k8s-app: kube-dns}}}]}]`: "",

		`ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8}}, {namespaceSelector: {}, podSelector: {matchLabels: {app: probe}}}]}]`: "",
		`ingress: [{from: [{namespaceSelector: {matchLabels: {team: ops}}, podSelector: {matchLabels: {app: web}}}]}]`:          "", // the pods of others are their secret,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := start(t, spec)
			c.look()
			if got := c.look(); got != want {
				t.Errorf("%s\n got %q\nwant %q", spec, got, want)
			}
		})
	}
}

func TestAFindingIsToldOnceWhenItLastsAndGoesWithItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t, `podSelector: {matchLabels: {app: cart}}`)
		if got := c.look(); got != "" {
			t.Errorf("at first sight: %q", got)
		}
		if c.look(); c.look() == "" || len(c.events.Events) != 1 || !strings.Contains(<-c.events.Events, "SelectsNothing podSelector: no pod") {
			t.Error("want the annotation and one event")
		}
		if _, err := c.client.CoreV1().Pods("shop").Create(t.Context(), newPod("shop", "cart", "back", false), metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		if got := c.look(); got != "" {
			t.Errorf("with a pod: %q", got)
		}
	})
}

func TestAHugePolicyIsExaminedOnlyInPart(t *testing.T) {
	const right, wrong = `{podSelector: {matchLabels: {app: web}}},`, `{podSelector: {matchLabels: {app: cart}}},`
	for rule, peers := range map[string]string{
		"many peers":  strings.Repeat(right, 500) + wrong,
		"many values": fmt.Sprintf(`{podSelector: {matchExpressions: [{key: app, operator: In, values: [%s]}]}}`, strings.Repeat("a,", 500)),
	} {
		synctest.Test(t, func(t *testing.T) {
			c := start(t, `ingress: [{from: [`+wrong+peers+`]}]`)
			c.look()
			if got, want := c.look(), "ingress[0].from[0]: no pod in namespace shop has app=cart"; got != want {
				t.Errorf("%s: got %q, want %q", rule, got, want)
			}
		})
	}
}

func TestALookEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t, `podSelector: {}`)
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := c.reconcile(ctx, run.Key{}); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	})
}

func TestAFindingThatAdmissionKeepsOutIsToldOnce(t *testing.T) {
	for rule, answer := range map[string]error{
		"refused":  apierrors.NewForbidden(networkingv1.Resource("networkpolicies"), "p", errors.New("frozen")),
		"stripped": nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := start(t, `podSelector: {matchLabels: {app: cart}}`)
			synctest.Wait()
			c.client.PrependReactor("patch", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
				return true, &networkingv1.NetworkPolicy{}, answer
			})
			for range 6 {
				c.look()
			}
			if got := len(c.events.Events); got != 1 {
				t.Errorf("%s: got %d events, want 1", rule, got)
			}
		})
	}
}
