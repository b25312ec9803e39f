package daemon

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/logs"
	"skein.dev/skein/logs/collect"
	"skein.dev/skein/logs/forward"
	"skein.dev/skein/logs/loki"
)

// logsDir is the store of package logs, in the data directory.
const logsDir = "logs"

// nodeLogs keeps the logs of this machine. What is off is nil.
type nodeLogs struct {
	recorder      *logs.Recorder
	forwardHealth *forward.Health
}

// newNodeLogs makes what keeps the logs in podLogDir, and serves them on historyAPI.
func newNodeLogs(n nodeConfig, podLogDir string, historyAPI *http.ServeMux) nodeLogs {
	if !n.History.Logging {
		return nodeLogs{}
	}
	c := n.peerLogs
	size, _ := resource.ParseQuantity(n.Logs.MaxSize) // Complete has checked it
	c.Self, c.Dir, c.PodLogDir, c.Log = n.record.Name, filepath.Join(n.DataDir, logsDir), podLogDir, n.log.With("component", "logs")
	c.MaxBytes, c.Retention, c.Forward = size.Value(), n.Logs.Retention, n.Logs.Forward
	c.Pods, c.Namespaces = n.informers, cmp.Or(n.policyInformers, n.informers)
	if c.Forward.URL != "" {
		c.ForwardHealth = new(forward.Health)
	}
	recorder := logs.NewRecorder(c)
	historyAPI.Handle(logs.NodePath, recorder)
	return nodeLogs{recorder: recorder, forwardHealth: c.ForwardHealth}
}

// keepLogs returns when the logs of a pod may be removed.
func (l nodeLogs) keepLogs(ctx context.Context, pod *corev1.Pod) {
	if l.recorder != nil {
		l.recorder.Drain(ctx, pod)
	}
}

// newAuditCopy returns where the API server writes audit lines for the search, nil if nowhere.
func newAuditCopy(b *base) *collect.Audit {
	if !b.History.Logging || b.APIOnly() || b.API.Audit == nil || b.API.Audit.PolicyFile == "" {
		return nil
	}
	return collect.NewAudit(b.record.Name)
}

// configurePeerLogs returns what only a full peer gives its recorder of logs.
func configurePeerLogs(cp *controlPlane) (logs.RecorderConfig, error) {
	_, client, err := cp.newKits().newClient("system:skein-logs")
	return logs.RecorderConfig{Audit: cp.auditCopy, Mesh: cp.history, Client: client}, err
}

// newLogSearcher makes what searches the logs of all machines, nil if logging is off.
func newLogSearcher(cp *controlPlane) *logs.Searcher {
	if !cp.History.Logging {
		return nil
	}
	return logs.NewSearcher(logs.SearcherConfig{Mesh: cp.history, Allow: cp.api.Allow, Namespaces: cp.informers.Core().V1().Namespaces().Lister()})
}

// serveLogSearch returns the handler of the API's paths that search logs. searcher may be nil.
func serveLogSearch(searcher *logs.Searcher, self member.Name) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch {
		case searcher == nil:
			http.Error(w, fmt.Sprintf("%s runs with --logging=false", self), http.StatusNotFound)
		case r.URL.Path == logsearch.Path:
			searcher.ServeHTTP(w, r)
		default:
			loki.Handler{Searcher: searcher}.ServeHTTP(w, r)
		}
	}
}
