package autoscale

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"

	"skein.dev/skein/controllers/pods"
)

var (
	errNoPods    = errors.New("no pods returned by selector while calculating replica count")
	errNoSamples = errors.New("did not receive metrics for targeted pods (pods might be unready)")
	errNoRequest = errors.New("cannot calculate utilization: the pods have no requests for this resource")
)

// Workload is the target of an autoscaler at one moment.
type Workload struct {
	Replicas   int32 // that its spec asks for
	Running    int32 // that its status counts
	Pods       []*corev1.Pod
	Tolerances Tolerances
	Options    Options
	Now        time.Time
}

// Proposal is the number of replicas that one metric asks for, with the metric
// as messages name it and as the status reports it.
type Proposal struct {
	Replicas int32
	Metric   string
	Status   autoscalingv2.MetricStatus
}

// Propose computes how many pods one metric asks for.
func (w Workload) Propose(m *autoscalingv2.MetricSpec, samples Samples) (p Proposal, err error) {
	p.Status.Type = m.Type
	var current autoscalingv2.MetricValueStatus
	switch {
	case m.Resource != nil:
		p.Metric = describeResource(m.Resource.Name, "resource", m.Resource.Target)
		p.Replicas, current, err = w.proposeByPods(podMetric{resource: m.Resource.Name, target: m.Resource.Target}, samples)
		p.Status.Resource = &autoscalingv2.ResourceMetricStatus{Name: m.Resource.Name, Current: current}
	case m.ContainerResource != nil:
		s := m.ContainerResource
		p.Metric = describeResource(s.Name, "container resource", s.Target)
		p.Replicas, current, err = w.proposeByPods(podMetric{resource: s.Name, container: s.Container, target: s.Target}, samples)
		p.Status.ContainerResource = &autoscalingv2.ContainerResourceMetricStatus{Name: s.Name, Container: s.Container, Current: current}
	case m.Pods != nil && m.Pods.Target.AverageValue != nil:
		p.Metric = "pods metric " + m.Pods.Metric.Name
		p.Replicas, current, err = w.proposeByPods(podMetric{target: m.Pods.Target}, samples)
		p.Status.Pods = &autoscalingv2.PodsMetricStatus{Metric: m.Pods.Metric, Current: current}
	case m.Object != nil:
		target := m.Object.Target
		if target.Type == autoscalingv2.ValueMetricType { // it alone may have both values
			target.AverageValue = nil
		}
		p.Metric = m.Object.DescribedObject.Kind + " metric " + m.Object.Metric.Name
		p.Replicas, current, err = w.proposeByTotal(target, samples)
		p.Status.Object = &autoscalingv2.ObjectMetricStatus{Metric: m.Object.Metric, DescribedObject: m.Object.DescribedObject, Current: current}
	case m.External != nil:
		p.Metric = "external metric " + m.External.Metric.Name
		p.Replicas, current, err = w.proposeByTotal(m.External.Target, samples)
		p.Status.External = &autoscalingv2.ExternalMetricStatus{Metric: m.External.Metric, Current: current}
	default:
		err = errNoSource
	}
	return p, err
}

func describeResource(name corev1.ResourceName, source string, t autoscalingv2.MetricTarget) string {
	if t.AverageValue != nil {
		return fmt.Sprintf("%s resource", name)
	}
	return fmt.Sprintf("%s %s utilization (percentage of request)", name, source)
}

// proposeByTotal computes the replicas for a metric that is not measured at pods,
// and so has a value without them: the sum of its samples.
func (w Workload) proposeByTotal(t autoscalingv2.MetricTarget, samples Samples) (int32, autoscalingv2.MetricValueStatus, error) {
	var total float64
	for _, s := range samples {
		total += float64(s.Value)
	}
	var current autoscalingv2.MetricValueStatus
	if t.AverageValue != nil {
		each := float64(milliValue(*t.AverageValue))
		current.AverageValue = newMilliQuantity(math.Ceil(total/float64(max(w.Running, 1))), resource.DecimalSI)
		if w.Running > 0 && w.Tolerances.containsRatio(total/(each*float64(w.Running))) {
			return w.Running, current, nil
		}
		return roundUp(total / each), current, nil
	}
	if t.Value == nil {
		return 0, current, errNoSource
	}
	current.Value = newMilliQuantity(total, resource.DecimalSI)
	ratio := total / float64(milliValue(*t.Value))
	switch {
	case w.Replicas == 0:
		return roundUp(ratio), current, nil
	case w.Tolerances.containsRatio(ratio):
		return w.Replicas, current, nil
	case len(w.Pods) == 0:
		return 0, current, errNoPods
	}
	ready := 0
	for _, p := range w.Pods {
		if p.Status.Phase == corev1.PodRunning && pods.Ready(p) {
			ready++
		}
	}
	return roundUp(ratio * float64(ready)), current, nil
}

// podMetric is a metric of which each pod has a value.
type podMetric struct {
	resource  corev1.ResourceName // "": a custom metric
	container string              // "": all containers
	target    autoscalingv2.MetricTarget
}

// podGroup sums up some pods. The basis of a pod is its request, or the target's
// value if that is no percentage.
type podGroup struct {
	count       int
	used, basis float64
}

func (g *podGroup) add(other podGroup) {
	g.count, g.used, g.basis = g.count+other.count, g.used+other.used, g.basis+other.basis
}

// ratioOf returns how many times the target the pods use. Percentages and averages
// are cut to whole numbers, as the status shows them.
func (m podMetric) ratioOf(g podGroup) float64 {
	if m.target.AverageValue != nil {
		return math.Trunc(g.used/float64(g.count)) / float64(milliValue(*m.target.AverageValue))
	}
	return math.Trunc(g.used*100/g.basis) / float64(*m.target.AverageUtilization)
}

// proposeByPods computes the replicas for a metric of pods. Those without a usable
// sample count against the direction of the change: as idle when scaling up, as
// fully used when scaling down.
func (w Workload) proposeByPods(m podMetric, samples Samples) (int32, autoscalingv2.MetricValueStatus, error) {
	var current autoscalingv2.MetricValueStatus
	measured, unready, missing, err := w.groupPods(m, samples)
	if err != nil {
		return 0, current, err
	}
	format := resource.DecimalSI
	if m.resource == corev1.ResourceMemory {
		format = resource.BinarySI
	}
	current.AverageValue = newMilliQuantity(measured.used/float64(measured.count), format)
	if m.target.AverageValue == nil {
		current.AverageUtilization = new(roundUp(math.Trunc(measured.used * 100 / measured.basis)))
		missing.used = missing.basis * float64(max(100, *m.target.AverageUtilization)) / 100
	} else {
		missing.used = missing.basis
	}
	ratio, all := m.ratioOf(measured), measured
	if ratio > 1 {
		missing.used = 0
		all.add(unready)
	}
	if ratio != 1 {
		all.add(missing)
	}
	cautious := m.ratioOf(all)
	replicas := roundUp(cautious * float64(all.count))
	turned := (ratio < 1) != (cautious < 1) || cautious < 1 && replicas > w.Replicas || cautious > 1 && replicas < w.Replicas
	if w.Tolerances.containsRatio(cautious) || all.count > measured.count && turned {
		return w.Replicas, current, nil
	}
	return replicas, current, nil
}

// groupPods sums up the pods that have a usable sample, those that are starting, and
// those without a sample. It fails if there are none of the first.
func (w Workload) groupPods(m podMetric, samples Samples) (measured, unready, missing podGroup, err error) {
	if len(w.Pods) == 0 {
		return measured, unready, missing, errNoPods
	}
	for _, p := range w.Pods {
		if p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodFailed {
			continue
		}
		basis, err := m.basisOf(p)
		if err != nil {
			return measured, unready, missing, err
		}
		one := podGroup{count: 1, basis: float64(basis)}
		switch s, ok := samples[p.Name]; {
		case p.Status.Phase == corev1.PodPending, ok && m.resource == corev1.ResourceCPU && w.isStarting(p, s):
			unready.add(one)
		case !ok:
			missing.add(one)
		default:
			one.used = float64(s.Value)
			measured.add(one)
		}
	}
	if measured.count == 0 {
		err = errNoSamples
	} else if measured.basis == 0 {
		err = errNoRequest
	}
	return measured, unready, missing, err
}

// basisOf returns the target's value, or the pod's request: its own if it has one
// (KEP-2837), else the sum of those of its containers and sidecars.
func (m podMetric) basisOf(p *corev1.Pod) (int64, error) {
	switch {
	case m.target.AverageValue != nil:
		return milliValue(*m.target.AverageValue), nil
	case m.target.AverageUtilization == nil:
		return 0, errNoSource
	case m.container == "" && resourcehelper.IsPodLevelRequestsSet(p):
		q, ok := resourcehelper.PodRequests(p, resourcehelper.PodResourcesOptions{})[m.resource]
		if !ok {
			return 0, fmt.Errorf("missing pod-level request for %s in Pod %s", m.resource, p.Name)
		}
		return milliValue(q), nil
	}
	sum, found := int64(0), false
	for i, c := range slices.Concat(p.Spec.Containers, p.Spec.InitContainers) {
		runs := i < len(p.Spec.Containers) || c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways
		if !runs || m.container != "" && c.Name != m.container {
			continue
		}
		q, ok := c.Resources.Requests[m.resource]
		if !ok {
			return 0, fmt.Errorf("missing request for %s in container %s of Pod %s", m.resource, c.Name, p.Name)
		}
		sum, found = sum+milliValue(q), true
	}
	if !found {
		return 0, fmt.Errorf("container %s not found in Pod %s", m.container, p.Name)
	}
	return sum, nil
}

// isStarting reports whether a sample of CPU may show what the pod needed to start.
func (w Workload) isStarting(p *corev1.Pod, s Sample) bool {
	ready := pods.Condition(p, corev1.PodReady)
	switch {
	case ready == nil || p.Status.StartTime == nil:
		return true
	case w.Now.Sub(p.Status.StartTime.Time) < w.Options.CPUInitializationPeriod:
		return ready.Status == corev1.ConditionFalse || s.Since.Before(ready.LastTransitionTime.Time)
	default: // only if it has never been ready
		return ready.Status == corev1.ConditionFalse && ready.LastTransitionTime.Sub(p.Status.StartTime.Time) < w.Options.InitialReadinessDelay
	}
}

// roundUp returns the next whole number that can be a count of replicas.
func roundUp(x float64) int32 { return int32(min(max(math.Ceil(x), 0), math.MaxInt32)) }

func newMilliQuantity(x float64, format resource.Format) *resource.Quantity {
	const most = 1 << 62 // a float64 cannot tell the largest int64 from an overflow
	return resource.NewMilliQuantity(int64(min(max(x, -most), most)), format)
}
