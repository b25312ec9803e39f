package kubelet

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"time"

	"skein.dev/skein/kubelet/server"
)

// serveHealthz answers /healthz without TLS at healthzPort, if that is set, until ctx ends.
// Health checkers of nodes ask there. Pods run without it.
func (k *Kubelet) serveHealthz(ctx context.Context) {
	port := *k.cfg.Settings.HealthzPort
	if port == 0 {
		return
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", server.ServeOK)
	s := &http.Server{Addr: net.JoinHostPort(k.cfg.Settings.HealthzBindAddress, strconv.Itoa(int(port))), Handler: mux, ReadTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { _ = s.Close() })() // its clients see it
	if err := s.ListenAndServe(); ctx.Err() == nil {
		k.log.WarnContext(ctx, "cannot serve healthzPort", "err", err)
	}
}
