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

// makeMonitorAPI makes what answers PromQL, and returns its paths of the API and what autoscalers ask.
func (p *peer) makeMonitorAPI() (handlers []apiserver.Handler, forAutoscalers custommetrics.Querier) {
	var h http.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "this peer runs with --monitoring=false", http.StatusNotFound)
	})
	if p.History.Monitoring {
		p.monitorAPI = monitor.NewAPI(p.history, p.authorizeQuery)
		h, forAutoscalers = p.monitorAPI, p.queryMetrics
	}
	for _, path := range query.Paths() {
		handlers = append(handlers, apiserver.Handler{Path: path, Handler: h, Authorizes: true})
	}
	return handlers, forAutoscalers
}

func (p *peer) queryMetrics(ctx context.Context, namespace, expr string) ([]custommetrics.Sample, error) {
	found, err := p.monitorAPI.Query(ctx, namespace, expr)
	samples := make([]custommetrics.Sample, len(found))
	for i, s := range found {
		samples[i] = custommetrics.Sample(s)
	}
	return samples, err
}

// authorizeQuery lets those see the series of a namespace, or of all, who may see there what pods use.
func (p *peer) authorizeQuery(r *http.Request, namespace string) error {
	u, ok := request.UserFrom(r.Context())
	if !ok {
		return errors.New("the user is unknown")
	}
	if p.api.Allow(r.Context(), authorizer.AttributesRecord{
		User: u, Verb: "list", Namespace: namespace, APIGroup: "metrics.k8s.io", APIVersion: "v1beta1", Resource: "pods", ResourceRequest: true,
	}) == nil {
		return nil
	}
	if namespace == "" {
		return fmt.Errorf("user %q may not list pods.metrics.k8s.io in all namespaces; the series of one are below /prometheus/namespaces/NAME", u.GetName())
	}
	return fmt.Errorf("user %q may not list pods.metrics.k8s.io in the namespace %q", u.GetName(), namespace)
}

// makeRecorder makes what records the node's metrics. c has what full peers and workers differ in.
func (n *node) makeRecorder(ctx context.Context, kits *kits, c monitor.Config) (err error) {
	if c.Kit, err = kits.makeKit(ctx, n.eventSource("monitor"), monitorUser); err != nil {
		return err
	}
	if c.Operator.Client, err = dynamic.NewForConfig(kits.config(monitorUser)); err != nil {
		return fmt.Errorf("make client for monitors: %w", err)
	}
	c.Dir, c.DataDir, c.Retention, c.MaxSeries = filepath.Join(n.DataDir, metricsDir), n.DataDir, n.History.MetricsRetention, n.History.MaxSeries
	c.Parts.Address, c.Parts.ProxyPort, c.Parts.DNSPort = n.listNodeAddresses()[0], proxy.MetricsPort, apiserver.DNSMetricsPort
	c.Parts.Kubelet = monitor.Served{Handler: http.HandlerFunc(n.kubelet.ServeMetrics), Port: n.NodePort}
	if n.recorder, err = monitor.NewRecorder(c); err != nil {
		return err
	}
	n.recorder.Mount(&n.historyAPI)
	return nil
}

// makeMonitor makes the recorder of a full peer.
func (p *peer) makeMonitor(ctx context.Context) error {
	if !p.History.Monitoring || p.APIOnly() {
		return nil
	}
	c := monitor.Config{
		Mesh: p.history, CheckClock: p.store.CheckClock, Operator: operator.Access{Definitions: []cache.SharedIndexInformer{p.api.Definitions()}},
		Parts: monitor.Parts{API: p.api.Gatherer(), APIPort: p.Port, Ingress: p.ingressMetrics},
	}
	if p.sched != nil {
		c.Parts.Scheduler = monitor.Served{Handler: p.schedMetrics.Handler(p.sched.Metrics()), Port: config.SchedulerPort}
	}
	if p.control != nil {
		c.Parts.Controllers = monitor.Served{Handler: p.controlMetrics.Handler(p.control.Metrics()), Port: config.ControllersPort}
	}
	return p.makeRecorder(ctx, p.newKits(), c)
}

// makeMonitor makes the recorder of a worker. Of CustomResourceDefinitions it may watch those of monitors, by name.
func (w *worker) makeMonitor(ctx context.Context) error {
	if !w.History.Monitoring {
		return nil
	}
	client, err := metadata.NewForConfig(w.clientConfig(monitorUser))
	if err != nil {
		return fmt.Errorf("make client for the definitions of monitors: %w", err)
	}
	for _, resource := range []string{operator.ServiceMonitors, operator.PodMonitors} {
		w.monitorDefinitions = append(w.monitorDefinitions, metadatainformer.NewFilteredMetadataInformer(
			client, apiextensionsv1.SchemeGroupVersion.WithResource("customresourcedefinitions"), "", 0, nil, func(o *metav1.ListOptions) {
				o.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, resource+"."+operator.Group).String()
			}).Informer())
	}
	return w.makeRecorder(ctx, w.newKits(), monitor.Config{Operator: operator.Access{Definitions: w.monitorDefinitions}})
}

// watchMonitorDefinitions runs the informers that makeMonitor has made until ctx ends.
func (w *worker) watchMonitorDefinitions(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for _, informer := range w.monitorDefinitions {
		running.Go(func() { informer.RunWithContext(ctx) })
	}
	<-ctx.Done()
	return nil
}
