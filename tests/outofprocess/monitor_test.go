package outofprocess_test

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	extensions "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/metadata/metadatainformer"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/history/historytest"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/monitor"
	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/query"
)

// createMonitoring makes an object of prometheus-operator's, after the definition of its kind.
func createMonitoring(t *testing.T, api *servertest.Server, kind string, spec map[string]any) {
	t.Helper()
	plural := strings.ToLower(kind) + "s"
	_, err := extensions.NewForConfigOrDie(api.AdminConfig(t)).ApiextensionsV1().CustomResourceDefinitions().Create(t.Context(), &apiextensionsv1.CustomResourceDefinition{
		ObjectMeta: metav1.ObjectMeta{Name: plural + "." + operator.Group},
		Spec: apiextensionsv1.CustomResourceDefinitionSpec{
			Group: operator.Group, Scope: apiextensionsv1.NamespaceScoped, Names: apiextensionsv1.CustomResourceDefinitionNames{Plural: plural, Kind: kind},
			Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Storage: true, Schema: &apiextensionsv1.CustomResourceValidation{
				OpenAPIV3Schema: &apiextensionsv1.JSONSchemaProps{Type: "object", XPreserveUnknownFields: new(true)},
			}}},
		},
	}, metav1.CreateOptions{})
	check(t, err)
	objects := dynamic.NewForConfigOrDie(api.AdminConfig(t)).Resource(schema.GroupVersionResource{Group: operator.Group, Version: "v1", Resource: plural})
	servertest.Eventually(t, "the kind is served", func() bool {
		_, err := objects.Namespace("default").Create(t.Context(), &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": operator.Group + "/v1", "kind": kind, "metadata": map[string]any{"name": "web"}, "spec": spec,
		}}, metav1.CreateOptions{})
		return err == nil
	})
}

func TestPodsAreScrapedAndRulesEvaluatedFromAnAPIApart(t *testing.T) {
	t.Parallel() // it waits for scrapes
	const user = "system:skein-monitor"
	network := &historytest.Network{}
	mesh := network.Mesh("n1", membertest.New("n1"))
	promQL := monitor.NewAPI(mesh, func(*http.Request, string) error { return nil })
	api := servertest.Start(t, func(c *apiserver.Config) {
		for _, path := range query.Paths() {
			c.Handlers = append(c.Handlers, apiserver.Handler{Path: path, Handler: promQL, Authorizes: true})
		}
	})
	kit := informed(api.Kit(t, "n1", "monitor", user))
	access := operator.Access{Client: dynamic.NewForConfigOrDie(api.Witnessed(t, user))}
	for _, kind := range []struct{ resource, reader string }{{operator.PodMonitors, peerid.WorkersGroup}, {operator.PrometheusRules, "system:masters"}} {
		client := metadata.NewForConfigOrDie(api.Witnessed(t, "somebody", kind.reader))
		informer := metadatainformer.NewFilteredMetadataInformer(client, apiextensionsv1.SchemeGroupVersion.WithResource("customresourcedefinitions"), "", 0, cache.Indexers{},
			func(o *metav1.ListOptions) { o.FieldSelector = "metadata.name=" + kind.resource + "." + operator.Group }).Informer()
		access.Definitions = append(access.Definitions, informer)
		go informer.RunWithContext(t.Context())
	}
	recorder, err := monitor.NewRecorder(monitor.Config{Kit: kit, Operator: access, Mesh: mesh, Dir: t.TempDir()})
	check(t, err)
	nodeAPI := http.NewServeMux()
	recorder.Mount(nodeAPI)
	network.Serve("n1", nodeAPI)
	run(t, kit.Informers, recorder.Run)

	exposer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "# TYPE geese gauge\ngeese 7\n")
	}))
	defer exposer.Close()
	pod := servertest.Pod("web", nil, nil)
	pod.Spec.NodeName, pod.Spec.Containers[0].Ports = "n1", []corev1.ContainerPort{{Name: "http", ContainerPort: int32(exposer.Listener.Addr().(*net.TCPAddr).Port)}}
	servertest.NewAccount(t, api.Admin, "default")
	pod, err = api.Admin.CoreV1().Pods("default").Create(t.Context(), pod, metav1.CreateOptions{})
	check(t, err)
	pod.Status.Phase, pod.Status.PodIP = corev1.PodRunning, "127.0.0.1"
	_, err = api.Admin.CoreV1().Pods("default").UpdateStatus(t.Context(), pod, metav1.UpdateOptions{})
	check(t, err)
	createMonitoring(t, api, "PodMonitor", map[string]any{"podMetricsEndpoints": []any{map[string]any{"port": "http", "basicAuth": map[string]any{}}}})
	createMonitoring(t, api, "PrometheusRule", map[string]any{"groups": []any{map[string]any{"name": "g", "rules": []any{map[string]any{"alert": "Always", "expr": "vector(1)"}}}}})

	nobody := api.Client(t, api.User(t, "nobody")).CoreV1().RESTClient() // the handler decides, not RBAC
	for path, want := range map[string]string{
		"/api/v1/query?query=geese":                     `"job":"default/web","namespace":"default","node":"n1","pod":"web"}`,
		"/api/v1/label/__name__/values":                 `"node_cpu_usage_seconds_total"`,
		"/api/v1/metadata?metric=geese":                 `{"geese":[{"type":"gauge"`,
		"/prometheus/namespaces/default/api/v1/targets": `"scrapePool":"podMonitor/default/web/0"`,
		"/prometheus/namespaces/default/api/v1/alerts":  `"alertname":"Always","namespace":"default"`,
		"/prometheus/namespaces/other/api/v1/rules":     `{"groups":[]}`,
	} {
		servertest.Eventually(t, path+" has "+want, func() bool {
			got, _ := nobody.Get().RequestURI(path).DoRaw(t.Context())
			return strings.Contains(string(got), want)
		})
	}
	servertest.Eventually(t, "an event about the field that has no effect", func() bool {
		all, err := api.Admin.CoreV1().Events("default").List(t.Context(), metav1.ListOptions{})
		return err == nil && slices.ContainsFunc(all.Items, func(e corev1.Event) bool { return strings.Contains(e.Message, "no effect: basicAuth") })
	})
	only(t, kit.Client, slices.Concat(recording(), reading("/pods", "/services", "/nodes",
		operator.Group+"/servicemonitors", operator.Group+"/podmonitors", operator.Group+"/prometheusrules"))...)
}
