package rules

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/monitor/store"
)

const (
	nameLabel = "__name__"
	// maxAlerts bounds those of one rule, and maxAlertsOfTenant those of a namespace that is not cluster-wide.
	maxAlerts, maxAlertsOfTenant = 1000, 2000
	// parkFor is for how long a tenant's rule rests after it has taken too much memory.
	parkFor = 10 * time.Minute
)

// runner evaluates the rules of one namespace, one after the other.
type runner struct {
	cfg       *Config
	namespace string
	quota     *store.Quota
	stop      context.CancelFunc
	states    map[string]*ruleState // by the key of the rule
	dueAt     map[string]time.Time  // of groups
	notifier  notifier

	mu      sync.Mutex // guards the fields below
	objects []*object  // as they are now
	status  map[string]GroupStatus
}

// ruleState is what one evaluation of a rule leaves for the next.
type ruleState struct {
	series      map[labels.Labels]*store.Series // that it has written
	alerts      alerts
	deliveries  map[string]*delivery // by receiver
	parkedUntil time.Time
}

// confinedTo returns the only namespace whose series the rules see and write; empty: all.
func (r *runner) confinedTo() string {
	if operator.IsClusterWide(r.namespace) {
		return ""
	}
	return r.namespace
}

// run evaluates the groups that are due until ctx ends.
func (r *runner) run(ctx context.Context) {
	for {
		began := time.Now()
		r.evaluateDue(ctx)
		pause := minInterval - time.Since(began)
		if r.confinedTo() != "" { // a fifth of a turn at most
			pause = max(pause, 4*time.Since(began))
		}
		if sleep.For(ctx, pause) != nil {
			return
		}
	}
}

func (r *runner) evaluateDue(ctx context.Context) {
	r.mu.Lock()
	objects, before := r.objects, r.status
	r.mu.Unlock()
	status, exists := map[string]GroupStatus{}, map[string]bool{}
	r.notifier.beginRound()
	for _, o := range objects {
		for i := range o.groups {
			g, key := &o.groups[i], o.ref.Name+"/"+strconv.Itoa(i)
			if status[key] = before[key]; time.Until(r.dueAt[key]) < minInterval/2 {
				r.dueAt[key] = time.Now().Add(g.interval())
				status[key] = r.evaluateGroup(ctx, o, g)
			}
			for _, rule := range g.Rules {
				exists[rule.key] = true
			}
		}
	}
	maps.DeleteFunc(r.dueAt, func(key string, _ time.Time) bool { _, ok := status[key]; return !ok })
	for key, state := range r.states {
		if !exists[key] {
			_ = r.writeSeries(state, nil, time.Now()) // ends need no room
			delete(r.states, key)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status = status
}

func (r *runner) evaluateGroup(ctx context.Context, o *object, g *group) GroupStatus {
	status := GroupStatus{Name: g.Name, File: r.namespace + "/" + o.ref.Name, Interval: g.interval().Seconds(), Limit: g.Limit, LastEvaluation: time.Now(), Rules: []RuleStatus{}}
	at := time.Now().Add(-time.Duration(g.QueryOffset))
	for i := range g.Rules {
		rule, began := &g.Rules[i], time.Now()
		if r.states[rule.key] == nil {
			r.states[rule.key] = &ruleState{}
		}
		state := r.states[rule.key]
		err := r.evaluateRule(ctx, rule, state, g.Limit, at)
		if rule.Alert != "" && ctx.Err() == nil {
			r.notifier.notifyReceivers(ctx, topic{alertName: rule.Alert, id: rule.id, interval: g.interval()}, state)
		}
		status.Rules = append(status.Rules, describeRule(rule, state.alerts, began, err))
	}
	status.EvaluationTime = time.Since(status.LastEvaluation).Seconds()
	return status
}

// queryAllowingPartial is for what a partial answer is good enough for.
func (r *runner) queryAllowingPartial(ctx context.Context, expr string, at time.Time) (promql.Vector, error) {
	found, err := r.cfg.Engine.Instant(ctx, r.confinedTo(), expr, at)
	if errors.Is(err, query.ErrPartial) {
		return found, nil
	}
	return found, err
}

// evaluateRule evaluates a rule and writes its series. After a query that fails all stays as it was;
// after a partial answer too, but that new alerts begin.
func (r *runner) evaluateRule(ctx context.Context, rule *rule, state *ruleState, limit int, at time.Time) error {
	if time.Now().Before(state.parkedUntil) {
		return query.ErrMemory
	}
	found, flaw := r.cfg.Engine.Instant(ctx, r.confinedTo(), rule.Expr.String(), at)
	if errors.Is(flaw, query.ErrMemory) && r.confinedTo() != "" {
		state.parkedUntil = time.Now().Add(parkFor)
	}
	isPartial := errors.Is(flaw, query.ErrPartial)
	if flaw != nil && (!isPartial || rule.Record != "") {
		return flaw
	}
	all := len(found)
	if found = slices.DeleteFunc(found, func(s promql.Sample) bool { return s.Metric.ByteSize() > 2*store.MaxLabelBytes }); len(found) < all {
		flaw = errors.New("series whose labels are too long are dropped")
	}
	if limit > 0 && len(found) > limit {
		return fmt.Errorf("%d series exceed the group's limit", len(found))
	}
	values := map[labels.Labels]float64{}
	if rule.Record != "" {
		for _, s := range found[:min(len(found), r.quota.Limit+1)] { // one too many, which is reported
			values[r.overrideLabels(s.Metric, rule.Labels).Set(nameLabel, rule.Record).Labels()] = s.F
		}
		if len(values) < min(len(found), r.quota.Limit) {
			return errors.New("several series have the same labels after the rule's labels are applied")
		}
		return cmp.Or(r.writeSeries(state, values, at), flaw)
	}
	if err := r.stepAlerts(ctx, rule, state, found, at, isPartial); err != nil {
		return err
	}
	for ls, a := range state.alerts {
		if a.resolvedAt.IsZero() {
			values[labels.NewBuilder(ls).Set(nameLabel, "ALERTS").Set("alertstate", a.describeState()).Labels()] = 1
			values[labels.NewBuilder(ls).Set(nameLabel, "ALERTS_FOR_STATE").Labels()] = float64(a.activeAt.Unix())
		}
	}
	return cmp.Or(r.writeSeries(state, values, at), flaw)
}

// overrideLabels returns the labels of a result without its name, and with those of the rule.
func (r *runner) overrideLabels(of labels.Labels, with map[string]string) *labels.Builder {
	b := labels.NewBuilder(of)
	for name, value := range with {
		b.Set(name, value)
	}
	if namespace := r.confinedTo(); namespace != "" {
		b.Set("namespace", namespace)
	}
	return b.Del(nameLabel)
}

func (r *runner) stepAlerts(ctx context.Context, rule *rule, state *ruleState, found promql.Vector, at time.Time, isPartial bool) error {
	all := len(found)
	for _, other := range r.states {
		all += len(other.alerts)
	}
	if len(found) > maxAlerts || r.confinedTo() != "" && len(found) > 0 && all > maxAlertsOfTenant {
		state.alerts = alerts{} // else those that have ended would never make room
		return errors.New("it produces too many alerts")
	}
	activeAt := map[labels.Labels]time.Time{}
	if state.alerts == nil { // another peer, or this one before its restart, may have counted
		state.alerts = alerts{}
		if len(found) > 0 {
			before, _ := r.queryAllowingPartial(ctx, "ALERTS_FOR_STATE{alertname="+strconv.Quote(rule.Alert)+"}", at) // without it they begin anew
			for _, s := range before {
				if s.F > 0 && s.F <= float64(at.Unix()) { // any pod may expose such a series
					activeAt[r.overrideLabels(s.Metric, nil).Labels()] = time.Unix(int64(s.F), 0)
				}
			}
		}
	}
	var holding []*alert
	for _, s := range found {
		ls := r.overrideLabels(s.Metric, expandAll(ctx, rule.Labels, s, r.queryAllowingPartial)).Set("alertname", rule.Alert).Labels()
		holding = append(holding, &alert{labels: ls, annotations: expandAll(ctx, rule.Annotations, s, r.queryAllowingPartial), value: s.F, activeAt: cmp.Or(activeAt[ls], at)})
	}
	state.alerts.advanceStates(rule, holding, at, isPartial)
	return nil
}

// writeSeries commits values, and ends the rule's other series.
func (r *runner) writeSeries(state *ruleState, values map[labels.Labels]float64, at time.Time) (refusal error) {
	var samples []store.Sample
	written := make(map[labels.Labels]*store.Series, len(values))
	for ls, v := range values {
		series := state.series[ls]
		if series == nil {
			var err error
			if series, err = r.cfg.Store.AddSeries(ls, r.quota); err != nil {
				refusal = err
				continue
			}
		}
		written[ls], samples = series, append(samples, store.Sample{Series: series, Value: v})
	}
	for ls, series := range state.series {
		if written[ls] == nil {
			samples = append(samples, store.EndSeries(series))
		}
	}
	if state.series = written; len(samples) > 0 {
		r.cfg.Store.Commit(at.UnixMilli(), samples)
	}
	return refusal
}

func (r *runner) listStatus() []GroupStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.status))
}
