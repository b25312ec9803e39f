package autoscale_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/controllers/autoscale"
)

var now = time.Unix(100000, 0)

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	out := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), out); err != nil {
		t.Fatal(err)
	}
	return out
}

// newPod returns a pod that requests one core and has been ready for an hour.
func newPod(name string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "app", Name: name, Labels: map[string]string{"app": "web"}}}
	p.Spec.Containers = []corev1.Container{{Name: "c", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": resource.MustParse("1")}}}}
	since := metav1.NewTime(now.Add(-time.Hour))
	p.Status.Phase, p.Status.StartTime = corev1.PodRunning, &since
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: since}}
	return p
}

func readyFor(d time.Duration) func(int, *corev1.Pod) {
	return func(i int, p *corev1.Pod) {
		if i == 0 {
			p.Status.StartTime.Time = now.Add(-d)
			p.Status.Conditions[0].LastTransitionTime.Time = now.Add(-d)
		}
	}
}

func TestAMetricAsksForAsManyPodsAsMeetItsTarget(t *testing.T) {
	const (
		cpu     = `resource: {name: cpu, target: {averageUtilization: 50}}`
		perPod  = `pods: {metric: {name: m}, target: {averageValue: "10"}}`
		object  = `object: {metric: {name: m}, target: {type: Value, value: "10"}}`
		average = `external: {metric: {name: m}, target: {averageValue: "10"}}`
	)
	sidecar := func(_ int, p *corev1.Pod) {
		c := *p.Spec.Containers[0].DeepCopy()
		c.Name, c.RestartPolicy = "side", new(corev1.ContainerRestartPolicyAlways)
		p.Spec.InitContainers = []corev1.Container{{Name: "first"}, c}
	}
	for _, row := range []struct {
		name, metric string
		pods         int
		used         string // "-": no sample
		change       func(int, *corev1.Pod)
		behavior     string
		want         int32
		wantErr      string
	}{
		{name: "twice the goal", metric: cpu, pods: 3, used: "1 1 1", want: 6},
		{name: "half of it", metric: cpu, pods: 4, used: "250m 250m 250m 250m", want: 2},
		{name: "nearly right is right", metric: cpu, pods: 3, used: "520m 530m 510m", want: 3},
		{name: "percentages are whole", metric: cpu, pods: 2, used: "1009m 1009m", want: 4},
		{name: "an exact autoscaler", metric: cpu, pods: 3, used: "520m 530m 510m", behavior: "scaleUp: {tolerance: 10m}", want: 4},
		{name: "is so in one direction", metric: cpu, pods: 20, used: strings.Repeat("460m ", 20), behavior: "scaleUp: {tolerance: 10m}", want: 20},
		{name: "a pod without a sample holds growth back", metric: cpu, pods: 3, used: "1 1 -", want: 4},
		{name: "and shrinking", metric: cpu, pods: 3, used: "100m 100m -", want: 3},
		{name: "but turns nothing around", metric: cpu, pods: 4, used: "600m - - -", want: 4},
		{name: "CPU from before a pod was ready is not believed", metric: cpu, pods: 3, used: "1 500m 500m", change: readyFor(10 * time.Second), want: 3},
		{name: "that of a whole window after it is", metric: cpu, pods: 3, used: "1 500m 500m", change: readyFor(20 * time.Second), want: 4},
		{name: "sidecars request too", metric: cpu, pods: 2, used: "2 2", change: sidecar, want: 4},
		{name: "one container", metric: `containerResource: {name: cpu, container: side, target: {averageUtilization: 50}}`, pods: 1, used: "2", change: sidecar, want: 4},
		{name: "that is not there", metric: `containerResource: {name: cpu, container: x, target: {averageUtilization: 50}}`, pods: 1, used: "2", wantErr: "container x not found"},
		{name: "a pod's own request", metric: cpu, pods: 1, used: "4", want: 2, change: func(_ int, p *corev1.Pod) {
			p.Spec.Resources = &corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": resource.MustParse("4")}}
		}},
		{name: "no request", metric: `resource: {name: memory, target: {averageUtilization: 50}}`, pods: 1, used: "1", wantErr: "missing request for memory in container c"},
		{name: "no sample", metric: cpu, pods: 1, used: "-", wantErr: "did not receive metrics"},
		{name: "a metric of pods", metric: perPod, pods: 2, used: "30 20", want: 5},
		{name: "of which one is silent", metric: perPod, pods: 4, used: "2 2 2 -", want: 2},
		{name: "an object's value", metric: object, pods: 3, used: "20", want: 6},
		{name: "counts only ready pods", metric: object, pods: 3, used: "20", want: 4, change: func(i int, p *corev1.Pod) {
			if i == 0 {
				p.Status.Conditions = nil
			}
		}},
		{name: "from zero", metric: object, used: "1", want: 1},
		{name: "series are added up", metric: average, pods: 2, used: "25 30", want: 6},
		{name: "to zero", metric: average, pods: 2, used: "0", want: 0},
		{name: "zero stays", metric: average, used: "0", want: 0},
		{name: "nothing overflows", metric: average, pods: 1, used: "9P 9P 9P", want: 1<<31 - 1},
	} {
		w := autoscale.Workload{
			Replicas: int32(row.pods), Running: int32(row.pods), Now: now,
			Tolerances: autoscale.TolerancesOf(parse[autoscalingv2.HorizontalPodAutoscalerBehavior](t, row.behavior), 0.1), Options: autoscale.DefaultOptions(),
		}
		for i := range row.pods {
			w.Pods = append(w.Pods, newPod(fmt.Sprint(i)))
			if row.change != nil {
				row.change(i, w.Pods[i])
			}
		}
		samples := autoscale.Samples{}
		for i, u := range strings.Fields(row.used) {
			if u != "-" {
				samples[fmt.Sprint(i)] = autoscale.Sample{Value: new(resource.MustParse(u)).MilliValue(), Since: now.Add(-15 * time.Second)}
			}
		}
		got, err := w.Propose(parse[autoscalingv2.MetricSpec](t, row.metric), samples)
		if row.wantErr != "" && (err == nil || !strings.Contains(err.Error(), row.wantErr)) || row.wantErr == "" && (err != nil || got.Replicas != row.want) {
			t.Errorf("%s: got %d, %v; want %d, %q", row.name, got.Replicas, err, row.want, row.wantErr)
		}
	}
}

func TestScalingIsNoFasterThanItsBehavior(t *testing.T) {
	type step struct {
		seconds     int
		asked, want int32
		reasons     string
	}
	const (
		up   = `scaleUp: {policies: [{type: Pods, value: 4, periodSeconds: 15}, {type: Percent, value: 100, periodSeconds: 15}]`
		down = `scaleDown: {policies: [{type: Percent, value: 30, periodSeconds: 60}, {type: Pods, value: 1, periodSeconds: 60}]`
	)
	for _, row := range []struct {
		name, behavior string
		current        int32
		steps          []step
	}{
		{"without one: to four, then to the double", "null", 1, []step{
			{0, 99, 4, "ReadyForNewScale ScaleUpLimit"},
			{15, 99, 8, ""},
			{30, 99, 16, ""},
			{45, 99, 20, "ReadyForNewScale TooManyReplicas"},
			{60, 3, 20, "ScaleDownStabilized TooManyReplicas"},
			{345, 2, 3, "ScaleDownStabilized DesiredWithinRange"},
			{700, 0, 1, "ReadyForNewScale TooFewReplicas"},
		}},
		{"a controller that has taken over does not shrink at once", "null", 10, []step{{0, 2, 10, "ScaleDownStabilized DesiredWithinRange"}, {300, 2, 2, ""}}},
		{"the faster policy, once a period", "{" + up + "}, " + down + "}}", 2, []step{{0, 20, 6, ""}, {5, 20, 6, "ReadyForNewScale ScaleUpLimit"}, {20, 20, 12, ""}}},
		{"percentages down are rounded down", "{" + up + "}, " + down + ", stabilizationWindowSeconds: 0}}", 15, []step{
			{0, 1, 10, "ReadyForNewScale ScaleDownLimit"}, {30, 1, 10, ""}, {60, 1, 7, ""},
		}},
		{"the slower policy", "{" + up + "}, " + down + ", stabilizationWindowSeconds: 0, selectPolicy: Min}}", 15, []step{{0, 1, 14, ""}}},
		{"a disabled direction", "{" + up + ", selectPolicy: Disabled}, " + down + "}}", 5, []step{{0, 9, 5, "ReadyForNewScale ScaleUpLimit"}}},
		{"a window of an hour", "{" + up + ", stabilizationWindowSeconds: 3600}, " + down + "}}", 5, []step{
			{0, 9, 5, "ScaleUpStabilized DesiredWithinRange"}, {3000, 8, 5, ""}, {3600, 9, 8, ""},
		}},
	} {
		spec := parse[autoscalingv2.HorizontalPodAutoscalerSpec](t, "{maxReplicas: 20, behavior: "+row.behavior+"}")
		h := autoscale.History{ScaleDownWindow: 5 * time.Minute}
		h.Begin(row.current, now)
		current := row.current
		for _, s := range row.steps {
			at := now.Add(time.Duration(s.seconds) * time.Second)
			d := h.Decide(spec, current, s.asked, at)
			if reasons := d.Stabilized.Name + " " + d.Limit.Name; d.Replicas != s.want || s.reasons != "" && reasons != s.reasons {
				t.Errorf("%s: after %d s got %d (%s), want %d (%s)", row.name, s.seconds, d.Replicas, reasons, s.want, s.reasons)
			}
			h.RecordScale(current, d.Replicas, at)
			current = d.Replicas
		}
	}
}
