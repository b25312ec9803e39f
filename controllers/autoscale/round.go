package autoscale

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/util/retry"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/clusterset"
	"skein.dev/skein/controllers/scale"
)

// metricsTimeout bounds the reading of one autoscaler's metrics, so that time
// is left to say in its status that they did not come.
const metricsTimeout = 10 * time.Second

// round is one look at one autoscaler.
type round struct {
	*Controller
	stored *autoscalingv2.HorizontalPodAutoscaler // as the API has it
	hpa    *autoscalingv2.HorizontalPodAutoscaler // with the status as it is to be
	kept   *memory
	now    time.Time
}

// scaleTarget computes the number of replicas, writes it to the target's scale,
// and records the result in the status. What fails is said there, and tried again
// in the next period.
func (r *round) scaleTarget(ctx context.Context) error {
	h, ref := r.hpa, r.hpa.Spec.ScaleTargetRef
	h.Status.ObservedGeneration = new(h.Generation)
	target := scale.Target{Client: r.api, Namespace: h.Namespace, Name: ref.Name}
	var s *autoscalingv1.Scale
	var err error
	if target.Resource, err = scale.FindResource(ctx, r.api, ref.APIVersion, ref.Kind); err == nil {
		s, err = target.Get(ctx)
	}
	if err != nil {
		r.recordWarning("FailedGetScale", err.Error())
		r.setCondition(autoscalingv2.AbleToScale, false, Reason{"FailedGetScale", "the HPA controller was unable to get the target's current scale: " + err.Error()})
		return nil // the status reports it
	}
	r.setCondition(autoscalingv2.AbleToScale, true, Reason{"SucceededGetScale", "the HPA controller was able to get the target's current scale"})
	h.Status.CurrentReplicas, h.Status.CurrentMetrics = s.Spec.Replicas, nil
	if d, err := r.deployments.Deployments(h.Namespace).Get(ref.Name); err == nil && d.UID == s.UID && clusterset.IsSpread(d) {
		why := Reason{"SpreadOverClusters", "scaling is disabled since the target runs in several clusters, and the HPA sees only the pods of this one"}
		r.recordWarning(why.Name, why.Message)
		r.setCondition(autoscalingv2.ScalingActive, false, why)
		return nil
	}
	r.kept.history.Begin(s.Spec.Replicas, r.now)
	desired, why, ok := r.chooseReplicas(ctx, s)
	switch {
	case !ok:
		return nil
	case desired == s.Spec.Replicas:
		h.Status.DesiredReplicas = desired
		return nil
	default:
		return r.rescaleTarget(ctx, target, s, desired, why)
	}
}

// chooseReplicas returns the number that the target is to have and why; false if
// the metrics do not tell.
func (r *round) chooseReplicas(ctx context.Context, s *autoscalingv1.Scale) (desired int32, why string, ok bool) {
	spec, current := &r.hpa.Spec, s.Spec.Replicas
	least := ptr.Deref(spec.MinReplicas, 1)
	// A target that a person has set to zero stays there (KEP-2021).
	scaledToZero := slices.ContainsFunc(r.hpa.Status.Conditions, func(c autoscalingv2.HorizontalPodAutoscalerCondition) bool {
		return c.Type == autoscalingv2.ScaledToZero && c.Status == corev1.ConditionTrue
	})
	switch {
	case current == 0 && !scaledToZero:
		r.setCondition(autoscalingv2.ScalingActive, false, Reason{"ScalingDisabled", "scaling is disabled since the replica count of the target is zero"})
		return 0, "", true
	case current > spec.MaxReplicas:
		return spec.MaxReplicas, "Current number of replicas above Spec.MaxReplicas", true
	case current < least: // from zero too: metrics of pods cannot be had without pods
		return least, "Current number of replicas below Spec.MinReplicas", true
	}
	asked, ok := r.consultMetrics(ctx, s)
	if !ok {
		return 0, "", false
	}
	d := r.kept.history.Decide(spec, current, asked.Replicas, r.now)
	r.setCondition(autoscalingv2.AbleToScale, true, d.Stabilized)
	r.setCondition(autoscalingv2.ScalingLimited, d.IsLimited, d.Limit)
	switch {
	case asked.Replicas > current:
		why = asked.Metric + " above target"
	case asked.Replicas < current:
		why = "All metrics below target"
	}
	return d.Replicas, why, true
}

// consultMetrics returns the highest proposal of all metrics. It returns false if
// none could be read, or if one could not and the others would scale down.
func (r *round) consultMetrics(ctx context.Context, s *autoscalingv1.Scale) (best Proposal, ok bool) {
	selector, selected, ok := r.selectPods(s.Status.Selector)
	if !ok {
		return best, false
	}
	ctx, cancel := context.WithTimeout(ctx, metricsTimeout)
	defer cancel()
	source := &metricsClient{api: r.api, namespace: r.hpa.Namespace, pods: selector}
	w := Workload{
		Replicas: s.Spec.Replicas, Running: s.Status.Replicas, Pods: selected,
		Tolerances: TolerancesOf(r.hpa.Spec.Behavior, r.options.Tolerance), Options: r.options, Now: r.now,
	}
	all := r.hpa.Spec.Metrics
	r.hpa.Status.CurrentMetrics = make([]autoscalingv2.MetricStatus, len(all)) // by position: kubectl pairs them with the spec's
	var failures []Reason
	for i := range all {
		samples, err := source.fetchSamples(ctx, &all[i])
		var p Proposal
		if err == nil {
			p, err = w.Propose(&all[i], samples)
		}
		if err != nil {
			reason := "FailedGet" + string(all[i].Type) + "Metric"
			r.recordWarning(reason, err.Error())
			failures = append(failures, Reason{reason, err.Error()})
			continue
		}
		r.hpa.Status.CurrentMetrics[i] = p.Status
		if best.Metric == "" || p.Replicas > best.Replicas {
			best = p
		}
	}
	if len(failures) > 0 && (len(failures) == len(all) || best.Replicas < w.Replicas) {
		first := failures[0]
		r.recordWarning("FailedComputeMetricsReplicas", fmt.Sprintf("invalid metrics (%d invalid out of %d), first error is: %s", len(failures), len(all), first.Message))
		r.setCondition(autoscalingv2.ScalingActive, false, Reason{first.Name, "the HPA was unable to compute the replica count: " + first.Message})
		return best, false
	}
	r.setCondition(autoscalingv2.ScalingActive, true, Reason{"ValidMetricFound", "the HPA was able to successfully calculate a replica count from " + best.Metric})
	return best, true
}

// selectPods returns the target's pods; false if they are not known, or are
// another autoscaler's too.
func (r *round) selectPods(text string) (labels.Selector, []*corev1.Pod, bool) {
	refuse := func(event string, why Reason) (labels.Selector, []*corev1.Pod, bool) {
		r.recordWarning(cmp.Or(event, why.Name), why.Message)
		r.setCondition(autoscalingv2.ScalingActive, false, why)
		return nil, nil, false
	}
	if text == "" {
		return refuse("SelectorRequired", Reason{"InvalidSelector", "the HPA target's scale is missing a selector"})
	}
	selector, err := labels.Parse(text)
	if err != nil {
		return refuse("", Reason{"InvalidSelector", "the selector of the HPA target's scale cannot be read: " + err.Error()})
	}
	selected := r.pods.ListSelected(r.hpa.Namespace, selector)
	if names := r.claimPods(r.kept, selector, selected); len(names) > 1 {
		return refuse("", Reason{"AmbiguousSelector", fmt.Sprintf("pods by selector %s are controlled by more than one HPA (e.g. %v)", text, names[:2])})
	}
	return selector, selected, true
}

// rescaleTarget writes the number to the target.
func (r *round) rescaleTarget(ctx context.Context, target scale.Target, s *autoscalingv1.Scale, desired int32, why string) error {
	current := s.Spec.Replicas
	notZero := Reason{"NotScaledToZero", "the HPA controller did not scale the workload to zero"}
	if desired == 0 {
		// On record first: a controller that ended between the two writes would
		// leave a zero that looks like a person's, for good.
		r.setCondition(autoscalingv2.ScaledToZero, true, Reason{"ScaledToZero", "the HPA controller scaled the workload to zero"})
		if err := r.writeStatus(ctx); err != nil {
			return err
		}
	}
	err := retry.RetryOnConflict(retry.DefaultRetry, func() (err error) {
		if s == nil {
			if s, err = target.Get(ctx); err != nil {
				return err
			}
		}
		s.Spec.Replicas = desired
		err, s = target.Update(ctx, s), nil
		return err
	})
	if err != nil {
		r.recordWarning("FailedRescale", fmt.Sprintf("New size: %d; reason: %s; error: %v", desired, why, err))
		r.setCondition(autoscalingv2.AbleToScale, false, Reason{"FailedUpdateScale", "the HPA controller was unable to update the target scale: " + err.Error()})
		return nil // the status reports it
	}
	if desired > 0 {
		r.setCondition(autoscalingv2.ScaledToZero, false, notZero)
	}
	r.setCondition(autoscalingv2.AbleToScale, true, Reason{"SucceededRescale", fmt.Sprintf("the HPA controller was able to update the target scale to %d", desired)})
	r.kit.Recorder.Eventf(r.stored, nil, corev1.EventTypeNormal, "SuccessfulRescale", "Rescale", "New size: %d; reason: %s", desired, why)
	r.kept.history.RecordScale(current, desired, r.now)
	r.hpa.Status.DesiredReplicas, r.hpa.Status.LastScaleTime = desired, &metav1.Time{Time: r.now}
	return nil
}

// writeStatus writes the status if it has changed.
func (r *round) writeStatus(ctx context.Context) error {
	if equality.Semantic.DeepEqual(r.stored.Status, r.hpa.Status) {
		return nil
	}
	written, err := r.kit.Client.AutoscalingV2().HorizontalPodAutoscalers(r.hpa.Namespace).UpdateStatus(ctx, r.hpa, metav1.UpdateOptions{})
	if err == nil {
		r.stored, r.hpa.ResourceVersion = written, written.ResourceVersion
	} else if !apierrors.IsNotFound(err) {
		return fmt.Errorf("write autoscaler status: %w", err)
	}
	return nil
}

// recordWarning records an event, where users look first when nothing is scaled.
func (r *round) recordWarning(reason, message string) {
	r.kit.Recorder.Eventf(r.stored, nil, corev1.EventTypeWarning, reason, "Rescale", "%s", message)
}

// setCondition sets a condition; its transition time moves only when its status
// is another than the stored one.
func (r *round) setCondition(t autoscalingv2.HorizontalPodAutoscalerConditionType, holds bool, why Reason) {
	next := autoscalingv2.HorizontalPodAutoscalerCondition{
		Type: t, Status: corev1.ConditionFalse, Reason: why.Name, Message: why.Message, LastTransitionTime: metav1.NewTime(r.now).Rfc3339Copy(),
	}
	if holds {
		next.Status = corev1.ConditionTrue
	}
	isSame := func(c autoscalingv2.HorizontalPodAutoscalerCondition) bool { return c.Type == t }
	if was := r.stored.Status.Conditions; slices.ContainsFunc(was, isSame) {
		if c := was[slices.IndexFunc(was, isSame)]; c.Status == next.Status {
			next.LastTransitionTime = c.LastTransitionTime
		}
	}
	if i := slices.IndexFunc(r.hpa.Status.Conditions, isSame); i >= 0 {
		r.hpa.Status.Conditions[i] = next
	} else {
		r.hpa.Status.Conditions = append(r.hpa.Status.Conditions, next)
	}
}
