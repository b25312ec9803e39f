package monitor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/model"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/monitor/rules"
	"skein.dev/skein/monitor/scrape"
	"skein.dev/skein/monitor/store"
)

// API answers on a full peer for all machines. It serves [query.Paths], and is safe for concurrent use.
type API struct {
	http.Handler
	mesh *history.Mesh
	own  *query.Engine // for the daemon's queries, which do not wait for those of users
}

// NewAPI returns the API. authorize returns why the sender of a request may not see the series of a
// namespace, or those of all if that is empty.
func NewAPI(mesh *history.Mesh, authorize func(r *http.Request, namespace string) error) *API {
	a := &API{mesh: mesh, own: query.NewEngine(mesh)}
	a.Handler = query.NewAPI(query.APIConfig{Engine: query.NewEngine(mesh), Authorize: authorize, More: map[string]query.Endpoint{
		"metadata": a.answerMetadata, "targets": a.answerTargets, "rules": a.answerRules, "alerts": a.answerAlerts, "status/config": answerConfig,
	}})
	return a
}

// Sample is the value of a series at one time.
type Sample struct {
	Labels map[string]string
	Value  float64
}

// The bounds of an autoscaler's query. All autoscalers share a few workers, and its result is copied several times.
const (
	maxScalerWait   = 3 * time.Second
	maxScalerSeries = 10_000
	maxScalerBytes  = 2 << 20
)

// Query evaluates PromQL for an autoscaler, as of now, over the series of a namespace; empty: over all.
// A scalar is one sample without labels. A partial answer is an error: its sums are too small.
func (a *API) Query(ctx context.Context, namespace, expr string) ([]Sample, error) {
	ctx, cancel := context.WithTimeout(ctx, maxScalerWait)
	defer cancel()
	found, err := a.own.Instant(ctx, namespace, expr, time.Now())
	if err != nil {
		return nil, err
	}
	var samples []Sample
	var size uint64
	for _, s := range found {
		if size += s.Metric.ByteSize(); size > maxScalerBytes || len(found) > maxScalerSeries {
			return nil, fmt.Errorf("the result has more than %d series or %d MiB of labels: aggregate them", maxScalerSeries, maxScalerBytes>>20)
		}
		samples = append(samples, Sample{s.Metric.Map(), s.F})
	}
	return samples, nil
}

// gatherJSON puts a question to all machines, calls take with one answer at a time, and returns
// warnings about those that are missing.
func gatherJSON[T any](ctx context.Context, mesh *history.Mesh, path string, question any, take func(member.Peer, T)) (warnings []string) {
	const wait = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	body, _ := json.Marshal(question) // of texts
	var mu sync.Mutex
	for _, f := range mesh.Gather(ctx, path, body, func(from member.Peer, r io.Reader) error {
		limit := int64(16 << 20)
		if from.Worker {
			limit = 1 << 20
		}
		text, err := io.ReadAll(io.LimitReader(r, limit))
		if err != nil {
			return err
		}
		mu.Lock() // decoded it may be many times as large
		defer mu.Unlock()
		var answer T
		if err := json.Unmarshal(text, &answer); err != nil {
			return fmt.Errorf("read response: %w", err)
		}
		take(from, answer)
		return nil
	}) {
		warnings = append(warnings, fmt.Sprintf("no answer from %s: %v", f.Machine, f.Err))
	}
	return warnings
}

// answerConfig gives the defaults in the form of Prometheus's configuration. Clients choose their steps and ranges by them.
func answerConfig(context.Context, query.Request) (query.Reply, error) {
	return query.Reply{Data: map[string]string{"yaml": fmt.Sprintf("global:\n  scrape_interval: %s\n  scrape_timeout: %s\n  evaluation_interval: %s\n",
		model.Duration(scrape.DefaultInterval), model.Duration(scrape.DefaultTimeout), model.Duration(rules.DefaultInterval))}}, nil
}

// maxListed bounds the targets, and the metrics with metadata, that are taken from workers.
const maxListed = 20_000

func (a *API) answerTargets(ctx context.Context, r query.Request) (query.Reply, error) {
	active := []scrape.TargetStatus{}
	warnings := gatherJSON(ctx, a.mesh, scrape.StatusPath, scrape.Question{Namespace: r.Namespace}, func(from member.Peer, s scrape.Status) {
		for _, t := range s.Targets {
			isCredible := t.Labels[store.NodeLabel] == string(from.Name) && (!from.Worker || len(active) < maxListed)
			if isCredible && r.Form.Get("state") != "dropped" && cmp.Or(r.Form.Get("scrapePool"), t.ScrapePool) == t.ScrapePool {
				active = append(active, t)
			}
		}
	})
	slices.SortFunc(active, func(a, b scrape.TargetStatus) int {
		return cmp.Or(cmp.Compare(a.ScrapePool, b.ScrapePool), cmp.Compare(a.Labels["instance"], b.Labels["instance"]))
	})
	return query.Reply{Data: map[string]any{"activeTargets": active, "droppedTargets": []any{}}, Warnings: warnings}, nil
}

// answerMetadata gives one description of each metric: a full peer's if there is one.
func (a *API) answerMetadata(ctx context.Context, r query.Request) (query.Reply, error) {
	found := map[string][]scrape.Metadata{}
	warnings := gatherJSON(ctx, a.mesh, scrape.StatusPath, scrape.Question{Namespace: r.Namespace, Metadata: true}, func(from member.Peer, s scrape.Status) {
		for name, m := range s.Metadata {
			if cmp.Or(r.Form.Get("metric"), name) == name && (!from.Worker || found[name] == nil && len(found) < maxListed) {
				m.Type = cmp.Or(m.Type, model.MetricTypeUnknown)
				found[name] = []scrape.Metadata{m}
			}
		}
	})
	if limit, err := strconv.Atoi(r.Form.Get("limit")); err == nil && limit > 0 && limit < len(found) {
		for _, name := range slices.Sorted(maps.Keys(found))[limit:] {
			delete(found, name)
		}
	}
	return query.Reply{Data: found, Warnings: warnings}, nil
}

// gatherRules returns the groups that the request may see, from whichever full peer evaluates them.
func (a *API) gatherRules(ctx context.Context, r query.Request) (groups []rules.GroupStatus, warnings []string) {
	groups = []rules.GroupStatus{}
	warnings = gatherJSON(ctx, a.mesh, rules.StatusPath, r.Namespace, func(from member.Peer, its []rules.GroupStatus) {
		if !from.Worker {
			groups = append(groups, its...)
		}
	})
	slices.SortFunc(groups, func(a, b rules.GroupStatus) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Name, b.Name))
	})
	return groups, warnings
}

func (a *API) answerRules(ctx context.Context, r query.Request) (query.Reply, error) {
	groups, warnings := a.gatherRules(ctx, r)
	for i := range groups { // the parameter is "alert" or "record"
		groups[i].Rules = slices.DeleteFunc(groups[i].Rules, func(s rules.RuleStatus) bool { return !strings.HasPrefix(s.Type, r.Form.Get("type")) })
	}
	return query.Reply{Data: map[string]any{"groups": groups}, Warnings: warnings}, nil
}

func (a *API) answerAlerts(ctx context.Context, r query.Request) (query.Reply, error) {
	groups, warnings := a.gatherRules(ctx, r)
	alerts := []rules.AlertStatus{}
	for _, g := range groups {
		for _, rule := range g.Rules {
			alerts = append(alerts, rule.Alerts...)
		}
	}
	return query.Reply{Data: map[string]any{"alerts": alerts}, Warnings: warnings}, nil
}
