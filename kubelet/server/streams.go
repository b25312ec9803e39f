package server

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/util/proxy"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/lifecycle"
)

// wantsStream reports whether the query asks for a stream. The API server calls
// the streams input, output and error; other clients use kubectl's names.
func wantsStream(q url.Values, names ...string) bool {
	for _, n := range names {
		if v := q.Get(n); v == "1" || v == "true" {
			return true
		}
	}
	return false
}

func (s *Server) serveExec(w http.ResponseWriter, r *http.Request) {
	c, err := s.findRunningContainer(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	q := r.URL.Query()
	req := &runtimeapi.ExecRequest{
		ContainerId: c.ID, Cmd: q["command"], Tty: wantsStream(q, "tty"),
		Stdin: wantsStream(q, "input", "stdin"), Stdout: wantsStream(q, "output", "stdout"), Stderr: wantsStream(q, "error", "stderr"),
	}
	req.Stderr = req.Stderr && !req.Tty // a terminal has one output
	if len(req.Cmd) == 0 || (!req.Stdin && !req.Stdout && !req.Stderr) {
		http.Error(w, "you must specify a command and at least 1 of stdin, stdout, stderr", http.StatusBadRequest)
		return
	}
	resp, err := s.cfg.Runtime.RuntimeServiceClient.Exec(r.Context(), req)
	s.proxyStream(w, r, resp.GetUrl(), err)
}

func (s *Server) serveAttach(w http.ResponseWriter, r *http.Request) {
	c, err := s.findRunningContainer(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	q := r.URL.Query()
	req := &runtimeapi.AttachRequest{
		ContainerId: c.ID, Tty: wantsStream(q, "tty"),
		Stdin: wantsStream(q, "input", "stdin"), Stdout: wantsStream(q, "output", "stdout"), Stderr: wantsStream(q, "error", "stderr"),
	}
	req.Stderr = req.Stderr && !req.Tty
	resp, err := s.cfg.Runtime.Attach(r.Context(), req)
	s.proxyStream(w, r, resp.GetUrl(), err)
}

func (s *Server) servePortForward(w http.ResponseWriter, r *http.Request) {
	_, sandboxes, _, err := s.findPod(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	live := findReadySandbox(sandboxes)
	if live == nil {
		http.Error(w, "pod is not running", http.StatusNotFound)
		return
	}
	req := &runtimeapi.PortForwardRequest{PodSandboxId: live.ID}
	for _, list := range r.URL.Query()["port"] {
		for p := range strings.SplitSeq(list, ",") {
			n, err := strconv.ParseUint(p, 10, 16)
			if err != nil || n == 0 {
				http.Error(w, "bad port "+p, http.StatusBadRequest)
				return
			}
			req.Port = append(req.Port, int32(n))
		}
	}
	resp, err := s.cfg.Runtime.PortForward(r.Context(), req)
	s.proxyStream(w, r, resp.GetUrl(), err)
}

// findReadySandbox returns the ready sandbox, or nil.
func findReadySandbox(list []lifecycle.Sandbox) *lifecycle.Sandbox {
	for i := range list {
		if list[i].Ready {
			return &list[i]
		}
	}
	return nil
}

// responder reports the errors of a connection that could not be passed on.
type responder struct{}

// Error implements proxy.ErrorResponder.
func (responder) Error(w http.ResponseWriter, _ *http.Request, err error) {
	http.Error(w, err.Error(), http.StatusInternalServerError)
}

// proxyStream passes the connection on to the runtime's streaming server at
// target.
func (s *Server) proxyStream(w http.ResponseWriter, r *http.Request, target string, err error) {
	if err != nil {
		http.Error(w, status.Convert(err).Message(), http.StatusInternalServerError)
		return
	}
	u, err := url.Parse(target)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	proxy.NewUpgradeAwareHandler(u, nil, false, true, responder{}).ServeHTTP(w, r)
}
