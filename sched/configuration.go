package sched

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/setting"
	"skein.dev/skein/sched/config"
	"skein.dev/skein/sched/decide"
)

// configCache parses the scheduler's configuration once for each text.
type configCache struct {
	mu     sync.Mutex // guards the fields below
	text   string
	parsed *config.Config
	err    error // of text; parsed is an earlier one then
}

// loadConfig returns the configuration that is in force: the same pointer until its text changes.
// With an error it is the last one that could be read, at first the default.
func (s *Scheduler) loadConfig() (*config.Config, error) {
	c := &s.configCache
	c.mu.Lock()
	defer c.mu.Unlock()
	text := s.readConfigText()
	if c.parsed == nil || text == "" && c.text != "" {
		c.text, c.parsed, c.err = "", config.Default(s.cfg.Name), nil
	}
	if text != c.text {
		var parsed *config.Config
		if parsed, c.err = config.Parse(text); c.err == nil {
			c.parsed = parsed
		}
		c.text = text
	}
	return c.parsed, c.err
}

// readConfigText looks the configuration up; "" if there is none. A handler would tell of changes,
// but have every ConfigMap of the cluster decoded.
func (s *Scheduler) readConfigText() string {
	if s.cfg.ConfigMaps == nil {
		return ""
	}
	obj, _, _ := s.cfg.ConfigMaps.GetStore().GetByKey(metav1.NamespaceSystem + "/" + setting.SchedulerConfigMap) // nil with an error
	if m, ok := obj.(*corev1.ConfigMap); ok {
		return m.Data[setting.SchedulerConfigKey]
	}
	return ""
}

// followConfig takes over a changed configuration, and has all pods without a node decided by it.
func (s *session) followConfig(ctx context.Context) {
	log := s.scheduler.cfg.Kit.Log
	now, err := s.scheduler.loadConfig()
	if err != nil && !s.configRefused { // the API refuses such a text, unless a newer version took it
		log.ErrorContext(ctx, "cannot apply the scheduler configuration", "err", err)
	}
	s.configRefused = err != nil
	if s.config.Swap(now) == now {
		return
	}
	log.InfoContext(ctx, "scheduler configuration changed", "profiles", len(now.Profiles), "extenders", len(now.Extenders))
	s.mu.Lock() // before the list: what changes in it after that, a handler applies after this
	defer s.mu.Unlock()
	s.queue.initialBackoff, s.queue.maxBackoff = now.InitialBackoff, now.MaxBackoff
	for _, obj := range s.scheduler.pods.GetStore().List() {
		p, ok := obj.(*corev1.Pod)
		switch {
		case !ok || p.Spec.NodeName != "" || p.DeletionTimestamp != nil || isTerminated(p) || s.assumed[p.UID]:
		case s.isReadyToSchedule(p):
			s.queue.addPod(decide.NewPodInfo(p), time.Now())
		default:
			s.queue.removePod(p.UID)
			s.cluster.ClearNomination(p.UID)
			s.cluster.RemovePod(p.UID)
		}
	}
}

// isReadyToSchedule reports whether a pod is of one of this scheduler's profiles, and waits for
// no gates and no claims.
func (s *session) isReadyToSchedule(p *corev1.Pod) bool {
	return s.config.Load().Profiles[p.Spec.SchedulerName] != nil && len(p.Spec.SchedulingGates) == 0 && !awaitsClaims(p)
}
