package scrape

import (
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"time"

	"github.com/prometheus/common/model"

	"skein.dev/skein/api/history"
)

// StatusPath is where the node API answers a [Question] with a [Status], both in JSON.
const StatusPath = history.Path + "metrics/targets"

// Question asks about the targets of a node.
type Question struct {
	Namespace string // only the targets in it, and the metadata of those and of the daemon's parts; empty: all
	Metadata  bool   // that is wanted, not the targets
}

// Status is what a node tells of its targets.
type Status struct {
	Targets  []TargetStatus
	Metadata map[string]Metadata
}

// TargetStatus is an active target, as in Prometheus's API.
type TargetStatus struct {
	Labels             map[string]string `json:"labels"`
	ScrapePool         string            `json:"scrapePool"`
	ScrapeURL          string            `json:"scrapeUrl"`
	ScrapeInterval     string            `json:"scrapeInterval"`
	Health             string            `json:"health"`
	LastError          string            `json:"lastError"`
	LastScrape         time.Time         `json:"lastScrape"`
	LastScrapeDuration float64           `json:"lastScrapeDuration"`
}

// ServeStatus serves [StatusPath].
func (s *Scraper) ServeStatus(w http.ResponseWriter, r *http.Request) {
	var q Question
	if err := json.NewDecoder(io.LimitReader(r.Body, 64<<10)).Decode(&q); err != nil {
		http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	loops := s.loops
	s.mu.Unlock()
	status := Status{Metadata: map[string]Metadata{}}
	for _, l := range loops {
		isVisible := q.Namespace == "" || l.labels.Get("namespace") == q.Namespace
		l.mu.Lock()
		switch {
		case q.Metadata && (isVisible || l.url == ""):
			maps.Copy(status.Metadata, l.metadata)
		case !q.Metadata && isVisible:
			status.Targets = append(status.Targets, l.describeLocked())
		}
		l.mu.Unlock()
	}
	_ = json.NewEncoder(w).Encode(status) // who asked has gone
}

func (l *loop) describeLocked() TargetStatus {
	t := TargetStatus{
		Labels: l.labels.Map(), ScrapePool: l.pool, ScrapeURL: l.url, ScrapeInterval: model.Duration(l.interval).String(),
		Health: "up", LastScrape: l.last.at, LastScrapeDuration: l.last.took.Seconds(),
	}
	if l.last.at.IsZero() {
		t.Health = "unknown"
	} else if l.last.err != nil {
		t.Health, t.LastError = "down", l.last.err.Error()
	}
	return t
}
