// Package scrape reads the metrics of one machine into its store: those of the daemon's parts, and
// those of its pods that annotations, ServiceMonitors and PodMonitors ask for.
//
// Its invariant: a pod is asked at its own address and without credentials, and its series are
// bounded and carry its own namespace, name and node.
package scrape

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	klabels "k8s.io/apimachinery/pkg/labels"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/monitor/operator"
	"skein.dev/skein/monitor/store"
)

// DefaultMaxSeries is how many series all pods of a machine may have together.
const DefaultMaxSeries = 20_000

// replanAfter is for how long changes are collected.
const replanAfter = time.Second

// Config of a [Scraper].
type Config struct {
	Kit      component.Kit
	Store    *store.Store
	Operator operator.Access
	// Sources are the parts of the daemon. The machine and the state of its pods are added.
	Sources []Source
	// DataDir names a file system that is measured beside the root.
	DataDir string
	// MaxSeries bounds the series of all pods; a namespace may have half, a target a quarter. 0: DefaultMaxSeries.
	MaxSeries int
	// Transport reaches pods; nil: the network.
	Transport http.RoundTripper
}

// Scraper scrapes the targets of one node.
type Scraper struct {
	cfg       Config
	changed   *component.Dirty[struct{}]
	services  corelisters.ServiceLister
	nodes     corelisters.NodeLister
	monitors  []*operator.Objects[*monitor]
	podsQuota podQuota
	quotas    map[string]podQuota // by namespace; for Run alone

	mu    sync.Mutex // guards the fields below
	pods  map[string]*corev1.Pod
	loops []*loop
}

// podQuota bounds the series of pods. Those about scrapes have a quota of their own: they tell that the other is spent.
type podQuota struct {
	series, reports *store.Quota
	share           *share // of a namespace
}

// New requests the informers of pods, Services and Nodes.
func New(c Config) (*Scraper, error) {
	c.MaxSeries = cmp.Or(c.MaxSeries, DefaultMaxSeries)
	if c.Transport == nil {
		// The connection does not leave the machine and carries no secret; pods have certificates for names.
		c.Transport = &http.Transport{
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: 64 << 10,
		}
	}
	core := c.Kit.Informers.Core().V1()
	s := &Scraper{
		cfg: c, changed: component.NewDirty[struct{}](), services: core.Services().Lister(), nodes: core.Nodes().Lister(),
		podsQuota: podQuota{series: &store.Quota{Limit: c.MaxSeries}, reports: &store.Quota{Limit: 10_000}}, pods: map[string]*corev1.Pod{}, quotas: map[string]podQuota{},
	}
	for _, resource := range []string{operator.ServiceMonitors, operator.PodMonitors} {
		s.monitors = append(s.monitors, &operator.Objects[*monitor]{Access: c.Operator, Resource: resource, Read: readMonitor, Changed: s.noteChange})
	}
	if _, err := core.Pods().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: s.putPod, UpdateFunc: func(_, obj any) { s.putPod(obj) }, DeleteFunc: s.deletePod,
	}); err != nil {
		return nil, fmt.Errorf("watch pods: %w", err)
	}
	note := func(any) { s.noteChange() }
	if _, err := core.Services().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: note, UpdateFunc: func(_, obj any) { note(obj) }, DeleteFunc: note,
	}); err != nil {
		return nil, fmt.Errorf("watch services: %w", err)
	}
	return s, nil
}

func (s *Scraper) noteChange() { s.changed.Add(struct{}{}) }

func (s *Scraper) putPod(obj any) {
	pod, ok := obj.(*corev1.Pod)
	if !ok || pod.Spec.NodeName != string(s.cfg.Kit.Peer) {
		s.deletePod(obj) // it may have taken the name of one of this node
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pods[component.ObjectKey(pod)] = pod
	s.noteChange()
}

func (s *Scraper) deletePod(obj any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if key := component.ObjectKey(obj); s.pods[key] != nil {
		delete(s.pods, key)
		s.noteChange()
	}
}

func (s *Scraper) listPods() []*corev1.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.pods))
}

// Run scrapes until ctx ends.
func (s *Scraper) Run(ctx context.Context) error {
	var scraping sync.WaitGroup
	defer scraping.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	for _, m := range s.monitors {
		group.Go(func() error { return m.Run(ctx) })
	}
	var own []*loop
	for _, source := range append(s.listOwnSources(), s.cfg.Sources...) {
		l := s.newSourceLoop(ctx, source)
		own = append(own, l)
		l.start(ctx, 2*time.Second, &scraping) // the parts have started by then
	}
	teller, ofPods := operator.Teller{Recorder: s.cfg.Kit.Recorder}, map[string]*loop{}
	for {
		p := s.planTargets()
		teller.Tell(slices.Collect(maps.Keys(p.remarks)))
		s.applyPlan(ctx, p, ofPods, &scraping)
		all := slices.AppendSeq(slices.Clone(own), maps.Values(ofPods))
		s.mu.Lock()
		s.loops = all
		s.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-s.changed.Wake():
		}
		if sleep.For(ctx, replanAfter) != nil {
			return group.Wait()
		}
	}
}

func (s *Scraper) planTargets() plan {
	var monitors []*monitor
	for _, m := range s.monitors {
		monitors = append(monitors, m.List()...)
	}
	listed := map[string][]*corev1.Service{}
	return planTargets(s.listPods(), monitors, func(namespace string) []*corev1.Service {
		if _, ok := listed[namespace]; !ok {
			listed[namespace], _ = s.services.Services(namespace).List(klabels.Everything()) // a store in memory does not fail
			slices.SortFunc(listed[namespace], func(a, b *corev1.Service) int { return cmp.Compare(a.Name, b.Name) })
		}
		return listed[namespace]
	})
}

// applyPlan stops and starts loops until they are those of the plan.
func (s *Scraper) applyPlan(ctx context.Context, p plan, loops map[string]*loop, scraping *sync.WaitGroup) {
	for key, l := range loops {
		if _, ok := p.targets[key]; !ok {
			l.stop()
			delete(loops, key)
		}
	}
	inUse := map[string]bool{}
	for key, t := range p.targets {
		namespace := t.pod.Namespace
		if inUse[namespace] = true; s.quotas[namespace] == (podQuota{}) {
			s.quotas[namespace] = podQuota{halveQuota(s.podsQuota.series), halveQuota(s.podsQuota.reports), &share{}}
		}
		if loops[key] != nil {
			continue
		}
		quota := halveQuota(s.quotas[namespace].series)
		loops[key] = &loop{
			target: t.target, store: s.cfg.Store, quota: quota, reportQuota: s.quotas[namespace].reports, share: s.quotas[namespace].share,
			read: func(ctx context.Context, w io.Writer) error { return fetchMetrics(ctx, s.cfg.Transport, t.url, w) },
			warn: func(message string) {
				s.cfg.Kit.Recorder.Eventf(&t.pod, nil, corev1.EventTypeWarning, "SeriesRefused", "Monitor", "%s", message)
			},
		}
		loops[key].start(ctx, time.Second+rand.N(minInterval-time.Second), scraping) // not all at once
	}
	maps.DeleteFunc(s.quotas, func(namespace string, q podQuota) bool {
		return !inUse[namespace] && q.series.IsUnused() && q.reports.IsUnused()
	})
}

func halveQuota(parent *store.Quota) *store.Quota {
	return &store.Quota{Limit: parent.Limit / 2, Parent: parent}
}
