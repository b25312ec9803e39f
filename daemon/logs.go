package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"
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

// LogsConfig says how much of the logs a machine keeps, and who else gets them.
type LogsConfig struct {
	MaxSize   string // a quantity of Kubernetes
	Retention time.Duration
	Forward   forward.Target
}

func defaultLogsConfig() LogsConfig { return LogsConfig{MaxSize: "2Gi", Retention: 7 * 24 * time.Hour} }

func (c *LogsConfig) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.MaxSize, "logs-max-size", c.MaxSize, "disk for the logs of this machine and its copies of others'; never more than a twentieth of it")
	fs.DurationVar(&c.Retention, "logs-retention", c.Retention, "how long logs are kept; 0: until their room is needed")
	fs.StringVar(&c.Forward.URL, "logs-forward", c.Forward.URL, "also send logs to syslog+tcp://, syslog+tls:// or syslog+udp://HOST:PORT, or by OTLP to https://HOST:4318/v1/logs (give it to every peer)")
	fs.StringVar(&c.Forward.CAFile, "logs-forward-ca-file", c.Forward.CAFile, "authorities of that receiver's certificate (default: the machine's)")
	fs.StringVar(&c.Forward.CertFile, "logs-forward-cert-file", c.Forward.CertFile, "client certificate that is shown to that receiver")
	fs.StringVar(&c.Forward.KeyFile, "logs-forward-key-file", c.Forward.KeyFile, "key of that certificate (default: in the same file)")
	fs.StringVar(&c.Forward.HeadersFile, "logs-forward-headers-file", c.Forward.HeadersFile, `file with a line "Name: value" for each header of OTLP requests, such as Authorization`)
}

// completeFlags checks the flags and makes their paths absolute. It does not look at the
// receiver: a daemon must start though a file of that is gone.
func (c *LogsConfig) completeFlags(logging bool) error {
	if size, err := resource.ParseQuantity(c.MaxSize); err != nil || size.Value() < 16<<20 {
		return fmt.Errorf("logs-max-size %q: want a size of 16Mi or more, such as 2Gi", c.MaxSize)
	}
	if c.Retention != 0 && c.Retention < time.Hour {
		return fmt.Errorf("logs-retention %v: must be 0 or at least 1h", c.Retention)
	}
	if c.Forward.URL != "" && !logging {
		return errors.New("logs-forward needs --logging")
	}
	for _, path := range []*string{&c.Forward.CAFile, &c.Forward.CertFile, &c.Forward.KeyFile, &c.Forward.HeadersFile} {
		if *path != "" {
			abs, err := filepath.Abs(*path)
			if err != nil {
				return fmt.Errorf("resolve %s: %w", *path, err)
			}
			*path = abs
		}
	}
	return nil
}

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
