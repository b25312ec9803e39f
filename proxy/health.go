package proxy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"skein.dev/skein/proxy/render"
)

// healthChecks serves the health checks of services (healthCheckNodePort), by
// which load balancers find the machines with endpoints, each on its own port.
// Only one goroutine may call its methods.
type healthChecks struct {
	listen  func(ctx context.Context, port uint16) (net.Listener, error)
	healthy func() bool // the proxy's own health
	log     *slog.Logger
	wg      sync.WaitGroup
	servers map[string]*healthServer // by the service's key
}

type healthServer struct {
	http           *http.Server
	port           uint16
	localEndpoints atomic.Int64
}

func newHealthChecks(c Config, log *slog.Logger, healthy func() bool) *healthChecks {
	return &healthChecks{listen: c.Listen, healthy: healthy, log: log, servers: map[string]*healthServer{}}
}

// updateHealthCheck starts, changes or, if ok is false, ends the check of a service. If
// the port is taken it logs a warning and tries again at the service's next
// change.
func (h *healthChecks) updateHealthCheck(ctx context.Context, key string, want render.Health, ok bool) {
	s := h.servers[key]
	if s != nil && (!ok || s.port != want.Port) {
		h.stopServer(s)
		delete(h.servers, key)
		s = nil
	}
	if !ok {
		return
	}
	if s == nil {
		l, err := h.listen(ctx, want.Port)
		if err != nil {
			h.log.WarnContext(ctx, "cannot serve the health check of a service", "service", key, "port", want.Port, "err", err)
			return
		}
		s = h.startServer(ctx, key, want.Port, l)
	}
	s.localEndpoints.Store(int64(want.Local))
}

func (h *healthChecks) startServer(ctx context.Context, key string, port uint16, l net.Listener) *healthServer {
	s := &healthServer{port: port}
	namespace, name, _ := strings.Cut(key, "/")
	s.http = &http.Server{
		ReadHeaderTimeout: 10 * time.Second,
		Handler:           http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { s.writeHealth(w, namespace, name, h.healthy()) }),
	}
	h.servers[key] = s
	h.wg.Go(func() {
		if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			h.log.WarnContext(ctx, "health check server of a service stopped", "service", key, "err", err)
		}
	})
	return s
}

// writeHealth writes the response of upstream's proxy.
func (s *healthServer) writeHealth(w http.ResponseWriter, namespace, name string, healthy bool) {
	local := s.localEndpoints.Load()
	body, err := json.Marshal(map[string]any{
		"service":        map[string]string{"namespace": namespace, "name": name},
		"localEndpoints": local, "serviceProxyHealthy": healthy,
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("X-Load-Balancing-Endpoint-Weight", strconv.FormatInt(local, 10))
	if local == 0 || !healthy {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_, _ = fmt.Fprintln(w, string(body)) // the client may be gone
}

func (h *healthChecks) stopServer(s *healthServer) {
	_ = s.http.Close() // connections that are open are cut
}

// closeAll ends all checks.
func (h *healthChecks) closeAll() {
	for key, s := range h.servers {
		h.stopServer(s)
		delete(h.servers, key)
	}
	h.wg.Wait()
}
