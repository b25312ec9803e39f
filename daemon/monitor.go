package daemon

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"sync"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/metadata/metadatainformer"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/history"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/custommetrics"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/monitor"
	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/proxy"
)

const (
	metricsDir  = "metrics" // in the data directory
	monitorUser = "system:skein-monitor"
)

// allowFunc is the API server's authorizer.
type allowFunc = func(context.Context, ...authorizer.Attributes) error

// newMonitorAPI makes what answers PromQL, and returns its paths of the API and what autoscalers ask.
func newMonitorAPI(enabled bool, all *history.Mesh, allow allowFunc) (handlers []apiserver.Handler, forAutoscalers custommetrics.Querier) {
	var h http.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "this peer runs with --monitoring=false", http.StatusNotFound)
	})
	if enabled {
		api := monitor.NewAPI(all, func(r *http.Request, namespace string) error { return authorizeQuery(r, namespace, allow) })
		h, forAutoscalers = api, adaptQuerier(api)
	}
	for _, path := range query.Paths() {
		handlers = append(handlers, apiserver.Handler{Path: path, Handler: h, Authorizes: true})
	}
	return handlers, forAutoscalers
}

func adaptQuerier(api *monitor.API) custommetrics.Querier {
	return func(ctx context.Context, namespace, expr string) ([]custommetrics.Sample, error) {
		found, err := api.Query(ctx, namespace, expr)
		samples := make([]custommetrics.Sample, len(found))
		for i, s := range found {
			samples[i] = custommetrics.Sample(s)
		}
		return samples, err
	}
}

// authorizeQuery lets those see the series of a namespace, or of all, who may see there what pods use.
func authorizeQuery(r *http.Request, namespace string, allow allowFunc) error {
	u, ok := request.UserFrom(r.Context())
	if !ok {
		return errors.New("the user is unknown")
	}
	if allow(r.Context(), authorizer.AttributesRecord{
		User: u, Verb: "list", Namespace: namespace, APIGroup: "metrics.k8s.io", APIVersion: "v1beta1", Resource: "pods", ResourceRequest: true,
	}) == nil {
		return nil
	}
	if namespace == "" {
		return fmt.Errorf("user %q may not list pods.metrics.k8s.io in all namespaces; query one namespace under /prometheus/namespaces/NAME", u.GetName())
	}
	return fmt.Errorf("user %q may not list pods.metrics.k8s.io in the namespace %q", u.GetName(), namespace)
}

// newRecorder makes what records the node's metrics. c has what full peers and workers differ in.
func newRecorder(ctx context.Context, n *node, c monitor.Config) (_ *monitor.Recorder, err error) {
	kits := n.newKits()
	if c.Kit, err = kits.makeKit(ctx, n.eventSource("monitor"), monitorUser); err != nil {
		return nil, err
	}
	if c.Operator.Client, err = dynamic.NewForConfig(kits.config(monitorUser)); err != nil {
		return nil, fmt.Errorf("make client for monitors: %w", err)
	}
	c.Dir, c.DataDir, c.Retention, c.MaxSeries = filepath.Join(n.DataDir, metricsDir), n.DataDir, n.History.MetricsRetention, n.History.MaxSeries
	c.Parts.Address, c.Parts.ProxyPort, c.Parts.DNSPort = n.listNodeAddresses()[0], proxy.MetricsPort, apiserver.DNSMetricsPort
	c.Parts.Kubelet = monitor.Served{Handler: http.HandlerFunc(n.kubelet.ServeMetrics), Port: n.NodePort}
	recorder, err := monitor.NewRecorder(c)
	if err != nil {
		return nil, err
	}
	recorder.Mount(n.historyAPI)
	return recorder, nil
}

// newPeerRecorder makes the recorder of a full peer.
func newPeerRecorder(ctx context.Context, cp *controlPlane, n *node, r *roles) (*monitor.Recorder, error) {
	c := monitor.Config{
		Mesh: cp.history, CheckClock: cp.store.CheckClock, Operator: operator.Access{Definitions: []cache.SharedIndexInformer{cp.api.Definitions()}},
		Parts: monitor.Parts{API: cp.api.Gatherer(), APIPort: cp.Port, Ingress: cp.ingressMetrics},
	}
	if r.scheduler != nil {
		c.Parts.Scheduler = monitor.Served{Handler: r.scheduler.newMetricsHandler(), Port: config.SchedulerPort}
	}
	if r.controllers != nil {
		c.Parts.Controllers = monitor.Served{Handler: r.controllers.newMetricsHandler(), Port: config.ControllersPort}
	}
	return newRecorder(ctx, n, c)
}

// newWorkerRecorder makes the recorder of a worker. Of CustomResourceDefinitions it may watch those of monitors, by name.
func newWorkerRecorder(ctx context.Context, n *node) (_ *monitor.Recorder, definitions []cache.SharedIndexInformer, err error) {
	client, err := metadata.NewForConfig(n.clientConfig(monitorUser))
	if err != nil {
		return nil, nil, fmt.Errorf("make client for the definitions of monitors: %w", err)
	}
	for _, resource := range []string{operator.ServiceMonitors, operator.PodMonitors} {
		definitions = append(definitions, metadatainformer.NewFilteredMetadataInformer(
			client, apiextensionsv1.SchemeGroupVersion.WithResource("customresourcedefinitions"), "", 0, nil, func(o *metav1.ListOptions) {
				o.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, resource+"."+operator.Group).String()
			}).Informer())
	}
	recorder, err := newRecorder(ctx, n, monitor.Config{Operator: operator.Access{Definitions: definitions}})
	return recorder, definitions, err
}

// watchMonitorDefinitions runs the informers that newWorkerRecorder has made until ctx ends.
func (w *worker) watchMonitorDefinitions(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for _, informer := range w.monitorDefinitions {
		running.Go(func() { informer.RunWithContext(ctx) })
	}
	<-ctx.Done()
	return nil
}
