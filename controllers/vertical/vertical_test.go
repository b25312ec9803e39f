package vertical_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	vpa "skein.dev/skein/api/vertical"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/controllers/run"
	"skein.dev/skein/controllers/scale"
	"skein.dev/skein/controllers/vertical"
)

const autoscalers = "/apis/autoscaling.k8s.io/v1/namespaces/default/verticalpodautoscalers"

// cluster is the real API with upstream's kinds, and the controller as its own user. The
// test says what the pods use.
type cluster struct {
	*testing.T
	server     *servertest.Server
	kit        component.Kit
	controller run.Controller
	events     *events.FakeRecorder
	used       atomic.Int64 // millicores; 0: there are no figures
	writes     atomic.Int64
	minute     atomic.Int64
	next       http.RoundTripper
}

// RoundTrip answers for the metrics API and counts writes.
func (c *cluster) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet {
		c.writes.Add(1)
	}
	if !strings.Contains(r.URL.Path, "metrics.k8s.io") {
		return c.next.RoundTrip(r)
	}
	var items []string
	for _, name := range []string{"a", "b"} {
		if c.used.Load() > 0 {
			items = append(items, fmt.Sprintf(`{"metadata":{"name":%q},"timestamp":%q,"containers":[{"name":"c","usage":{"cpu":"%dm","memory":"500M"}}]}`,
				name, time.Now().Truncate(time.Hour).Add(time.Duration(c.minute.Load())*time.Minute).Format(time.RFC3339), c.used.Load()))
		}
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"items":[` + strings.Join(items, ",") + `]}`))}, nil
}

func (c *cluster) post(path, yaml string) error {
	return c.server.Admin.CoreV1().RESTClient().Post().AbsPath(path).SetHeader("Content-Type", "application/yaml").SetHeader("Accept", "application/json").
		Body([]byte(yaml)).Do(c.Context()).Error()
}

func newCluster(t *testing.T) (*cluster, <-chan run.Key) {
	t.Helper()
	c := &cluster{T: t, server: servertest.Start(t), events: events.NewFakeRecorder(100)}
	cfg := c.server.User(t, "system:serviceaccount:kube-system:vertical-pod-autoscaler")
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { c.next = next; return c })
	c.kit = component.Kit{Client: c.server.Client(t, cfg), Informers: c.server.Informers(c.server.Admin), Recorder: c.events}
	var err error
	c.controller, err = vertical.New(c.kit, vertical.Kinds{Definitions: c.server.Definitions(), Monitor: c.server.MetadataInformer})
	must(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait(); c.kit.Informers.Shutdown() })
	c.kit.Informers.Start(ctx.Done())
	keys := make(chan run.Key, 100)
	running.Go(func() { _ = c.controller.Feed(ctx, func(k run.Key) { keys <- k }) })

	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "k8s.io/autoscaler/vertical-pod-autoscaler").Output()
	must(t, err)
	kinds, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "deploy", "vpa-v1-crd-gen.yaml"))
	must(t, err)
	for _, definition := range strings.Split(string(kinds), "---\napiVersion")[1:] {
		must(t, c.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "apiVersion"+definition))
	}
	servertest.Eventually(t, "the kinds", func() bool {
		return c.server.Admin.CoreV1().RESTClient().Get().AbsPath(autoscalers).Do(ctx).Error() == nil &&
			c.server.MetadataInformer(vpa.Resource().GroupVersion().WithResource("verticalpodautoscalercheckpoints")) != nil
	})
	servertest.NewAccount(t, c.server.Admin, "own")
	return c, keys
}

// addPod makes a pod of the StatefulSet web that runs, and returns it as admission has left it.
func (c *cluster) addPod(name, resources string) *corev1.Pod {
	c.Helper()
	api := c.server.Admin.CoreV1().Pods("default")
	p, err := api.Create(c.Context(), parse[corev1.Pod](c.T, `{metadata: {name: `+name+`, labels: {app: web},
		ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: web, uid: set, controller: true}]},
		spec: {serviceAccountName: own, containers: [{name: c, image: i, resources: `+resources+`}]}}`), metav1.CreateOptions{})
	must(c.T, err)
	p.Status.Phase, p.Status.Conditions = corev1.PodRunning, []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	p, err = api.UpdateStatus(c.Context(), p, metav1.UpdateOptions{})
	must(c.T, err)
	return p
}

// reconcile does so once the informer shows the pods as they are, and returns the events.
func (c *cluster) reconcile() (said string) {
	c.Helper()
	list, err := c.server.Admin.CoreV1().Pods("default").List(c.Context(), metav1.ListOptions{})
	must(c.T, err)
	servertest.Eventually(c, "the pods", func() bool {
		lister := c.kit.Informers.Core().V1().Pods().Lister().Pods("default")
		for _, p := range list.Items {
			if known, err := lister.Get(p.Name); err != nil || known.ResourceVersion != p.ResourceVersion {
				return false
			}
		}
		return len(c.kit.Informers.Core().V1().Pods().Informer().GetStore().List()) == len(list.Items)
	})
	c.minute.Add(1)
	_, err = c.controller.Reconcile(c.Context(), run.Key{Namespace: "default", Name: "v"})
	must(c.T, err)
	for len(c.events.Events) > 0 {
		said += <-c.events.Events + "\n"
	}
	return said
}

func (c *cluster) readTarget() string {
	c.Helper()
	v := &vpa.Autoscaler{}
	must(c.T, scale.GetJSON(c.Context(), c.server.Admin.CoreV1().RESTClient().Get().AbsPath(autoscalers, "v"), v))
	target := vpa.RecommendationFor(v, "c").Target
	return fmt.Sprint(target.Cpu(), target.Memory())
}

// readCPU returns a pod's request and limit.
func (c *cluster) readCPU(name string) string {
	p, err := c.server.Admin.CoreV1().Pods("default").Get(c.Context(), name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return "gone"
	}
	must(c.T, err)
	return fmt.Sprint(p.Spec.Containers[0].Resources.Requests.Cpu(), p.Spec.Containers[0].Resources.Limits.Cpu())
}

func (c *cluster) expect(what, got, want string) {
	c.Helper()
	if !strings.Contains(got, want) {
		c.Fatalf("%s: got %q, want %q", what, got, want)
	}
}

func TestAnAutoscalerFromItsDefinitionToUpstreamsInstallation(t *testing.T) {
	const (
		head   = `{apiVersion: autoscaling.k8s.io/v1, kind: VerticalPodAutoscaler, metadata: {name: v}, spec: {targetRef: {apiVersion: apps/v1, kind: StatefulSet, name: web}, `
		small  = `{requests: {cpu: 10m, memory: 10Mi}, limits: {cpu: 20m}}`
		target = "587m 587804717"
	)
	c, keys := newCluster(t)
	c.addPod("a", small)
	c.addPod("b", "{}") // with requests it would be of another class
	must(t, c.post("/apis/policy/v1/namespaces/default/poddisruptionbudgets", `{metadata: {name: all}, spec: {minAvailable: 2, selector: {}}}`))
	c.expect("a boost", fmt.Sprint(c.post(autoscalers, head+`startupBoost: {}}}`)), "startupBoost is not supported")
	c.expect("a vast quantity", fmt.Sprint(c.post(autoscalers, head+`resourcePolicy: {containerPolicies: [{containerName: c, minAllowed: {cpu: "1e-9999"}}]}}}`)), "its exponent must be")
	must(t, c.post(autoscalers, head+`updatePolicy: {updateMode: InPlaceOrRecreate}}}`))
	c.expect("the key", (<-keys).String(), "default/v")
	c.reconcile()
	c.expect("without a sample", c.readTarget(), "0 0")

	c.used.Store(500)
	said := c.reconcile()
	c.expect("the target", c.readTarget(), target)
	c.expect("in place", c.readCPU("a"), "587m 1174m")
	c.expect("a budget", said, "FailedEviction")
	c.expect("what it holds", c.readCPU("b"), "0 0")
	must(t, c.server.Admin.PolicyV1().PodDisruptionBudgets("default").Delete(t.Context(), "all", metav1.DeleteOptions{}))
	c.expect("without it", c.reconcile(), "evicted Pod b")
	c.addPod("b", "{}")
	c.expect("admission", c.readCPU("b"), "587m 0")

	for range 30 {
		c.reconcile()
	}
	c.writes.Store(0)
	for range 10 {
		c.reconcile()
	}
	if n := c.writes.Load(); n > 4 {
		t.Errorf("%d writes in ten minutes without news", n)
	}

	c.controller.Reset() // another peer takes over, and first hears of little use
	c.used.Store(1)
	c.expect("after a move", c.reconcile()+c.readTarget(), target)

	_, err := c.server.Admin.RbacV1().ClusterRoleBindings().Create(t.Context(), parse[rbacv1.ClusterRoleBinding](t,
		`{metadata: {name: vpa}, roleRef: {kind: ClusterRole, name: "system:vpa-actor"}, subjects: [{kind: ServiceAccount, namespace: default, name: own}]}`), metav1.CreateOptions{})
	must(t, err)
	_, err = c.server.Admin.AppsV1().Deployments("default").Create(t.Context(), parse[appsv1.Deployment](t, `{metadata: {name: theirs}, spec: {selector: {matchLabels: {a: b}},
		template: {metadata: {labels: {a: b}}, spec: {serviceAccountName: own, containers: [{name: c, image: vpa-recommender}]}}}}`), metav1.CreateOptions{})
	must(t, err)
	servertest.Eventually(t, "it yields", func() bool { return strings.Contains(c.reconcile(), "Yielded") })
	c.addPod("late", small)
	c.expect("and so does admission", c.readCPU("late"), "10m 20m")
}
