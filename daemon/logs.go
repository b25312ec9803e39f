package daemon

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs"
	"skein.dev/skein/logs/collect"
	"skein.dev/skein/logs/forward"
	"skein.dev/skein/logs/loki"
)

// logsDir is the store of package logs, in the data directory.
const logsDir = "logs"

// nodeLogs are the parts of a machine that keep and search logs. What is off is nil.
type nodeLogs struct {
	// ofPeer has what only a full peer gives its recorder.
	ofPeer   logs.RecorderConfig
	recorder *logs.Recorder
	searcher *logs.Searcher

	forwardHealth *forward.Health
}

// makeLogRecorder makes what keeps the logs of this machine, before its kubelet.
func (n *node) makeLogRecorder() {
	if !n.History.Logging {
		return
	}
	c := n.logs.ofPeer
	size, _ := resource.ParseQuantity(n.Logs.MaxSize) // Complete has checked it
	c.Self, c.Dir, c.PodLogDir, c.Log = n.record.Name, filepath.Join(n.DataDir, logsDir), n.agentDirs.logs, n.log.With("component", "logs")
	c.MaxBytes, c.Retention, c.Forward = size.Value(), n.Logs.Retention, n.Logs.Forward
	c.Pods, c.Namespaces = n.informers, cmp.Or(n.policyInformers, n.informers)
	if c.Forward.URL != "" {
		c.ForwardHealth = new(forward.Health)
		n.logs.forwardHealth, n.nodeAPI.metrics = c.ForwardHealth, append(n.nodeAPI.metrics, c.ForwardHealth)
	}
	n.logs.recorder = logs.NewRecorder(c)
	n.historyAPI.Handle(logs.NodePath, n.logs.recorder)
}

// keepLogs returns when the logs of a pod may be removed.
func (n *node) keepLogs(ctx context.Context, pod *corev1.Pod) {
	if n.logs.recorder != nil {
		n.logs.recorder.Drain(ctx, pod)
	}
}

// openAuditCopy returns where the API server writes audit lines for the search, nil if nowhere.
func (p *peer) openAuditCopy() io.Writer {
	if !p.History.Logging || p.APIOnly() || p.API.Audit == nil || p.API.Audit.PolicyFile == "" {
		return nil
	}
	p.logs.ofPeer.Audit = collect.NewAudit(p.record.Name)
	return p.logs.ofPeer.Audit
}

// serveLogs answers the paths of the API that search logs.
func (p *peer) serveLogs(w http.ResponseWriter, r *http.Request) {
	switch {
	case p.logs.searcher == nil:
		http.Error(w, fmt.Sprintf("%s runs with --logging=false", p.record.Name), http.StatusNotFound)
	case r.URL.Path == logsearch.Path:
		p.logs.searcher.ServeHTTP(w, r)
	default:
		loki.Handler{Searcher: p.logs.searcher}.ServeHTTP(w, r)
	}
}

// makeLogSearcher makes what searches the logs of all machines, and what a full peer's recorder needs.
func (p *peer) makeLogSearcher(context.Context) (err error) {
	if !p.History.Logging {
		return nil
	}
	p.logs.searcher = logs.NewSearcher(logs.SearcherConfig{Mesh: p.history, Allow: p.api.Allow, Namespaces: p.informers.Core().V1().Namespaces().Lister()})
	p.logs.ofPeer.Mesh = p.history
	_, p.logs.ofPeer.Client, err = p.newKits().newClient("system:skein-logs")
	return err
}
