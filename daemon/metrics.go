package daemon

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"

	"skein.dev/skein/api/metrics"
	"skein.dev/skein/api/role"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/kubelet/server"
	"skein.dev/skein/proxy"
)

// listMetricsServices returns by which Services monitoring finds the metrics of components
// that are pods elsewhere.
func listMetricsServices(late *latePeer) []apiserver.MetricsService {
	on := func(name role.Name) func() []netip.Addr {
		return func() []netip.Addr { return late.listCandidates(name) }
	}
	return []apiserver.MetricsService{
		{Component: "kube-controller-manager", PortName: "https-metrics", Port: config.ControllersPort, Machines: on(role.Controllers)},
		{Component: "kube-scheduler", PortName: "https-metrics", Port: config.SchedulerPort, Machines: on(role.Scheduler)},
		{Component: "kube-proxy", PortName: "metrics", Port: proxy.MetricsPort, Machines: late.listNodeAddresses},
	}
}

// serveRoleMetrics serves health and metrics of scheduler and controllers until ctx ends.
// Nothing depends on them: where a port is taken there are none.
func serveRoleMetrics(ctx context.Context, cp *controlPlane, r *roles) error {
	var all sync.WaitGroup
	defer all.Wait()
	if r.scheduler != nil {
		all.Go(func() { serveComponent(ctx, cp, config.SchedulerPort, r.scheduler.newMetricsHandler()) })
	}
	if r.controllers != nil {
		all.Go(func() { serveComponent(ctx, cp, config.ControllersPort, r.controllers.newMetricsHandler()) })
	}
	<-ctx.Done()
	return nil
}

// serveComponent serves a component's health, which anybody may ask for, and its metrics.
func serveComponent(ctx context.Context, cp *controlPlane, port int, figures http.Handler) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort("", strconv.Itoa(port)))
	if err != nil {
		cp.log.WarnContext(ctx, "cannot open a component's metrics port", "err", err)
		return
	}
	cfg := newServingTLS(cp.API, cp.certs, identity.UseAPIServer)
	cfg.ClientAuth = tls.RequestClientCert
	mux, auth := http.NewServeMux(), newDelegatedAuth(cp)
	for _, path := range []string{"/healthz", "/livez", "/readyz"} {
		mux.HandleFunc("GET "+path, server.ServeOK)
	}
	mux.Handle("GET /metrics", server.RequireAuthorized(auth.authorizePath, figures))
	mux.Handle("GET /metrics/slis", server.RequireAuthorized(auth.authorizePath, metrics.NewSLIHandler()))
	if err := metrics.Serve(ctx, tls.NewListener(cp.clients.Limit(l), cfg), mux); err != nil {
		cp.log.WarnContext(ctx, "stopped serving a component's metrics", "err", err)
	}
}
