package vertical

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
	"k8s.io/client-go/rest"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"skein.dev/skein/api/vertical"
	"skein.dev/skein/controllers/scale"
)

const (
	// checkpointPeriod is how often a history is written while its targets stay the same.
	checkpointPeriod = 30 * time.Minute
	// boundsSlack is the fraction by which bounds may have moved before the status is written
	// for them alone. They narrow with every sample.
	boundsSlack = 0.1
)

// round is one look at one autoscaler.
type round struct {
	*Controller
	namespace string
	vpa       *vertical.Autoscaler // the round's own
	rivals    []*vertical.Autoscaler
	kept      *memory
	isFirst   bool // not all rivals may be known yet, so no pod is changed
	now       time.Time
}

func (r *round) addressRequest(request *rest.Request, resource string) *rest.Request {
	return request.AbsPath("/apis", vpav1.SchemeGroupVersion.String()).Namespace(r.namespace).Resource(resource)
}

func (r *round) run(ctx context.Context) error {
	wrong := vertical.Check(r.vpa)
	var selected []*corev1.Pod
	if wrong == nil {
		all, _ := r.pods.Pods(r.namespace).List(labels.Everything()) // a lister over a store never fails
		selected = slices.DeleteFunc(all, func(p *corev1.Pod) bool {
			return vertical.Choose([]*vertical.Autoscaler{r.vpa}, p, r.findWorkload) == nil
		})
	}
	if named := r.vpa.Spec.Recommenders; len(named) != 1 || named[0] == nil || named[0].Name == "default" {
		if err := r.updateRecommendation(ctx, selected, wrong); err != nil {
			return err
		}
	}
	if wrong != nil {
		return nil //nolint:nilerr // the status says it
	}
	r.warnOfConflicts(selected)
	return r.updatePods(ctx, slices.DeleteFunc(selected, func(p *corev1.Pod) bool { return vertical.Choose(r.rivals, p, r.findWorkload).UID != r.vpa.UID }))
}

// findWorkload implements vertical.FindWorkload.
func (r *round) findWorkload(kind schema.GroupKind, name string) metav1.Object {
	informer := r.workloads[kind]
	if informer == nil {
		return nil
	}
	obj, _, _ := informer.GetStore().GetByKey(r.namespace + "/" + name) // a store in memory does not fail
	found, _ := obj.(metav1.Object)
	return found
}

// updateRecommendation takes a sample of the pods, and writes checkpoints and status if there is news.
func (r *round) updateRecommendation(ctx context.Context, selected []*corev1.Pod, wrong error) error {
	if err := r.loadCheckpoints(ctx); err != nil {
		return err
	}
	next, h := r.vpa.Status.DeepCopy(), r.kept.history
	if wrong == nil {
		h.Retire(r.vpa, selected, r.now)
		r.warnOf("FailedGetResourceMetric", r.samplePods(ctx, selected))
		if advice := h.Recommend(r.vpa, selected); advice != nil || len(h) > 0 { // without a history the last one stands
			next.Recommendation = advice
		}
	}
	if describeTargets(next) != describeTargets(&r.vpa.Status) || len(selected) > 0 && r.now.Sub(r.kept.saved) >= checkpointPeriod {
		r.warnOf("FailedCheckpoint", r.saveCheckpoints(ctx))
		r.kept.saved = r.now
	}
	next.ObservedGeneration, next.Conditions = new(r.vpa.Generation), r.listConditions(next.Recommendation != nil, len(selected) > 0, wrong)
	if !hasNews(&r.vpa.Status, next) {
		return nil
	}
	request := r.addressRequest(r.api.Patch(types.JSONPatchType), vertical.Resource().Resource).Name(r.vpa.Name).SubResource("status")
	if err := replaceFields(ctx, request, map[string]any{"/status": next}); err != nil {
		return fmt.Errorf("write status of vertical autoscaler: %w", err)
	}
	r.vpa.Status = *next
	return nil
}

// samplePods adds what the pods use to the history, and whether they were killed for lack of memory.
func (r *round) samplePods(ctx context.Context, selected []*corev1.Pod) error {
	if len(selected) == 0 {
		return nil
	}
	byName, common := map[string]*corev1.Pod{}, maps.Clone(selected[0].Labels)
	for _, p := range selected {
		byName[p.Name] = p
		maps.DeleteFunc(common, func(key, value string) bool { have, ok := p.Labels[key]; return !ok || have != value })
		r.kept.history.AddKills(r.vpa, p, r.now)
	}
	var list metricsv1beta1.PodMetricsList
	request := r.api.Get().AbsPath("/apis/metrics.k8s.io/v1beta1/namespaces", r.namespace, "pods").Param("labelSelector", labels.Set(common).String())
	if err := scale.GetJSON(ctx, request, &list); err != nil {
		return fmt.Errorf("unable to fetch metrics from resource metrics API: %w", err)
	}
	for _, m := range list.Items {
		for _, c := range m.Containers {
			if p := byName[m.Name]; p != nil && hasContainer([]*corev1.Pod{p}, c.Name) {
				r.kept.history.AddSample(r.vpa, p.UID, c.Name, c.Usage, m.Timestamp.Time)
			}
		}
	}
	return nil
}

// listConditions returns upstream's conditions.
func (r *round) listConditions(recommends, hasPods bool, wrong error) (all []vpav1.VerticalPodAutoscalerCondition) {
	add := func(t vpav1.VerticalPodAutoscalerConditionType, status corev1.ConditionStatus, reason, message string) {
		c := vpav1.VerticalPodAutoscalerCondition{Type: t, Status: status, Reason: reason, Message: message, LastTransitionTime: metav1.NewTime(r.now)}
		for _, was := range r.vpa.Status.Conditions {
			if was.Type == t && was.Status == status {
				c.LastTransitionTime = was.LastTransitionTime
			}
		}
		all = append(all, c)
	}
	reason, message := "NoSamples", "No pod has been measured yet"
	if wrong != nil {
		reason, message = "InvalidSpec", wrong.Error()
		add(vpav1.ConfigUnsupported, corev1.ConditionTrue, reason, message)
	} else if t := r.vpa.Spec.TargetRef; !hasPods {
		reason, message = "NoPodsMatched", "No pods match this VPA object: none is controlled by "+t.Kind+" "+t.Name
		add(vpav1.NoPodsMatched, corev1.ConditionTrue, reason, message)
	}
	if recommends {
		add(vpav1.RecommendationProvided, corev1.ConditionTrue, "", "")
	} else {
		add(vpav1.RecommendationProvided, corev1.ConditionFalse, reason, message)
	}
	return all
}

// describeTargets returns a text that is the same for the same targets.
func describeTargets(s *vpav1.VerticalPodAutoscalerStatus) string {
	var all [][]any
	if s.Recommendation != nil {
		for _, c := range s.Recommendation.ContainerRecommendations {
			all = append(all, []any{c.ContainerName, listAmounts(c.Target), listAmounts(c.UncappedTarget)})
		}
	}
	return fmt.Sprint(all)
}

func listAmounts(l corev1.ResourceList) [2]int64 {
	return [2]int64{vertical.Amount(l, corev1.ResourceCPU), vertical.Amount(l, corev1.ResourceMemory)}
}

// hasNews reports whether a status is worth a write.
func hasNews(was, next *vpav1.VerticalPodAutoscalerStatus) bool {
	if describeTargets(was) != describeTargets(next) || !equality.Semantic.DeepEqual(was.Conditions, next.Conditions) ||
		!equality.Semantic.DeepEqual(was.ObservedGeneration, next.ObservedGeneration) {
		return true
	}
	hasMoved := func(from, to corev1.ResourceList) bool {
		a, b := listAmounts(from), listAmounts(to)
		return math.Abs(float64(b[0]-a[0])) > boundsSlack*float64(a[0]) || math.Abs(float64(b[1]-a[1])) > boundsSlack*float64(a[1])
	}
	if next.Recommendation == nil {
		return false
	}
	for i, c := range next.Recommendation.ContainerRecommendations {
		if old := was.Recommendation.ContainerRecommendations[i]; hasMoved(old.LowerBound, c.LowerBound) || hasMoved(old.UpperBound, c.UpperBound) {
			return true
		}
	}
	return false
}

// warnOfConflicts tells what keeps the autoscaler from working as its owner would expect.
func (r *round) warnOfConflicts(selected []*corev1.Pod) {
	if vertical.ModeOf(r.vpa) == vpav1.UpdateModeOff || len(selected) == 0 {
		return
	}
	if first := vertical.Choose(r.rivals, selected[0], r.findWorkload); first != nil && first.UID != r.vpa.UID {
		r.recordWarning("AmbiguousTarget", "the pods get their resources from the older VerticalPodAutoscaler "+first.Name)
	}
	if selected[0].Spec.Resources != nil {
		r.recordWarning("PodLevelResources", "pods that have spec.resources are left unchanged")
	}
	all, _ := r.horizontal.HorizontalPodAutoscalers(r.namespace).List(labels.Everything()) // a lister over a store never fails
	controlled, target := vertical.PolicyOf(r.vpa, selected[0].Spec.Containers[0].Name).Resources(), r.vpa.Spec.TargetRef
	for _, h := range all {
		if h.Spec.ScaleTargetRef.Kind == target.Kind && h.Spec.ScaleTargetRef.Name == target.Name && slices.ContainsFunc(h.Spec.Metrics, func(m autoscalingv2.MetricSpec) bool {
			return m.Resource != nil && m.Resource.Target.AverageUtilization != nil && slices.Contains(controlled, m.Resource.Name)
		}) {
			r.recordWarning("ConflictingAutoscaler", "HorizontalPodAutoscaler "+h.Name+" scales on a percentage of the requests that this autoscaler changes: "+
				"use an averageValue target there, or change controlledResources here")
			return
		}
	}
}

// recordEvent records an event, unless it is the last of its reason once more.
func (r *round) recordEvent(kind, reason, message string) {
	if r.kept.said[reason] != message {
		r.kept.said[reason] = message
		r.kit.Recorder.Eventf(r.vpa, nil, kind, reason, "Autoscale", "%s", message)
	}
}

func (r *round) recordWarning(reason, message string) {
	r.recordEvent(corev1.EventTypeWarning, reason, message)
}

// warnOf records an event for an error, once until there has been none.
func (r *round) warnOf(reason string, err error) {
	if err == nil {
		delete(r.kept.said, reason)
		return
	}
	r.recordWarning(reason, err.Error())
}

// replaceFields sends a JSON patch that replaces the fields at the paths as a whole.
func replaceFields(ctx context.Context, request *rest.Request, fields map[string]any) error {
	var patch []map[string]any
	for path, value := range fields {
		patch = append(patch, map[string]any{"op": "add", "path": path, "value": value})
	}
	body, err := json.Marshal(patch)
	if err != nil {
		return fmt.Errorf("encode patch: %w", err)
	}
	return request.SetHeader("Accept", "application/json").Body(body).Do(ctx).Error()
}
