// Package rules evaluates the recording and alerting rules of PrometheusRule objects on one peer,
// and tells receivers of alerts.
//
// Its invariant: the rules of a namespace that is not cluster-wide read and write only its series,
// and take a bounded share of the peer.
package rules

import (
	"context"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"skein.dev/skein/api/component"
	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/monitor/store"
)

// The bounds of the cluster-wide namespaces, and of the others, the tenants.
const (
	maxSeries         = 20_000 // of each cluster-wide one, and of all tenants together
	maxSeriesOfTenant = 4000
	maxRulesOfTenant  = 100
)

// Config of an [Evaluator].
type Config struct {
	Kit      component.Kit
	Operator operator.Access
	Engine   *query.Engine
	Store    *store.Store // gets what rules record
	// IsChosen reports whether this is the peer that evaluates. It is asked every ten seconds while there are rules.
	IsChosen func(context.Context) bool
}

// Evaluator evaluates all rules while its peer is chosen.
type Evaluator struct {
	cfg     Config
	changed *component.Dirty[struct{}]
	objects operator.Objects[*object]
	quotas  map[string]*store.Quota // by namespace; for Run alone
	tenants store.Quota

	mu      sync.Mutex // guards the field below
	runners map[string]*runner
}

// New returns an evaluator.
func New(c Config) *Evaluator {
	e := &Evaluator{cfg: c, changed: component.NewDirty[struct{}](), quotas: map[string]*store.Quota{}, tenants: store.Quota{Limit: maxSeries}}
	e.objects = operator.Objects[*object]{Access: c.Operator, Resource: operator.PrometheusRules, Read: readObject, Changed: func() { e.changed.Add(struct{}{}) }}
	return e
}

// Run evaluates until ctx ends.
func (e *Evaluator) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return e.objects.Run(ctx) })
	teller := operator.Teller{Recorder: e.cfg.Kit.Recorder}
	for {
		objects := e.objects.List()
		var lookAgain <-chan time.Time
		if len(objects) > 0 {
			lookAgain = time.After(minInterval)
		}
		if len(objects) > 0 && !e.cfg.IsChosen(ctx) || ctx.Err() != nil {
			objects = nil
		}
		byNamespace, remarks := admitObjects(objects)
		teller.Tell(remarks)
		e.assignRunners(ctx, byNamespace, group)
		if ctx.Err() != nil {
			return group.Wait()
		}
		select {
		case <-ctx.Done():
		case <-lookAgain:
		case <-e.changed.Wake():
		}
	}
}

// admitObjects returns by namespace the objects that are evaluated, and what owners must be told.
func admitObjects(objects []*object) (byNamespace map[string][]*object, remarks []operator.Remark) {
	byNamespace, counts := map[string][]*object{}, map[string]int{}
	for _, o := range objects {
		namespace, texts := o.ref.Namespace, o.remarks
		for _, g := range o.groups {
			counts[namespace] += max(1, len(g.Rules))
		}
		if counts[namespace] > maxRulesOfTenant && !operator.IsClusterWide(namespace) {
			texts = []string{leftOut + " this object: " + errTooManyRules.Error()}
		} else {
			byNamespace[namespace] = append(byNamespace[namespace], o)
		}
		for _, text := range texts[:min(len(texts), 10)] {
			remarks = append(remarks, operator.Remark{About: o.ref, Text: text})
		}
	}
	return byNamespace, remarks
}

// assignRunners has one runner for each namespace. One that is stopped ends no series: the peer
// that takes over goes on with them, and else queries stop seeing them after five minutes.
func (e *Evaluator) assignRunners(ctx context.Context, byNamespace map[string][]*object, running *errgroup.Group) {
	e.mu.Lock()
	defer e.mu.Unlock()
	before := e.runners
	e.runners = map[string]*runner{}
	for namespace, objects := range byNamespace {
		if r := before[namespace]; r != nil {
			r.mu.Lock()
			r.objects, e.runners[namespace] = objects, r
			r.mu.Unlock()
			continue
		}
		if e.quotas[namespace] == nil {
			e.quotas[namespace] = &store.Quota{Limit: maxSeriesOfTenant, Parent: &e.tenants}
			if operator.IsClusterWide(namespace) {
				e.quotas[namespace] = &store.Quota{Limit: maxSeries}
			}
		}
		ctx, stop := context.WithCancel(ctx)
		r := &runner{
			cfg: &e.cfg, namespace: namespace, quota: e.quotas[namespace], stop: stop, objects: objects,
			states: map[string]*ruleState{}, dueAt: map[string]time.Time{}, notifier: notifier{kit: e.cfg.Kit},
		}
		e.runners[namespace] = r
		running.Go(func() error { r.run(ctx); return nil })
	}
	for namespace, r := range before {
		if e.runners[namespace] == nil {
			r.stop()
		}
	}
	maps.DeleteFunc(e.quotas, func(namespace string, q *store.Quota) bool { return e.runners[namespace] == nil && q.IsUnused() })
}
