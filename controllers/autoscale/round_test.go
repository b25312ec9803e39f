package autoscale_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/autoscale"
	"skein.dev/skein/controllers/run"
)

// cluster is an API with one Deployment of two pods, and the metrics that a test gives it.
type cluster struct {
	t           *testing.T
	controller  run.Controller
	autoscalers cache.Store
	recorder    *events.FakeRecorder

	mu       sync.Mutex // guards the fields below
	replicas int32
	answers  map[string]string // by path and query
	writes   []string
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{t: t, replicas: 2, recorder: events.NewFakeRecorder(100), answers: map[string]string{
		"/api/v1":                    `{"resources":[{"name":"services","kind":"Service"}]}`,
		"/apis/apps":                 `{"versions":[{"version":"v1"}]}`,
		"/apis/apps/v1":              `{"resources":[{"name":"deployments","kind":"Deployment"}]}`,
		"/apis/networking.k8s.io/v1": `{"resources":[{"name":"ingresses/status","kind":"Ingress"},{"name":"ingresses","kind":"Ingress"}]}`,
	}}
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	client := kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL, QPS: -1, ContentConfig: rest.ContentConfig{ContentType: "application/json"}})
	factory := informers.NewSharedInformerFactory(client, 0)
	c.autoscalers = factory.Autoscaling().V2().HorizontalPodAutoscalers().Informer().GetStore()
	for _, name := range []string{"a", "b"} {
		_ = factory.Core().V1().Pods().Informer().GetStore().Add(newPod(name))
	}
	var err error
	if c.controller, err = autoscale.New(component.Kit{Client: client, Informers: factory, Recorder: c.recorder}, autoscale.DefaultOptions()); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *cluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	body, _ := io.ReadAll(r.Body)
	switch {
	case r.URL.Path == "/apis/apps/v1/namespaces/app/deployments/web/scale":
		var s autoscalingv1.Scale
		if json.Unmarshal(body, &s) == nil {
			c.replicas, c.writes = s.Spec.Replicas, append(c.writes, "scale")
		}
		_, _ = fmt.Fprintf(w, `{"spec":{"replicas":%d},"status":{"replicas":%[1]d,"selector":"app=web"}}`, c.replicas)
	case strings.HasSuffix(r.URL.Path, "/status"):
		h := &autoscalingv2.HorizontalPodAutoscaler{}
		_ = json.Unmarshal(body, h)
		_ = c.autoscalers.Update(h)
		c.writes = append(c.writes, "status")
		_, _ = w.Write(body)
	case c.answers[r.URL.RequestURI()] != "":
		_, _ = io.WriteString(w, c.answers[r.URL.RequestURI()])
	default:
		http.NotFound(w, r)
	}
}

func (c *cluster) answer(uri, items string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.answers[uri] = `{"items":[` + items + `]}`
}

// add makes an autoscaler. The version of its target is one that is not served.
func (c *cluster) add(name, spec string) {
	_ = c.autoscalers.Add(parse[autoscalingv2.HorizontalPodAutoscaler](c.t, `{metadata: {namespace: app, name: `+name+`},
		spec: {scaleTargetRef: {apiVersion: apps/v1beta7, kind: Deployment, name: web}, maxReplicas: 9, `+spec+`}}`))
}

// expect reconciles an autoscaler once. want is the number of replicas, then the writes; words are
// looked for in its conditions and events.
func (c *cluster) expect(name, want string, words ...string) {
	c.t.Helper()
	if _, err := c.controller.Reconcile(c.t.Context(), run.Key{Namespace: "app", Name: name}); err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	h, _, _ := c.autoscalers.GetByKey("app/" + name)
	said := fmt.Sprint(h.(*autoscalingv2.HorizontalPodAutoscaler).Status.Conditions)
	for len(c.recorder.Events) > 0 {
		said += "\n" + <-c.recorder.Events
	}
	if got := fmt.Sprint(c.replicas, c.writes); got != want {
		c.t.Errorf("got %s, want %s: %s", got, want, said)
	}
	c.writes = nil
	for _, w := range words {
		if !strings.Contains(said, w) {
			c.t.Errorf("no %q in %s", w, said)
		}
	}
}

const (
	queue    = `{type: External, external: {metric: {name: queue, selector: {matchLabels: {q: x}}}, target: {averageValue: "10"}}}`
	queueURI = "/apis/external.metrics.k8s.io/v1beta1/namespaces/app/queue?labelSelector=q%3Dx"
	atOnce   = `behavior: {scaleUp: {policies: [{type: Pods, value: 9, periodSeconds: 1}]},
		scaleDown: {stabilizationWindowSeconds: 0, policies: [{type: Percent, value: 100, periodSeconds: 1}]}}, `
)

func TestEachTypeOfMetricIsReadWhereItsAPIHasIt(t *testing.T) {
	const (
		custom = "/apis/custom.metrics.k8s.io/v1beta2/namespaces/app/"
		target = `metric: {name: hits}, target: {type: Value, value: "10"}`
		ofPods = `{"describedObject":{"name":"a"},"value":"25"},{"describedObject":{"name":"b"},"value":"15"}`
		usage  = `"timestamp":"2026-01-01T00:00:00Z","containers":[{"name":"c","usage":{"cpu":"1"}},{"name":"d","usage":{"cpu":"9"}}]}`
	)
	for _, row := range []struct{ metric, uri, items, reason string }{
		{queue, queueURI, `{"value":"15"},{"value":"25"}`, "external metric queue"},
		{
			`{type: Pods, pods: {metric: {name: hits, selector: {matchLabels: {verb: GET}}}, target: {averageValue: "10"}}}`,
			custom + "pods/%2A/hits?labelSelector=app%3Dweb&metricLabelSelector=verb%3DGET", ofPods, "pods metric hits",
		},
		{
			`{type: Pods, pods: {metric: {name: hits}, target: {averageValue: "10"}}}`,
			"/apis/custom.metrics.k8s.io/v1beta1/namespaces/app/pods/%2A/hits?labelSelector=app%3Dweb", ofPods, "pods metric hits",
		},
		{
			`{type: Object, object: {describedObject: {apiVersion: networking.k8s.io/v1, kind: Ingress, name: in}, ` + target + `}}`,
			custom + "ingresses.networking.k8s.io/in/hits", `{"value":"20"}`, "Ingress metric hits",
		},
		{`{type: Object, object: {describedObject: {kind: Service, name: s}, ` + target + `}}`, custom + "services/s/hits", `{"value":"20"}`, "Service metric hits"},
		{`{type: Object, object: {describedObject: {kind: Namespace, name: other}, ` + target + `}}`, custom + "metrics/hits", `{"value":"20"}`, "Namespace metric hits"},
		{
			`{type: ContainerResource, containerResource: {name: cpu, container: c, target: {averageUtilization: 50}}}`,
			"/apis/metrics.k8s.io/v1beta1/namespaces/app/pods?labelSelector=app%3Dweb",
			`{"metadata":{"name":"a"},` + usage + `,{"metadata":{"name":"b"},` + usage, "cpu container resource utilization (percentage of request)",
		},
	} {
		c := newCluster(t)
		c.add("h", "metrics: ["+row.metric+"]")
		c.expect("h", "2 [status]", "Warning FailedGet", "Warning FailedComputeMetricsReplicas")
		c.answer(row.uri, row.items)
		c.expect("h", "4 [scale status]", "SuccessfulRescale New size: 4; reason: "+row.reason+" above target")
	}
}

func TestAnAdapterOfTheOlderAPIIsNotHiddenByTheMeshsOwn(t *testing.T) {
	c := newCluster(t)
	c.add("h", `metrics: [{type: Object, object: {describedObject: {kind: Service, name: s}, metric: {name: hits}, target: {type: Value, value: "10"}}}]`)
	c.answer("/apis/custom.metrics.k8s.io/v1beta2/namespaces/app/services/s/hits", `{"value":"10"}`)
	c.answer("/apis/custom.metrics.k8s.io/v1beta1/namespaces/app/services/s/hits", `{"value":"20"}`)
	c.expect("h", "4 [scale status]", "SuccessfulRescale New size: 4")
}

func TestAMetricThatIsMissingKeepsOthersFromScalingDownButNotUp(t *testing.T) {
	c := newCluster(t)
	c.add("h", atOnce+`metrics: [{type: Pods, pods: {metric: {name: gone}, target: {averageValue: "1"}}}, `+queue+"]")
	c.answer(queueURI, `{"value":"5"}`)
	c.expect("h", "2 [status]", "FailedGetPodsMetric the HPA was unable")
	c.expect("h", "2 []")
	c.answer(queueURI, `{"value":"50"}`)
	c.expect("h", "5 [scale status]", "ValidMetricFound")
}

func TestOnlyWhatTheAutoscalerHasScaledToZeroComesBack(t *testing.T) {
	c := newCluster(t)
	c.add("h", atOnce+"minReplicas: 0, metrics: ["+queue+"]")
	c.answer(queueURI, `{"value":"0"}`)
	c.expect("h", "0 [status scale status]", "ScaledToZero True")
	c.controller.Reset() // another peer takes over
	c.answer(queueURI, `{"value":"11"}`)
	c.expect("h", "2 [scale status]", "ScaledToZero False")
	c.mu.Lock()
	c.replicas = 0
	c.mu.Unlock()
	c.expect("h", "0 [status]", "ScalingDisabled")
}

func TestTwoAutoscalersOfTheSamePodsScaleNothing(t *testing.T) {
	c := newCluster(t)
	c.add("one", "metrics: ["+queue+"]")
	c.add("two", "metrics: ["+queue+"]")
	c.answer(queueURI, `{"value":"20"}`)
	c.expect("one", "2 [status]")
	c.answer(queueURI, `{"value":"40"}`)
	c.expect("two", "2 [status]", "Warning AmbiguousSelector")
	c.expect("one", "2 [status]", "Warning AmbiguousSelector")
	_ = c.autoscalers.Delete(cache.ExplicitKey("app/two"))
	_, _ = c.controller.Reconcile(t.Context(), run.Key{Namespace: "app", Name: "two"})
	c.expect("one", "4 [scale status]")
}

func TestATargetThatIsNotFoundIsAnEvent(t *testing.T) {
	c := newCluster(t)
	delete(c.answers, "/apis/apps")
	c.add("h", "metrics: ["+queue+"]")
	c.expect("h", "2 [status]", `Warning FailedGetScale no matches for kind "Deployment" in group "apps"`)
}
