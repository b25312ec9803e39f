package vertical

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
	"k8s.io/utils/ptr"

	"skein.dev/skein/api/vertical"
	"skein.dev/skein/controllers/pods"
)

// updatePods brings the recommendation in the status to pods that run.
func (r *round) updatePods(ctx context.Context, selected []*corev1.Pod) error {
	r.noteTargets()
	if mode := vertical.ModeOf(r.vpa); r.isFirst || mode == vpav1.UpdateModeOff || mode == vpav1.UpdateModeInitial || r.vpa.Status.Recommendation == nil || len(selected) == 0 {
		return nil
	}
	w := Workload{Autoscaler: r.vpa, Pods: selected, Replicas: r.countReplicas(selected), Since: r.kept.since, Refused: r.kept.refused}
	ranges, err := r.kit.Client.CoreV1().LimitRanges(r.namespace).List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return fmt.Errorf("list limit ranges: %w", err)
	}
	for i := range ranges.Items {
		w.LimitRanges = append(w.LimitRanges, &ranges.Items[i])
	}
	for _, u := range w.Plan(r.now) {
		if !u.Evict {
			r.resizePod(ctx, u)
		}
	}
	// Once more, for it is known now which cannot be resized.
	for _, u := range slices.DeleteFunc(w.Plan(r.now), func(u Update) bool { return !u.Evict }) {
		if r.evictPod(ctx, u.Pod) {
			r.kit.Recorder.Eventf(u.Pod, nil, corev1.EventTypeNormal, "EvictedByVPA", "Evict", "Pod was evicted by VPA Updater to apply resource recommendation.")
			r.kit.Recorder.Eventf(r.vpa, nil, corev1.EventTypeNormal, "EvictedPod", "Evict", "VPA Updater evicted Pod %s to apply resource recommendation.", u.Pod.Name)
		}
	}
	return nil
}

// noteTargets begins anew with the pods when they are to get something else.
func (r *round) noteTargets() {
	if targets := fmt.Sprint(r.vpa.Generation, describeTargets(&r.vpa.Status)); targets != r.kept.targets {
		r.kept.targets, r.kept.since, r.kept.refused = targets, r.now, map[types.UID]bool{}
	}
}

// countReplicas returns how many pods the controllers of the pods want.
func (r *round) countReplicas(selected []*corev1.Pod) map[types.UID]int {
	out := map[types.UID]int{}
	for _, p := range selected {
		ref := metav1.GetControllerOfNoCopy(p)
		switch owner := r.findWorkload(schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind(), ref.Name).(type) {
		case *appsv1.ReplicaSet:
			out[ref.UID] = int(ptr.Deref(owner.Spec.Replicas, 1))
		case *appsv1.StatefulSet:
			out[ref.UID] = int(ptr.Deref(owner.Spec.Replicas, 1))
		case *corev1.ReplicationController:
			out[ref.UID] = int(ptr.Deref(owner.Spec.Replicas, 1))
		case *appsv1.DaemonSet:
			out[ref.UID] = int(owner.Status.DesiredNumberScheduled)
		}
	}
	return out
}

// resizePod changes a pod's resources in place. If that restarts a container, it does so only
// if the pod's PodDisruptionBudget would let it be evicted.
func (r *round) resizePod(ctx context.Context, u Update) {
	if u.Restarts && !r.evictPod(ctx, u.Pod, metav1.DryRunAll) {
		return
	}
	var containers []map[string]any
	for _, c := range u.Containers {
		containers = append(containers, map[string]any{"name": c.Name, "resources": c.Resources})
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": u.Pod.UID}, "spec": map[string]any{"containers": containers}})
	if err == nil {
		_, err = r.kit.Client.CoreV1().Pods(r.namespace).Patch(ctx, u.Pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "resize")
	}
	switch {
	case err == nil:
		r.kit.Recorder.Eventf(u.Pod, nil, corev1.EventTypeNormal, "InPlaceResizedByVPA", "Resize", "Pod was resized in place by VPA Updater.")
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
	default:
		// Invalid is another class of quality of service, which a new pod may have. What a quota
		// forbids it would forbid a new pod, too.
		r.kept.refused[u.Pod.UID] = apierrors.IsInvalid(err)
		r.recordWarning("FailedResize", "pod "+u.Pod.Name+": "+err.Error())
	}
}

// evictPod asks for a pod's eviction, and reports whether it was granted.
func (r *round) evictPod(ctx context.Context, p *corev1.Pod, dryRun ...string) bool {
	err := pods.Evict(ctx, r.kit.Client, p, dryRun...)
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		r.recordWarning("FailedEviction", err.Error())
	}
	return err == nil
}
