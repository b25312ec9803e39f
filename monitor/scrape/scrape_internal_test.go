package scrape

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/history/historytest"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/monitor/store"
)

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	v := new(T)
	if err := yaml.Unmarshal([]byte(text), v); err != nil {
		t.Fatal(err)
	}
	return v
}

// planFor returns the plan for the pod shop/web-1 of the Service web, with annotations or a monitor.
func planFor(t *testing.T, annotations, kind, namespace, spec string) plan {
	t.Helper()
	pod := parse[corev1.Pod](t, `
metadata: {namespace: shop, name: web-1, labels: {app.kubernetes.io/name: web}, annotations: {`+annotations+`}}
spec: {nodeName: a, containers: [{name: main, image: "web:1", ports: [{name: http, containerPort: 80}, {name: dns, containerPort: 53, protocol: UDP}]}]}
status: {phase: Running, podIP: 10.0.0.1}`)
	service := parse[corev1.Service](t, `
metadata: {namespace: shop, name: web, labels: {team: geese}}
spec: {selector: {app.kubernetes.io/name: web}, ports: [{name: front, port: 8080, targetPort: http}]}`)
	var monitors []*monitor
	if kind != "" {
		monitors = append(monitors, readMonitor(parse[unstructured.Unstructured](t, fmt.Sprintf("{apiVersion: x/v1, kind: %s, metadata: {namespace: %s, name: m}, spec: {%s}}", kind, namespace, spec))))
	}
	return planTargets([]*corev1.Pod{pod}, monitors, func(string) []*corev1.Service { return []*corev1.Service{service} })
}

func TestWhatIsScrapedOfAPodAndWhatItsOwnerIsTold(t *testing.T) {
	const own, annotated = `namespace="shop", node="a", pod="web-1"`, `prometheus.io/scrape: "true"`
	const ofPodMonitor = `http://10.0.0.1:80/metrics 30s {container="main", endpoint="http", instance="10.0.0.1:80", job="shop/m", ` + own + `}`
	for name, c := range map[string]struct{ annotations, kind, namespace, spec, target, remark string }{
		"nothing asks": {},
		"annotations without a port mean those declared": {
			annotations: annotated,
			target:      `http://10.0.0.1:80/metrics 30s {app_kubernetes_io_name="web", container="main", instance="10.0.0.1:80", job="kubernetes-pods", ` + own + `}`,
		},
		"a path cannot name another host": {
			annotations: annotated + `, prometheus.io/port: "9", prometheus.io/path: "@evil/x", prometheus.io/scheme: https, prometheus.io/param_q: "1"`,
			target:      `https://10.0.0.1:9/@evil/x?q=1 30s {app_kubernetes_io_name="web", instance="10.0.0.1:9", job="kubernetes-pods", ` + own + `}`,
		},
		"a port that there is not": {annotations: annotated + ", prometheus.io/port: none", remark: "set a port"},
		"a scheme that is not":     {annotations: annotated + ", prometheus.io/scheme: file", remark: "http or https"},
		"a ServiceMonitor": {
			kind: "ServiceMonitor", namespace: "shop", spec: `selector: {matchLabels: {team: geese}}, targetLabels: [team], endpoints: [{port: front, interval: 15s, path: /m}]`,
			target: `http://10.0.0.1:80/m 15s {container="main", endpoint="front", instance="10.0.0.1:80", job="web", ` + own + `, service="web", team="geese"}`,
		},
		"one of other Services":  {kind: "ServiceMonitor", namespace: "shop", spec: `selector: {matchLabels: {team: ducks}}, endpoints: [{port: front}]`},
		"one of other namespace": {kind: "PodMonitor", namespace: "bank", spec: `podMetricsEndpoints: [{port: http}]`},
		"a tenant's for all":     {kind: "PodMonitor", namespace: "bank", spec: `namespaceSelector: {any: true}, podMetricsEndpoints: [{port: http}]`, remark: "only monitors in"},
		"the cluster's for all": {
			kind: "PodMonitor", namespace: "monitoring", spec: `namespaceSelector: {any: true}, podMetricsEndpoints: [{port: http}]`,
			target: strings.Replace(ofPodMonitor, "shop/m", "monitoring/m", 1),
		},
		"credentials are not sent": {
			kind: "PodMonitor", namespace: "shop", spec: `podMetricsEndpoints: [{port: http, bearerTokenFile: /etc/shadow, honorTimestamps: false}]`,
			target: ofPodMonitor, remark: "no effect: bearerTokenFile",
		},
		"relabelings do not change whose it is": {
			kind: "PodMonitor", namespace: "shop", spec: `podMetricsEndpoints: [{port: http, relabelings: [{targetLabel: namespace, replacement: bank},
				{action: labeldrop, regex: node}, {sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_name], targetLabel: job}]}]`,
			target: strings.Replace(ofPodMonitor, "shop/m", "web", 1),
		},
		"nor where it is": {
			kind: "PodMonitor", namespace: "shop", spec: `podMetricsEndpoints: [{port: http, relabelings: [{targetLabel: __address__, replacement: "127.0.0.1:80"}]}]`, remark: "own address",
		},
		"nor fill the memory": {
			kind: "PodMonitor", namespace: "shop",
			spec: `podMetricsEndpoints: [{port: http, relabelings: [` + strings.Repeat(`{sourceLabels: [job, job], targetLabel: job, replacement: $1$1$1$1$1$1$1$1},`, 30) + `]}]`,
		},
		"an event tells nothing of what other namespaces have": {
			kind: "PodMonitor", namespace: "bank", spec: `namespaceSelector: {matchNames: [shop]}, selector: {matchLabels: {a: b}}`, remark: "only monitors in",
		},
		"a regular expression of megabytes": {kind: "PodMonitor", namespace: "shop", spec: `podMetricsEndpoints: [{relabelings: [{regex: '\pL{990}'}]}]`, remark: "too large"},
		"many that are large together": {
			kind: "PodMonitor", namespace: "shop", remark: "too large",
			spec: `podMetricsEndpoints: [` + strings.Repeat(`{relabelings: [`+strings.Repeat(`{regex: '.{990}'},`, 32)+`]},`, 4) + `]`,
		},
		"a wrong action": {kind: "PodMonitor", namespace: "shop", spec: `podMetricsEndpoints: [{relabelings: [{action: fly}]}]`, remark: `unknown action "fly"`},
	} {
		p, target, remark := planFor(t, c.annotations, c.kind, c.namespace, strings.ReplaceAll(c.spec, "\t", " ")), "", ""
		for _, got := range p.targets {
			target += fmt.Sprint(got.url, " ", got.interval, " ", got.labels)
		}
		for r := range p.remarks {
			remark += r.Text
		}
		if target != c.target || !strings.Contains(remark, c.remark) || c.remark == "" && remark != "" {
			t.Errorf("%s:\ngot  %s %q\nwant %s %q", name, target, remark, c.target, c.remark)
		}
	}
}

// bench scrapes one pod, whose answer the test sets, and asks the store.
type bench struct {
	*loop
	t      *testing.T
	engine *query.Engine

	mu       sync.Mutex // guards the fields below
	answer   http.HandlerFunc
	warnings []string
}

// RoundTrip implements http.RoundTripper.
func (b *bench) RoundTrip(r *http.Request) (*http.Response, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	w := httptest.NewRecorder()
	b.answer(w, r)
	resp := w.Result()
	resp.Body = io.NopCloser(struct{ io.Reader }{resp.Body}) // comes in parts, as over a network
	return resp, nil
}

func newBench(t *testing.T, endpoint string) *bench {
	t.Helper()
	return newBenchOfSpec(t, "podMetricsEndpoints: [{"+endpoint+"}]")
}

func newBenchOfSpec(t *testing.T, spec string) *bench {
	t.Helper()
	s, network := store.New(store.Config{Dir: t.TempDir(), Self: "a"}), &historytest.Network{}
	network.Serve("a", http.HandlerFunc(s.ServeSelect))
	b := &bench{t: t, engine: query.NewEngine(network.Mesh("a", membertest.New("a")))}
	for _, planned := range planFor(t, "", "PodMonitor", "shop", spec).targets {
		b.loop = &loop{
			target: planned.target, store: s, quota: &store.Quota{Limit: 1000},
			read: func(ctx context.Context, w io.Writer) error { return fetchMetrics(ctx, b, planned.url, w) },
			warn: func(text string) { b.mu.Lock(); b.warnings = append(b.warnings, text); b.mu.Unlock() },
		}
	}
	var running sync.WaitGroup
	b.start(t.Context(), DefaultInterval-time.Second, &running)
	t.Cleanup(running.Wait)
	return b
}

func (b *bench) scrapeHandler(h http.HandlerFunc) {
	b.mu.Lock()
	b.answer = h
	b.mu.Unlock()
	time.Sleep(DefaultInterval)
}

func (b *bench) scrapeText(text string) {
	b.scrapeHandler(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) })
}

// want checks a query's series, without the labels that all of the target have.
func (b *bench) want(expr string, want ...string) {
	b.t.Helper()
	found, err := b.engine.Instant(b.t.Context(), "shop", expr, time.Now())
	var got []string
	for _, s := range found {
		got = append(got, fmt.Sprint(labels.NewBuilder(s.Metric).Del("__name__", "container", "endpoint", "instance", "namespace").Labels(), " ", s.F))
	}
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		b.t.Errorf("%s: %v %s", expr, err, diff)
	}
}

func TestAPodsSeriesCannotClaimAnotherOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, `honorLabels: true, metricRelabelings: [{sourceLabels: [to], targetLabel: pod}, {action: drop, sourceLabels: [__name__], regex: "y"}]`)
		b.scrapeText(`x{namespace="bank",node="b",job="mine",to="vault"} 1 12345` + "\ny 2")
		b.want(`{__name__=~"x|y"}`, `{exported_namespace="bank", exported_node="b", job="mine", node="a", pod="web-1", to="vault"} 1`)
	})
}

func TestSeriesEndWhenTheyAreNoLongerExposed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, "")
		b.scrapeText("x 1\ny 2\n")
		b.want("sum(x) + sum(y) + sum(up)", "{} 4")
		b.scrapeText("x 3\n")
		b.want(`sum({__name__=~"x|y"})`, "{} 3")
		for _, failure := range []http.HandlerFunc{
			func(w http.ResponseWriter, r *http.Request) {
				http.Redirect(w, r, "http://127.0.0.1/", http.StatusFound)
			},
			func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "x 4\n<html>") },
			func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(bytes.Repeat([]byte("x"), 2*maxLine)) },
			func(http.ResponseWriter, *http.Request) { panic(errors.New("a bug of ours")) },
		} {
			b.scrapeText("x 3\n")
			b.scrapeHandler(failure)
			b.want("sum(x) or sum(up)", "{} 0")
		}
		b.scrapeText("x 5\n")
		b.stop()
		time.Sleep(time.Second)
		b.want(`{job!=""}`)
	})
}

func TestAPodWithExplodingLabelsKeepsTheSeriesThatItHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, "")
		b.scrapeText("steady 1\n")
		var flood strings.Builder
		for i := range 3000 { // more than is parsed at once
			fmt.Fprintf(&flood, "flood{id=\"%d\"} 1\n", i)
		}
		b.scrapeText(flood.String() + "steady 2\n")
		b.scrapeText(flood.String() + "steady 3\n")
		b.want("sum(steady) + count(flood) * 10", "{} 9993")
		b.want("sum(skein_scrape_samples_refused) + sum(up)", "{} 2002")
		b.mu.Lock()
		defer b.mu.Unlock()
		if len(b.warnings) != 1 {
			t.Errorf("warnings: %q, want one", b.warnings)
		}
	})
}

func TestOpenMetricsAreReadInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, "")
		b.scrapeHandler(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/openmetrics-text; version=1.0.0")
			fmt.Fprint(w, "# TYPE x counter\n# HELP x Geese.\n")
			for i := range 900 {
				fmt.Fprintf(w, "x_total{id=\"%d\"} 1 1.5 # {trace_id=\"abcdef\"} 1\n", i)
			}
			fmt.Fprint(w, "# EOF\n")
		})
		b.want("sum(x_total)", "{} 900")
		b.loop.mu.Lock()
		defer b.loop.mu.Unlock()
		if got := b.metadata["x"]; got != (Metadata{Type: "counter", Help: "Geese."}) {
			t.Errorf("metadata: %v", got)
		}
	})
}

func TestHistogramsOfAPartAreSummedUp(t *testing.T) {
	h := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "h", Buckets: []float64{1}}, []string{"verb", "resource"})
	h.WithLabelValues("GET", "pods").Observe(0.5)
	h.WithLabelValues("GET", "nodes").Observe(2)
	h.WithLabelValues("PUT", "pods").Observe(1)
	registry := prometheus.NewRegistry()
	registry.MustRegister(h, prometheus.NewGauge(prometheus.GaugeOpts{Name: "unwanted"}))
	var got strings.Builder
	err := ReadGatherer(registry, func(name string) bool { return name == "h" }, map[string][]string{"h": {"verb"}})(t.Context(), &got)
	const want = "h_bucket{verb=\"GET\",le=\"1\"} 1\nh_bucket{verb=\"GET\",le=\"+Inf\"} 2\nh_sum{verb=\"GET\"} 2.5\n"
	if err != nil || !strings.Contains(got.String(), want) || strings.Contains(got.String(), "unwanted") {
		t.Errorf("%v\n%s", err, &got)
	}
}

func TestPlanningIsBoundedForAPodAndForANamespace(t *testing.T) {
	var pods []*corev1.Pod
	for i := range 40 {
		pod := parse[corev1.Pod](t, fmt.Sprintf(`{metadata: {name: p%d, uid: u%[1]d, annotations: {prometheus.io/scrape: "true"}}, spec: {containers: [{}]}, status: {phase: Running, podIP: 10.0.0.1}}`, i))
		for port := range int32(200) {
			pod.Spec.Containers[0].Ports = append(pod.Spec.Containers[0].Ports, corev1.ContainerPort{ContainerPort: 1 + port})
		}
		pods = append(pods, pod)
	}
	p := planTargets(pods, nil, nil)
	if len(p.targets) != maxTargetsOfNamespace || len(p.remarks) > 3*len(pods) || !strings.Contains(fmt.Sprint(p.remarks), "too many endpoints and ports") {
		t.Errorf("%d targets, %d remarks", len(p.targets), len(p.remarks))
	}
}

func TestANamespaceThatHasParsedTooLongPauses(t *testing.T) {
	s, now := &share{}, time.Now()
	if s.chargeTime(2*time.Second, now) != nil || s.chargeTime(2*time.Second, now) == nil || s.chargeTime(0, now.Add(11*time.Second)) != nil {
		t.Error("want 3 s at once, and then a tenth of the time")
	}
}

func TestBucketsAndQuantilesHaveOneSpellingInAllPartsOfAnAnswer(t *testing.T) {
	for contentType, end := range map[string]string{"text/plain": "", "application/openmetrics-text": "# EOF\n"} {
		synctest.Test(t, func(t *testing.T) {
			b := newBench(t, "")
			b.scrapeHandler(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", contentType)
				for _, family := range [][2]string{{"h histogram", `h_bucket{le="1"`}, {"s summary", `s{quantile="1"`}, {"g gauge", `g{le="1",quantile="1"`}} {
					fmt.Fprintln(w, "# TYPE", family[0])
					for i := range 300 { // several parts each
						fmt.Fprintf(w, "%s,id=\"%0200d\"} 1\n", family[1], i)
					}
				}
				fmt.Fprint(w, end)
			})
			b.want("sum by (le) (h_bucket)", `{le="1.0"} 300`)
			b.want("sum by (quantile) (s)", `{quantile="1.0"} 300`)
			b.want("sum by (le, quantile) (g)", `{le="1", quantile="1"} 300`)
			b.loop.mu.Lock()
			defer b.loop.mu.Unlock()
			if len(b.metadata) != 3 {
				t.Errorf("metadata: %v", b.metadata)
			}
		})
	}
}

func TestAScrapeOverItsSampleLimitFailsAsAWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBenchOfSpec(t, `sampleLimit: 2, podMetricsEndpoints: [{metricRelabelings: [{action: drop, sourceLabels: [__name__], regex: dropped}]}]`)
		b.scrapeText("x 1\ny 2\ndropped 3\n")
		b.want("sum(x) + sum(y) + sum(up)", "{} 4")
		b.scrapeText("x 1\ny 2\nz 3\n")
		b.want(`sum({__name__=~"x|y|z"}) or sum(up)`, "{} 0")
		b.scrapeText("y 2\nz 3\n")
		b.want(`sum({__name__=~"x|y|z"})`, "{} 5")
	})
}

func TestRelabelingsSeeWhatPrometheusDiscoversOfAnEndpoint(t *testing.T) {
	for name, value := range map[string]string{
		"endpoint_ready": "false", "endpoint_node_name": "a", "endpoint_port_name": "front", "endpoint_port_protocol": "TCP",
		"endpoint_address_target_kind": "Pod", "endpoint_address_target_name": "web-1", "endpoints_name": "web", "endpoints_label_team": "geese",
		"endpointslice_port": "80", "endpointslice_port_name": "front", "endpointslice_address_type": "IPv4", "endpointslice_endpoint_node_name": "a",
		"endpointslice_endpoint_conditions_ready": "false", "endpointslice_address_target_kind": "Pod", "endpointslice_label_kubernetes_io_service_name": "web",
		"pod_container_init": "false", "pod_container_image": "web:1",
	} {
		spec := fmt.Sprintf(`endpoints: [{port: front, relabelings: [{action: keep, sourceLabels: [%s], regex: %q}]}]`, metaPrefix+name, value)
		if p := planFor(t, "", "ServiceMonitor", "shop", spec); len(p.targets) != 1 {
			t.Errorf("%s is not %s: %v", name, value, p.remarks)
		}
	}
}
