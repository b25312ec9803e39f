package custommetrics_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/restmapper"
	customclient "k8s.io/metrics/pkg/client/custom_metrics"
	externalclient "k8s.io/metrics/pkg/client/external_metrics"

	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/custommetrics"
	"skein.dev/skein/apiserver/servertest"
)

func sample(value float64, set string) custommetrics.Sample {
	all, _ := labels.ConvertSelectorToLabelsMap(set)
	return custommetrics.Sample{Labels: all, Value: value}
}

func query(_ context.Context, namespace, query string) ([]custommetrics.Sample, error) {
	return map[string][]custommetrics.Sample{
		`default: {__name__="hits_per_second"} or rate({__name__="hits_total"}[2m])`: {
			sample(1.5, "pod=a,code=200"), sample(2, "pod=a,code=500"), sample(7, "pod=other"), sample(9, "pod=gone"), sample(11, ""),
		},
		"default: avg_over_time(skein_ingress_backend_active_requests[1m])": {sample(3, "service=shop"), sample(4, "service=shop"), sample(5, "service=x")},
		"default: rate(http_requests_total[5m])":                            {sample(4, "pod=a")},
		"default: rate(process_cpu_seconds_total[5m])":                      {sample(0.25, "pod=a")},
		`default: {__name__="jobs"}`:                                        {sample(6, "pod=a")},
		"default: rate(jobs_total[5m])":                                     {sample(1, "pod=a,state=done")},
		`default: rate(container_cpu_usage_seconds_total{container!=""}[5m]) or on (namespace, pod) rate(container_cpu_usage_seconds_total{pod!=""}[5m])`: {sample(0.5, "pod=a")},
		`default: container_memory_usage_bytes{container!=""} or on (namespace, pod) container_memory_usage_bytes{pod!=""}`:                               {sample(9, "pod=a")},
		"default: sum(jobs)":      {sample(42, "")},
		"default: jobs / nothing": {sample(math.NaN(), ""), sample(1e18, "")},
	}[namespace+": "+query], nil
}

func startWithObjects(t *testing.T) *servertest.Server {
	t.Helper()
	f := servertest.Start(t, func(c *apiserver.Config) { c.QueryMetrics = query })
	for name, annotations := range map[string]map[string]string{
		"one": {"metrics.skein.dev/Queue": "sum(jobs)", "metrics.skein.dev/twice": "a", "metrics.skein.dev/nan": "jobs / nothing"},
		"two": {"metrics.skein.dev/Queue": "sum(jobs)", "metrics.skein.dev/twice": "b"},
	} {
		if _, err := f.Admin.AutoscalingV2().HorizontalPodAutoscalers("default").Create(t.Context(), &autoscalingv2.HorizontalPodAutoscaler{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: annotations},
			Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
				MaxReplicas: 2, ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: name},
			},
		}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	_, _ = f.Admin.CoreV1().ServiceAccounts("default").Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}, metav1.CreateOptions{})
	for name, app := range map[string]string{"a": "shop", "silent": "shop", "other": "other"} {
		if _, err := f.Admin.CoreV1().Pods("default").Create(t.Context(), &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": app}},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	servertest.Eventually(t, "discovery has the groups", func() bool {
		_, lists, err := f.Admin.Discovery().ServerGroupsAndResources()
		return err == nil && slices.ContainsFunc(lists, func(l *metav1.APIResourceList) bool { return l.GroupVersion == "external.metrics.k8s.io/v1beta1" })
	})
	return f
}

func TestUpstreamsClientsGetMetricsByQueries(t *testing.T) {
	f := startWithObjects(t)
	mapper := restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(f.Admin.Discovery()))
	custom := customclient.NewForConfig(f.AdminConfig(t), mapper, customclient.NewAvailableAPIsGetter(f.Admin.Discovery()))
	external, all := externalclient.NewForConfigOrDie(f.AdminConfig(t)), labels.Everything()
	ofPods := func(series labels.Selector) string {
		list, err := custom.NamespacedMetrics("default").GetForObjects(schema.GroupKind{Kind: "Pod"}, labels.Set{"app": "shop"}.AsSelector(), "hits_per_second", series)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprint(len(list.Items), " pod: ", list.Items[0].DescribedObject.Name, "=", &list.Items[0].Value, ".")
	}
	ofObject := func(c customclient.MetricsInterface, kind, name, metric string) string {
		v, err := c.GetForObject(schema.ParseGroupKind(kind), name, metric, all)
		if err != nil {
			return err.Error()
		}
		return "=" + v.Value.String() + "."
	}
	ofOutside := func(namespace, metric string) string {
		list, err := external.NamespacedMetrics(namespace).List(metric, all)
		if err != nil {
			return err.Error()
		}
		return "=" + list.Items[0].Value.String() + "."
	}
	here := custom.NamespacedMetrics("default")
	for rule, c := range map[string]struct{ got, want string }{
		"the series of a selected pod are added up": {ofPods(all), "1 pod: a=3500m."},
		"series can be selected":                    {ofPods(labels.Set{"code": "500"}.AsSelector()), "1 pod: a=2."},
		"connections are those of all peers":        {ofObject(here, "Service", "shop", "connections"), "=7."},
		"what has no value is not 0":                {ofObject(here, "Service", "idle", "connections"), "returned no value"},
		"a sum needs no label":                      {ofObject(here, "Deployment.apps", "d", "Queue"), "=42."},
		"a namespace has metrics":                   {ofObject(custom.RootScopedMetrics(), "Namespace", "default", "Queue"), "=42."},
		"no annotation speaks for the cluster":      {ofObject(custom.RootScopedMetrics(), "Node", "n", "twice"), `{__name__="twice"} returned no value`},
		"an annotation names the query":             {ofOutside("default", "Queue"), "=42."},
		"but only in its namespace":                 {ofOutside("kube-system", "Queue"), `{__name__="queue"} returned no value`},
		"two queries for one name are refused":      {ofOutside("default", "twice"), "one and two have different queries"},
		"NaN and what overflows are no numbers":     {ofOutside("default", "nan"), "returned no value"},
		"a name is no query":                        {ofOutside("default", "a-b"), "annotation metrics.skein.dev/a-b"},
	} {
		if !strings.Contains(c.got, c.want) {
			t.Errorf("%s: got %q, want %q", rule, c.got, c.want)
		}
	}
}

func TestPrometheusAdaptersDefaultNamesWorkInBothVersions(t *testing.T) {
	f := startWithObjects(t)
	mapper := restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(f.Admin.Discovery()))
	ask := func(version, metric string) string {
		client, err := customclient.NewForVersionForConfig(f.AdminConfig(t), mapper, schema.GroupVersion{Group: "custom.metrics.k8s.io", Version: version})
		if err != nil {
			t.Fatal(err)
		}
		v, err := client.NamespacedMetrics("default").GetForObject(schema.GroupKind{Kind: "Pod"}, "a", metric, labels.Everything())
		if err != nil {
			return err.Error()
		}
		return v.Metric.Name + "=" + v.Value.String()
	}
	for metric, want := range map[string]string{"http_requests": "4", "process_cpu": "250m", "cpu_usage": "500m", "memory_usage_bytes": "9", "jobs": "6"} {
		for _, version := range []string{"v1beta1", "v1beta2"} {
			if got := ask(version, metric); got != metric+"="+want {
				t.Errorf("%s: got %q, want %s=%s", version, got, metric, want)
			}
		}
	}
	const adapter = `{"metadata":{"name":"v1beta2.custom.metrics.k8s.io"},"spec":{"group":"custom.metrics.k8s.io","version":"v1beta2",
		"groupPriorityMinimum":100,"versionPriority":100,"insecureSkipTLSVerify":true,"service":{"namespace":"default","name":"adapter"}}}`
	if _, err := f.Admin.Discovery().RESTClient().Post().AbsPath("/apis/apiregistration.k8s.io/v1/apiservices").Body([]byte(adapter)).DoRaw(t.Context()); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the older version does not hide an adapter of the newer", func() bool {
		return strings.Contains(ask("v1beta1", "jobs"), "another server is installed")
	})
}
