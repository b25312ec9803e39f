package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	internalapi "k8s.io/cri-api/pkg/apis"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	crilogs "k8s.io/cri-client/pkg/logs"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/spec"
)

// logQuery holds the options of a request for logs.
type logQuery struct {
	options  crilogs.LogOptions
	previous bool
	stream   string
}

// parseLogQuery reads the options from a URL's query; their names are those of
// PodLogOptions. It may change q.
func parseLogQuery(q url.Values, now time.Time) (logQuery, error) {
	var out logQuery
	var errs []error
	switch tail := q.Get("tail"); tail { // the older name of tailLines
	case "":
	case "all":
		q.Del("tailLines")
	default:
		q.Set("tailLines", tail)
	}
	flag := func(name string) (isOn bool) {
		values := q[name]
		_ = runtime.Convert_Slice_string_To_bool(&values, &isOn, nil) // never fails
		return isOn
	}
	num := func(name string, least int64) *int64 {
		v := q.Get(name)
		if v == "" {
			return nil
		}
		n, err := strconv.ParseInt(v, 10, 64)
		if err == nil && n < least {
			err = fmt.Errorf("must be at least %d", least)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		}
		return &n
	}
	out.previous = flag("previous")
	out.options.Follow, out.options.Timestamp = flag("follow"), flag("timestamps")
	out.options.TailLines, out.options.LimitBytes = num("tailLines", 0), num("limitBytes", 1)
	if n := num("sinceSeconds", 1); n != nil {
		out.options.Since = now.Add(-time.Duration(*n) * time.Second)
	}
	if v := q.Get("sinceTime"); v != "" {
		t, err := time.Parse(time.RFC3339, v)
		if err != nil {
			errs = append(errs, fmt.Errorf("sinceTime: %w", err))
		}
		if q.Get("sinceSeconds") != "" {
			errs = append(errs, errors.New("at most one of sinceTime and sinceSeconds may be given"))
		}
		out.options.Since = t
	}
	out.stream = q.Get("stream")
	return out, errors.Join(errs...)
}

// serveLogs serves the log of a container.
func (s *Server) serveLogs(w http.ResponseWriter, r *http.Request) {
	query, err := parseLogQuery(r.URL.Query(), time.Now())
	if err != nil {
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
		return
	}
	pod, _, containers, err := s.findPod(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	name := r.PathValue("container")
	if spec.Container(pod, name) == nil {
		http.Error(w, fmt.Sprintf("container %q not found in pod %q", name, pod.Name), http.StatusNotFound)
		return
	}
	c, err := pickContainer(pod, containers, name, query.previous)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	st, err := s.cfg.Runtime.ContainerStatus(r.Context(), &runtimeapi.ContainerStatusRequest{ContainerId: c.ID})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	out := &flushingWriter{w: w}
	w.Header().Set("Content-Type", "text/plain")
	stdout, stderr := io.Writer(out), io.Writer(out)
	switch query.stream {
	case corev1.LogStreamStdout:
		stderr = io.Discard
	case corev1.LogStreamStderr:
		stdout = io.Discard
	}
	err = crilogs.ReadLogs(r.Context(), st.Status.LogPath, c.ID, &query.options, statusReader{client: s.cfg.Runtime}, stdout, stderr)
	if errors.Is(err, os.ErrNotExist) || err == nil || r.Context().Err() != nil {
		return
	}
	if !out.wrote {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// pickContainer returns the newest container of that name, or the one before it
// if previous is set.
func pickContainer(pod *corev1.Pod, containers []lifecycle.Container, name string, previous bool) (*lifecycle.Container, error) {
	var found []*lifecycle.Container
	for i := range containers {
		if c := &containers[i]; c.Name == name && c.State != lifecycle.Created {
			found = append(found, c)
		}
	}
	if previous {
		found = found[min(1, len(found)):]
		if len(found) == 0 {
			return nil, fmt.Errorf("previous terminated container %q in pod %q not found", name, pod.Name)
		}
	}
	if len(found) > 0 {
		return found[0], nil
	}
	reason := lifecycle.ReasonContainerCreating
	for _, st := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses, pod.Status.EphemeralContainerStatuses) {
		if st.Name == name && st.State.Waiting != nil {
			reason = st.State.Waiting.Reason
		}
	}
	return nil, fmt.Errorf("container %q in pod %q is waiting to start: %s", name, pod.Name, reason)
}

// flushingWriter sends each line at once, so that a follower sees it.
type flushingWriter struct {
	w     http.ResponseWriter
	wrote bool
}

// Write implements io.Writer.
func (f *flushingWriter) Write(b []byte) (int, error) {
	f.wrote = true
	n, err := f.w.Write(b)
	if fl, ok := f.w.(http.Flusher); ok {
		fl.Flush()
	}
	return n, err
}

// statusReader implements the one method of a runtime that the log reader
// calls.
type statusReader struct {
	internalapi.RuntimeService
	client *cri.Client
}

// ContainerStatus tells the log reader whether the container may write more.
func (s statusReader) ContainerStatus(ctx context.Context, id string, verbose bool) (*runtimeapi.ContainerStatusResponse, error) {
	return s.client.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: id, Verbose: verbose})
}
