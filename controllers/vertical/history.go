package vertical

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/util"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/vertical"
)

// The figures are the defaults of upstream's recommender, whose checkpoints mean
// the same only with the same histograms.
const (
	day             = 24 * time.Hour // half-life of samples, interval of memory peaks, unit of confidence
	keptIntervals   = 8
	cpuSampleWeight = 0.1
	margin          = 0.15
	podMinCPU       = 25
	podMinMemory    = 250 << 20
	oomBumpRatio    = 1.2
	oomMinBump      = 100 << 20
)

// newBuckets returns buckets of which each is 5 % wider than the one before.
func newBuckets(first, largest float64) util.HistogramOptions {
	options, _ := util.NewExponentialHistogramOptions(largest, first, 1.05, 0.001*cpuSampleWeight) // ours are valid
	return options
}

// History is the usage of a workload's containers, by their name.
type History map[string]*usage

// usage is the history of the containers of one name in all pods.
type usage struct {
	cpu         util.Histogram // of all samples
	memory      util.Histogram // of each pod's peak in each interval that has ended
	first, last time.Time      // of the samples of CPU
	samples     int
	pods        map[types.UID]*peak
	buckets     util.HistogramOptions // of memory: only histograms that share them can be merged
}

func (u *usage) copyMemory() util.Histogram {
	h := util.NewDecayingHistogram(u.buckets, day)
	h.Merge(u.memory)
	return h
}

// peak is the memory of one pod's container in the present interval.
type peak struct {
	End     time.Time `json:"end,omitzero"`
	Used    int64     `json:"used,omitempty"`
	Needed  int64     `json:"needed,omitempty"` // by a guess after it was killed for lack of memory
	Killed  time.Time `json:"killed,omitzero"`  // the last time that is counted
	sampled time.Time
}

func (h History) findUsage(container string) *usage {
	if h[container] == nil {
		cores, bytes := newBuckets(0.01, 1000), newBuckets(1e7, 1e12)
		h[container] = &usage{cpu: util.NewDecayingHistogram(cores, day), memory: util.NewDecayingHistogram(bytes, day), buckets: bytes, pods: map[types.UID]*peak{}}
	}
	return h[container]
}

func (u *usage) findPeak(pod types.UID) *peak {
	if u.pods[pod] == nil {
		u.pods[pod] = &peak{}
	}
	return u.pods[pod]
}

func (p *peak) addTo(h util.Histogram) {
	if n := max(p.Used, p.Needed); n > 0 {
		h.AddSample(float64(n), 1, p.End)
	}
}

func intervalOf(p vertical.Policy) time.Duration {
	return cmp.Or(time.Duration(max(ptr.Deref(p.MemoryAggregationIntervalSeconds, 0), 0))*time.Second, day)
}

// advanceTo begins the interval in which at lies, if the present one has ended.
func (u *usage) advanceTo(p *peak, at time.Time, interval time.Duration) {
	if at.Before(p.End) {
		return
	}
	p.addTo(u.memory)
	if p.End.IsZero() {
		p.End = at
	}
	p.End, p.Used, p.Needed = p.End.Add(at.Sub(p.End).Truncate(interval)+interval), 0, 0
}

// AddSample records what a container has used. A sample that is not newer than the last is left out.
func (h History) AddSample(v *vertical.Autoscaler, pod types.UID, container string, used corev1.ResourceList, at time.Time) {
	u := h.findUsage(container)
	p := u.findPeak(pod)
	if !at.After(p.sampled) {
		return
	}
	p.sampled = at
	u.cpu.AddSample(float64(vertical.Amount(used, corev1.ResourceCPU))/1000, cpuSampleWeight, at)
	if u.samples++; u.first.IsZero() || at.Before(u.first) {
		u.first = at
	}
	if at.After(u.last) {
		u.last = at
	}
	u.advanceTo(p, at, intervalOf(vertical.PolicyOf(v, container)))
	if n := vertical.Amount(used, corev1.ResourceMemory); n > p.Needed {
		p.Used = max(p.Used, n)
	}
}

// AddKills records the containers of a pod that were killed for lack of memory, each time once:
// they are taken to have needed more than they had asked for or used.
func (h History) AddKills(v *vertical.Autoscaler, pod *corev1.Pod, now time.Time) {
	for i := range pod.Status.ContainerStatuses {
		status := &pod.Status.ContainerStatuses[i]
		kill, policy := findKill(status), vertical.PolicyOf(v, status.Name)
		if kill == nil || now.Sub(kill.FinishedAt.Time) > intervalOf(policy) {
			continue
		}
		u := h.findUsage(status.Name)
		p := u.findPeak(pod.UID)
		if !kill.FinishedAt.After(p.Killed) {
			continue
		}
		had := max(p.Used, vertical.Amount(requestsOf(pod, status), corev1.ResourceMemory))
		ratio, least := oomBumpRatio, float64(oomMinBump)
		if q := policy.OOMBumpUpRatio; q != nil {
			ratio = q.AsApproximateFloat64()
		}
		if q := policy.OOMMinBumpUp; q != nil {
			least = q.AsApproximateFloat64()
		}
		u.advanceTo(p, kill.FinishedAt.Time, intervalOf(policy))
		p.Killed, p.Needed = kill.FinishedAt.Time, max(p.Needed, toAmount(max(float64(had)*ratio, float64(had)+least)))
	}
}

// findKill returns the container's last end if lack of memory was its reason.
func findKill(s *corev1.ContainerStatus) *corev1.ContainerStateTerminated {
	if end := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated); end != nil && end.Reason == "OOMKilled" {
		return end
	}
	return nil
}

// requestsOf returns what a container has been given, or else what it asks for.
func requestsOf(pod *corev1.Pod, s *corev1.ContainerStatus) corev1.ResourceList {
	if s.Resources != nil {
		return s.Resources.Requests
	}
	for _, c := range pod.Spec.Containers {
		if c.Name == s.Name {
			return c.Resources.Requests
		}
	}
	return nil
}

// Retire closes the intervals of pods that are gone, and forgets containers that no pod
// has had for eight intervals.
func (h History) Retire(v *vertical.Autoscaler, pods []*corev1.Pod, now time.Time) {
	there := map[types.UID]bool{}
	for _, p := range pods {
		there[p.UID] = true
	}
	for name, u := range h {
		for uid, p := range u.pods {
			if !there[uid] {
				p.addTo(u.memory)
				delete(u.pods, uid)
			}
		}
		policy := vertical.PolicyOf(v, name)
		kept := float64(intervalOf(policy)) * float64(ptr.Deref(policy.MemoryAggregationIntervalCount, keptIntervals))
		if len(u.pods) == 0 && !u.last.IsZero() && float64(now.Sub(u.last)) > kept && !hasContainer(pods, name) {
			delete(h, name)
		}
	}
}

func hasContainer(pods []*corev1.Pod, name string) bool {
	return slices.ContainsFunc(pods, func(p *corev1.Pod) bool {
		return slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool { return c.Name == name })
	})
}

// Recommend returns what upstream's recommender would for this history, nil for nothing. It says
// nothing of a resource of which it has no sample, nor of containers that the pods no longer have.
func (h History) Recommend(v *vertical.Autoscaler, pods []*corev1.Pod) *vpav1.RecommendedPodResources {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(h)), func(name string) bool {
		return len(vertical.PolicyOf(v, name).Resources()) == 0 || len(pods) > 0 && !hasContainer(pods, name)
	})
	var all []vpav1.RecommendedContainerResources
	for _, name := range names {
		policy := vertical.PolicyOf(v, name)
		c := vpav1.RecommendedContainerResources{
			ContainerName: name, Target: corev1.ResourceList{}, LowerBound: corev1.ResourceList{}, UpperBound: corev1.ResourceList{}, UncappedTarget: corev1.ResourceList{},
		}
		for _, r := range policy.Resources() {
			if lower, target, upper, ok := h[name].estimateRequest(r, len(names)); ok {
				c.LowerBound[r], c.UpperBound[r] = vertical.Quantity(r, policy.Clamp(r, lower)), vertical.Quantity(r, policy.Clamp(r, upper))
				c.Target[r], c.UncappedTarget[r] = vertical.Quantity(r, policy.Clamp(r, target)), vertical.Quantity(r, target)
			}
		}
		if len(c.Target) > 0 {
			all = append(all, c)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return &vpav1.RecommendedPodResources{ContainerRecommendations: all}
}

// estimateRequest returns the 50th, 90th and 95th percentile with a margin, and not less than the
// container's share of the least that a pod gets. The bounds are the wider the shorter the history is.
func (u *usage) estimateRequest(r corev1.ResourceName, containers int) (lower, target, upper int64, ok bool) {
	h, unit, least := u.cpu, 1000.0, float64(podMinCPU)
	if r == corev1.ResourceMemory {
		h, unit, least = u.copyMemory(), 1, podMinMemory
		for _, p := range u.pods {
			p.addTo(h)
		}
	}
	if h.IsEmpty() {
		return 0, 0, 0, false
	}
	percentile := func(p, factor float64) int64 {
		n := toAmount(h.Percentile(p) * unit)
		return max(toAmount(float64(n+toAmount(float64(n)*margin))*factor), toAmount(least*(1/float64(containers))))
	}
	days := min(float64(u.last.Sub(u.first))/float64(day), float64(u.samples)/day.Minutes())
	return percentile(0.5, math.Pow(1+0.001/days, -2)), percentile(0.9, 1), percentile(0.95, 1+1/days), true
}

func toAmount(x float64) int64 { return int64(min(x, vertical.MaxAmount)) }
