package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/metrics"
	"skein.dev/skein/api/role"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/kubelet/server"
	"skein.dev/skein/proxy"
)

// metricsServices returns by which Services monitoring finds the metrics of components
// that are pods elsewhere.
func (p *peer) metricsServices() []apiserver.MetricsService {
	on := func(name role.Name) func() []netip.Addr {
		return func() []netip.Addr {
			return p.membership.AddressesWhere(func(r *v1alpha1.Peer) bool { return !slices.Contains(roster.RolesOf(r), name) })
		}
	}
	return []apiserver.MetricsService{
		{Component: "kube-controller-manager", PortName: "https-metrics", Port: config.ControllersPort, Machines: on(role.Controllers)},
		{Component: "kube-scheduler", PortName: "https-metrics", Port: config.SchedulerPort, Machines: on(role.Scheduler)},
		{Component: "kube-proxy", PortName: "metrics", Port: proxy.MetricsPort, Machines: func() []netip.Addr { return p.membership.NodeAddresses() }},
	}
}

// serveRoleMetrics serves health and metrics of scheduler and controllers until ctx ends.
// Nothing depends on them: where a port is taken there are none.
func (p *peer) serveRoleMetrics(ctx context.Context) error {
	var all sync.WaitGroup
	defer all.Wait()
	if p.sched != nil {
		all.Go(func() { p.serveComponent(ctx, config.SchedulerPort, p.schedMetrics.Handler(p.sched.Metrics())) })
	}
	if p.control != nil {
		all.Go(func() { p.serveComponent(ctx, config.ControllersPort, p.controlMetrics.Handler(p.control.Metrics())) })
	}
	<-ctx.Done()
	return nil
}

// serveComponent serves a component's health, which anybody may ask for, and its metrics.
func (p *peer) serveComponent(ctx context.Context, port int, figures http.Handler) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort("", strconv.Itoa(port)))
	if err != nil {
		p.log.WarnContext(ctx, "monitoring does not find a component on this peer", "err", err)
		return
	}
	cfg := p.toClients(identity.UseAPIServer)
	cfg.ClientAuth = tls.RequestClientCert
	mux := http.NewServeMux()
	for _, path := range []string{"/healthz", "/livez", "/readyz"} {
		mux.HandleFunc("GET "+path, server.ServeOK)
	}
	mux.Handle("GET /metrics", server.RequireAuthorized(p.authorizePath, figures))
	mux.Handle("GET /metrics/slis", server.RequireAuthorized(p.authorizePath, metrics.NewSLIHandler()))
	if err := metrics.Serve(ctx, tls.NewListener(p.clients.Limit(l), cfg), mux); err != nil {
		p.log.WarnContext(ctx, "monitoring no longer finds a component on this peer", "err", err)
	}
}

// authorizePath decides about a request to a component as upstream's do: by certificate or
// token, and by the caller's rights on the path, which are those on the API server's.
func (p *peer) authorizePath(r *http.Request) error {
	u, err := p.identifyClient(r)
	if err != nil {
		return err
	}
	return p.api.Allow(r.Context(), authorizer.AttributesRecord{User: u, Verb: "get", Path: r.URL.Path})
}

// identifyClient returns the user whose certificate or token a request carries.
func (p *peer) identifyClient(r *http.Request) (user.Info, error) {
	u, err := p.api.Identify(r)
	if errors.Is(err, apiserver.ErrUnauthenticated) {
		return nil, fmt.Errorf("%w: %w", server.ErrUnauthenticated, err)
	}
	if err != nil {
		return nil, err
	}
	p.knowClient(r.RemoteAddr, u)
	return u, nil
}
