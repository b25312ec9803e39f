package vertical

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"

	"skein.dev/skein/controllers/scale"
)

const (
	checkpoints       = "verticalpodautoscalercheckpoints"
	checkpointVersion = "v3" // upstream's
	// peaksAnnotation has the peaks of the intervals that have not ended. Upstream's
	// checkpoints lack them: it forgets up to a day of memory with each restart.
	peaksAnnotation = "mesh.skein.dev/memory-peaks"
	// maxPeaks keeps the annotation small; further ones count as ended.
	maxPeaks = 200
)

// Save returns the history of a container as upstream's checkpoint.
func (h History) Save(container string, now time.Time) (*vpav1.VerticalPodAutoscalerCheckpoint, error) {
	u, ended, open := h[container], h[container].copyMemory(), map[types.UID]*peak{}
	for uid, p := range u.pods {
		if len(open) < maxPeaks {
			open[uid] = p
		} else {
			p.addTo(ended)
		}
	}
	cpu, cpuErr := u.cpu.SaveToChekpoint()
	memory, memoryErr := ended.SaveToChekpoint()
	peaks, err := json.Marshal(open)
	if err := errors.Join(cpuErr, memoryErr, err); err != nil {
		return nil, fmt.Errorf("encode history of container %s: %w", container, err)
	}
	return &vpav1.VerticalPodAutoscalerCheckpoint{
		TypeMeta:   metav1.TypeMeta{APIVersion: vpav1.SchemeGroupVersion.String(), Kind: "VerticalPodAutoscalerCheckpoint"},
		ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{peaksAnnotation: string(peaks)}},
		Spec:       vpav1.VerticalPodAutoscalerCheckpointSpec{ContainerName: container},
		Status: vpav1.VerticalPodAutoscalerCheckpointStatus{
			Version: checkpointVersion, LastUpdateTime: metav1.NewTime(now), CPUHistogram: *cpu, MemoryHistogram: *memory,
			FirstSampleStart: metav1.NewTime(u.first), LastSampleStart: metav1.NewTime(u.last), TotalSamplesCount: u.samples,
		},
	}, nil
}

// Load takes a container's history from a checkpoint, ours or upstream's; of one that
// cannot be read nothing.
func (h History) Load(c *vpav1.VerticalPodAutoscalerCheckpoint) error {
	s, u := &c.Status, History{}.findUsage("")
	if s.Version != checkpointVersion {
		return fmt.Errorf("checkpoint %s: version %q is not known", c.Name, s.Version)
	}
	if err := errors.Join(u.cpu.LoadFromCheckpoint(&s.CPUHistogram), u.memory.LoadFromCheckpoint(&s.MemoryHistogram)); err != nil {
		return fmt.Errorf("checkpoint %s: %w", c.Name, err)
	}
	var open map[types.UID]peak
	_ = json.Unmarshal([]byte(c.Annotations[peaksAnnotation]), &open) // upstream's have none
	for uid, p := range open {
		u.pods[uid] = &p
	}
	u.first, u.last, u.samples = s.FirstSampleStart.Time, s.LastSampleStart.Time, max(s.TotalSamplesCount, 0)
	h[c.Spec.ContainerName] = u
	return nil
}

// loadCheckpoints reads the autoscaler's history, once.
func (r *round) loadCheckpoints(ctx context.Context) error {
	if r.kept.history != nil {
		return nil
	}
	var list vpav1.VerticalPodAutoscalerCheckpointList
	if err := scale.GetJSON(ctx, r.addressRequest(r.api.Get(), checkpoints), &list); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("list checkpoints: %w", err)
	}
	r.kept.history, r.kept.checkpoints = History{}, map[string]string{}
	for i := range list.Items {
		c := &list.Items[i]
		if c.Spec.VPAObjectName != r.vpa.Name {
			continue
		}
		r.kept.checkpoints[c.Spec.ContainerName], r.kept.saved = c.Name, c.Status.LastUpdateTime.Time
		if err := r.kept.history.Load(c); err != nil {
			r.recordWarning("InvalidCheckpoint", err.Error())
		}
	}
	return nil
}

// saveCheckpoints writes the history of each container, and deletes that of those that are forgotten.
func (r *round) saveCheckpoints(ctx context.Context) error {
	for container := range r.kept.history {
		if err := r.saveCheckpoint(ctx, container); err != nil {
			return fmt.Errorf("write checkpoint of container %s: %w", container, err)
		}
	}
	for container, name := range r.kept.checkpoints {
		if r.kept.history[container] != nil {
			continue
		}
		if err := r.addressRequest(r.api.Delete(), checkpoints).Name(name).Do(ctx).Error(); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete checkpoint %s: %w", name, err)
		}
		delete(r.kept.checkpoints, container)
	}
	return nil
}

func (r *round) saveCheckpoint(ctx context.Context, container string) error {
	c, err := r.kept.history.Save(container, r.now)
	if err != nil {
		return err
	}
	c.Spec.VPAObjectName = r.vpa.Name
	c.OwnerReferences = []metav1.OwnerReference{{APIVersion: c.APIVersion, Kind: "VerticalPodAutoscaler", Name: r.vpa.Name, UID: r.vpa.UID}}
	if name := r.kept.checkpoints[container]; name != "" {
		err := replaceFields(ctx, r.addressRequest(r.api.Patch(types.JSONPatchType), checkpoints).Name(name),
			map[string]any{"/status": c.Status, "/metadata/annotations": c.Annotations, "/metadata/ownerReferences": c.OwnerReferences})
		if !apierrors.IsNotFound(err) {
			return err
		}
	}
	create := func() error {
		body, err := json.Marshal(c)
		if err != nil {
			return fmt.Errorf("encode: %w", err)
		}
		return scale.GetJSON(ctx, r.addressRequest(r.api.Post(), checkpoints).SetHeader("Content-Type", "application/json").Body(body), c)
	}
	c.Name = r.vpa.Name + "-" + container // as upstream; but another pair may make the same, or it may be too long
	if err = create(); apierrors.IsAlreadyExists(err) || apierrors.IsInvalid(err) {
		c.Name = string(r.vpa.UID) + "-" + container
		err = create()
	}
	if err == nil || apierrors.IsAlreadyExists(err) {
		r.kept.checkpoints[container] = c.Name
	}
	return err
}
