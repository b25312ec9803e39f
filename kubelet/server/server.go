// Package server serves the node API on port 10250: the API server and
// monitoring systems call it.
//
// Its invariant: no request is served before its sender has been authorized.
package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/metrics"
	"skein.dev/skein/kubelet/cgroup"
	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
)

// Pods gives the node API access to the kubelet's pods.
type Pods interface {
	// List returns the node's pods with their latest status.
	List() []*corev1.Pod
	// Find returns a pod by name; uid may be empty.
	Find(namespace, name string, uid types.UID) (*corev1.Pod, error)
	// ReadRuntime returns a pod's sandboxes and containers in the runtime, the
	// newest first.
	ReadRuntime(ctx context.Context, uid types.UID) ([]lifecycle.Sandbox, []lifecycle.Container, error)
	// VolumeStats returns how full the pods' volumes are. It answers in seconds, with
	// old figures for a file system that hangs.
	VolumeStats(ctx context.Context) map[types.UID][]stats.VolumeStats
}

// Config of a [Server].
type Config struct {
	Listen    string
	TLS       *tls.Config
	Authorize func(*http.Request) error
	Limit     func(net.Listener) net.Listener // nil: nothing bounds connections
	Runtime   *cri.Client
	Pods      Pods
	NodeName  string
	// RootDir is the kubelet's directory; its file system is the node's in
	// /stats/summary.
	RootDir string
	// LogDir has the containers' logs.
	LogDir string
	// Settings are shown at /configz, and say which paths are served.
	Settings configfile.Settings
	// Metrics has what the metrics of all components include; may be nil.
	Metrics *metrics.Common
	// Kubelet has the kubelet's own metrics, and Probes those of /metrics/probes.
	Kubelet, Probes metrics.Group
	// Cgroups are read for /metrics/cadvisor; nil: it has only what the runtime tells.
	// CgroupRoot is the parent of all pods' ones.
	Cgroups    *cgroup.Tree
	CgroupRoot string
	// ImportImages loads the images of a tar into the runtime and returns their
	// names; nil if the runtime cannot.
	ImportImages func(context.Context, io.Reader) ([]string, error)
	// TakeImage gets an image that was imported on another machine; nil if it cannot.
	TakeImage func(ctx context.Context, name string) error
	// History serves the paths below history.Path; may be nil.
	History http.Handler
	Log     *slog.Logger
}

// ErrUnauthenticated is returned, wrapped, by an Authorize that cannot identify
// the caller.
var ErrUnauthenticated = errors.New("caller is unknown")

// Server is the node API.
type Server struct {
	cfg     Config
	started time.Time
	metrics http.Handler
}

// New checks cfg. A nil Authorize refuses every request.
func New(cfg Config) (*Server, error) {
	if cfg.TLS == nil || cfg.Runtime == nil || cfg.Pods == nil {
		return nil, errors.New("node API: TLS, runtime and pods are required")
	}
	if cfg.Authorize == nil {
		cfg.Authorize = func(*http.Request) error { return errors.New("no authorizer is configured") }
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	configfile.SetDefaults(&cfg.Settings)
	s := &Server{cfg: cfg, started: time.Now()}
	s.metrics = cfg.Metrics.Handler(cfg.Kubelet, s.podCount(), s.containerCount(), s.nodeName(), s.certificateLife(), newVolumeMetrics(cfg.Pods.VolumeStats))
	return s, nil
}

// podCount returns the metric with the number of running pods.
func (s *Server) podCount() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "kubelet_running_pods", Help: "Number of pods that have a running pod sandbox",
	}, func() float64 {
		n := 0
		for _, p := range s.cfg.Pods.List() {
			if p.Status.Phase == corev1.PodRunning {
				n++
			}
		}
		return float64(n)
	})
}

// containerCount returns the metric with the number of running containers.
func (s *Server) containerCount() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "kubelet_running_containers", Help: "Number of containers currently running",
		ConstLabels: prometheus.Labels{"container_state": "running"},
	}, func() float64 {
		n := 0
		for _, p := range s.cfg.Pods.List() {
			for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses, p.Status.EphemeralContainerStatuses} {
				for i := range list {
					if list[i].State.Running != nil {
						n++
					}
				}
			}
		}
		return float64(n)
	})
}

// certificateLife returns the metric with the seconds until the serving certificate expires.
func (s *Server) certificateLife() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "kubelet_certificate_manager_server_ttl_seconds", Help: "Gauge of the shortest TTL (time-to-live) of the Kubelet's serving certificate. +INF if there is none.",
	}, func() float64 {
		get := s.cfg.TLS.GetCertificate
		if get == nil {
			return math.Inf(1)
		}
		c, err := get(&tls.ClientHelloInfo{})
		if err != nil {
			return math.Inf(1)
		}
		leaf, err := x509.ParseCertificate(c.Certificate[0])
		if err != nil {
			return math.Inf(1)
		}
		return time.Until(leaf.NotAfter).Seconds()
	})
}

// nodeName returns the metric whose label is the node's name.
func (s *Server) nodeName() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "kubelet_node_name", Help: "The node's name. The count is always 1.", ConstLabels: prometheus.Labels{"node": s.cfg.NodeName},
	}, func() float64 { return 1 })
}

// Handler returns the API's handler. It authorizes every request.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /pods", s.servePods)
	mux.HandleFunc("GET /pods/{$}", s.servePods)
	s.MountMetrics(mux)
	mux.HandleFunc("GET /stats/summary", s.serveSummary)
	mux.HandleFunc("POST /images", s.serveImageImport)
	s.mountDebugging(mux)
	if s.cfg.History != nil {
		mux.Handle("POST "+history.Path, s.cfg.History)
	}
	mux.HandleFunc("GET /healthz", ServeOK)
	return RequireAuthorized(s.cfg.Authorize, mux)
}

// MountMetrics adds /metrics and the paths below it, without authorization.
func (s *Server) MountMetrics(mux *http.ServeMux) {
	mux.Handle("GET /metrics", s.metrics)
	mux.Handle("GET /metrics/slis", metrics.NewSLIHandler())
	mux.Handle("GET /metrics/probes", metrics.NewHandler(s.cfg.Probes))
	mux.HandleFunc("GET /metrics/resource", s.serveResourceMetrics)
	mux.HandleFunc("GET /metrics/cadvisor", s.serveCadvisor)
}

// ServeOK says that the component answers.
func ServeOK(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok")) }

// RequireAuthorized passes requests on to next if authorize returns nil.
func RequireAuthorized(authorize func(*http.Request) error, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := authorize(r)
		if errors.Is(err, ErrUnauthenticated) {
			http.Error(w, "Unauthorized: "+err.Error(), http.StatusUnauthorized)
			return
		}
		if err != nil {
			http.Error(w, "Forbidden: "+err.Error(), http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// Run serves until ctx ends, and then closes all connections, open streams too.
func (s *Server) Run(ctx context.Context) error {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", s.cfg.Listen)
	if err != nil {
		return fmt.Errorf("listen for the node API: %w", err)
	}
	if s.cfg.Limit != nil {
		l = s.cfg.Limit(l)
	}
	cfg := s.cfg.TLS.Clone()
	cfg.NextProtos = []string{"http/1.1"} // upgrades of streams need it
	srv := &http.Server{
		Handler: s.Handler(), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 90 * time.Second,
		ErrorLog:    slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelDebug),
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
	done := make(chan error, 1)
	go func() { done <- srv.Serve(tls.NewListener(l, cfg)) }()
	select {
	case err := <-done:
		return fmt.Errorf("serve the node API: %w", err)
	case <-ctx.Done():
	}
	if err := srv.Close(); err != nil {
		s.cfg.Log.DebugContext(ctx, "node API closed", "err", err)
	}
	if err := <-done; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the node API: %w", err)
	}
	return nil
}

// servePods serves the list of pods.
func (s *Server) servePods(w http.ResponseWriter, _ *http.Request) {
	list := corev1.PodList{TypeMeta: metav1.TypeMeta{Kind: "PodList", APIVersion: "v1"}, Items: []corev1.Pod{}}
	for _, p := range s.cfg.Pods.List() {
		list.Items = append(list.Items, *p)
	}
	writeJSON(w, list)
}

// serveImageImport loads the images of the tar in the request's body, or gets the one of
// the parameter "name" from another machine on which it was imported. It returns their
// names. Upstream's node API does not have it.
func (s *Server) serveImageImport(w http.ResponseWriter, r *http.Request) {
	if name := r.URL.Query().Get("name"); name != "" && s.cfg.TakeImage != nil {
		if err := s.cfg.TakeImage(r.Context(), name); err != nil {
			http.Error(w, err.Error(), http.StatusUnprocessableEntity)
			return
		}
		writeJSON(w, []string{name})
		return
	}
	if s.cfg.ImportImages == nil {
		http.Error(w, "this node's container runtime does not support importing images", http.StatusNotImplemented)
		return
	}
	names, err := s.cfg.ImportImages(r.Context(), r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
		return
	}
	writeJSON(w, names)
}

func writeJSON(w http.ResponseWriter, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(b) // the caller has gone
}

// findPod returns the pod that the request's path names, with its sandboxes and
// containers.
func (s *Server) findPod(r *http.Request) (*corev1.Pod, []lifecycle.Sandbox, []lifecycle.Container, error) {
	pod, err := s.cfg.Pods.Find(r.PathValue("namespace"), r.PathValue("pod"), types.UID(r.PathValue("uid")))
	if err != nil {
		return nil, nil, nil, err
	}
	sandboxes, containers, err := s.cfg.Pods.ReadRuntime(r.Context(), pod.UID)
	return pod, sandboxes, containers, err
}

// findRunningContainer returns the running container that the request's path names.
func (s *Server) findRunningContainer(r *http.Request) (*lifecycle.Container, error) {
	name := r.PathValue("container")
	_, _, containers, err := s.findPod(r)
	if err != nil {
		return nil, err
	}
	for i := range containers {
		if c := &containers[i]; c.Name == name && c.State == lifecycle.Running {
			return c, nil
		}
	}
	return nil, fmt.Errorf("container not found (%q)", name)
}
