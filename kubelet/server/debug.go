package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
)

// mountDebugging adds the paths that lead into pods and the machine, as far as
// enableDebuggingHandlers and enableSystemLogHandler allow.
func (s *Server) mountDebugging(mux *http.ServeMux) {
	handle := func(pattern string, enabled *bool, h http.HandlerFunc) {
		if !*s.cfg.Settings.EnableDebuggingHandlers || !*enabled {
			h = func(w http.ResponseWriter, _ *http.Request) {
				http.Error(w, "Debug endpoints are disabled.", http.StatusMethodNotAllowed)
			}
		}
		mux.Handle(pattern, h)
	}
	always := new(true)
	handle("GET /logs/", s.cfg.Settings.EnableSystemLogHandler, s.serveMachineLogs)
	handle("GET /configz", always, s.serveSettings)
	handle("GET /runningpods", always, s.serveRunningPods)
	handle("GET /runningpods/{$}", always, s.serveRunningPods)
	handle("POST /checkpoint/{namespace}/{pod}/{container}", always, s.serveCheckpoint)
	handle("GET /containerLogs/{namespace}/{pod}/{container}", always, s.serveLogs)
	for _, uid := range []string{"", "/{uid}"} {
		handle("/exec/{namespace}/{pod}"+uid+"/{container}", always, s.serveExec)
		handle("/attach/{namespace}/{pod}"+uid+"/{container}", always, s.serveAttach)
		handle("/portForward/{namespace}/{pod}"+uid, always, s.servePortForward)
	}
}

// serveSettings serves /configz: the settings that hold, without what may be passwords.
func (s *Server) serveSettings(w http.ResponseWriter, _ *http.Request) {
	shown := s.cfg.Settings.DeepCopy()
	for name := range shown.StaticPodURLHeader {
		shown.StaticPodURLHeader[name] = []string{"<masked>"}
	}
	shown.StaticPodURL = ""
	if u, err := url.Parse(s.cfg.Settings.StaticPodURL); err == nil { // a token may be the user's name, or in the query
		shown.StaticPodURL = (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
	}
	writeJSON(w, map[string]any{"kubeletconfig": shown})
}

// serveRunningPods serves the pods of which the runtime runs a container, whether the
// kubelet wants them or not. They have only names and images.
func (s *Server) serveRunningPods(w http.ResponseWriter, r *http.Request) {
	running, err := s.cfg.Runtime.ListContainers(r.Context(), &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{
		LabelSelector: map[string]string{cri.LabelNode: s.cfg.NodeName},
	}})
	if err != nil {
		http.Error(w, cri.ErrorMessage(err), http.StatusInternalServerError)
		return
	}
	pods := map[string]corev1.Pod{}
	for _, c := range running.Containers {
		if c.State != runtimeapi.ContainerState_CONTAINER_RUNNING {
			continue
		}
		uid := c.Labels[cri.LabelPodUID]
		pod := pods[uid]
		pod.Name, pod.Namespace, pod.UID = c.Labels[cri.LabelPodName], c.Labels[cri.LabelPodNamespace], types.UID(uid)
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{
			Name: c.Labels[cri.LabelContainerName], Image: cmp.Or(c.GetImage().GetUserSpecifiedImage(), c.GetImage().GetImage()),
		})
		pods[uid] = pod
	}
	list := corev1.PodList{TypeMeta: metav1.TypeMeta{Kind: "PodList", APIVersion: "v1"}, Items: []corev1.Pod{}}
	for _, uid := range slices.Sorted(maps.Keys(pods)) {
		list.Items = append(list.Items, pods[uid])
	}
	writeJSON(w, list)
}

// serveCheckpoint has the runtime write a running container's memory and files into an
// archive, and answers with its path. The parameter timeout is in seconds.
func (s *Server) serveCheckpoint(w http.ResponseWriter, r *http.Request) {
	c, err := s.findRunningContainer(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	given := append([]string{"0"}, r.URL.Query()["timeout"]...)
	seconds, err := strconv.ParseUint(given[len(given)-1], 10, 31)
	if err != nil {
		http.Error(w, "cannot parse value of timeout parameter", http.StatusBadRequest)
		return
	}
	timeout := cmp.Or(time.Duration(seconds)*time.Second, s.cfg.Settings.RuntimeRequestTimeout.Duration)
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	namespace, pod, dir := r.PathValue("namespace"), r.PathValue("pod"), filepath.Join(s.cfg.RootDir, "checkpoints")
	archive := filepath.Join(dir, fmt.Sprintf("checkpoint-%s_%s-%s-%s.tar", pod, namespace, c.Name, time.Now().Format(time.RFC3339)))
	if err = os.MkdirAll(dir, 0o700); err == nil { // archives hold the secrets in a container's memory
		_, err = s.cfg.Runtime.CheckpointContainer(ctx, &runtimeapi.CheckpointContainerRequest{ContainerId: c.ID, Location: archive, Timeout: int64(timeout / time.Second)})
	}
	if err != nil {
		http.Error(w, fmt.Sprintf("checkpointing of %s/%s/%s failed (%s)", namespace, pod, c.Name, cri.ErrorMessage(err)), http.StatusInternalServerError)
		return
	}
	writeJSON(w, map[string][]string{"items": {archive}})
}
