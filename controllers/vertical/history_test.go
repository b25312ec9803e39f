package vertical_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/logic"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/model"
	vpautil "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/utils/vpa"
	"sigs.k8s.io/yaml"

	vpa "skein.dev/skein/api/vertical"
	"skein.dev/skein/controllers/vertical"
)

var start = time.Date(2026, 1, 1, 9, 0, 0, 0, time.UTC)

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	out := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), out); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return out
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func amounts(cpu, memory int64) corev1.ResourceList {
	return corev1.ResourceList{"cpu": vpa.Quantity("cpu", cpu), "memory": vpa.Quantity("memory", memory)}
}

// recommendAsUpstream returns what upstream's recommender makes of a history, with its default flags.
func recommendAsUpstream(t *testing.T, v *vpa.Autoscaler, history model.ContainerNameToAggregateStateMap) *vpav1.RecommendedPodResources {
	t.Helper()
	for name, state := range history {
		state.UpdateFromPolicy(vpautil.GetContainerResourcePolicy(name, v.Spec.ResourcePolicy))
	}
	all := logic.CreatePodResourceRecommender(logic.RecommendationConfig{
		SafetyMarginFraction: 0.15, PodMinCPUMillicores: 25, PodMinMemoryMb: 250,
		TargetCPUPercentile: 0.9, LowerBoundCPUPercentile: 0.5, UpperBoundCPUPercentile: 0.95, ConfidenceIntervalCPU: 24 * time.Hour,
		TargetMemoryPercentile: 0.9, LowerBoundMemoryPercentile: 0.5, UpperBoundMemoryPercentile: 0.95, ConfidenceIntervalMemory: 24 * time.Hour,
	}).GetRecommendedPodResources(history)
	capped, err := vpautil.ApplyVPAPolicy(logic.MapToListOfRecommendedContainerResources(all, logic.RecommendationFormat{RoundCPUMillicores: 1, RoundMemoryBytes: 1}), v.Spec.ResourcePolicy, nil)
	must(t, err)
	return capped
}

// Four days of three pods with two containers, which are replaced and killed now and then.
func TestTheSameHistoryGivesUpstreamsRecommendation(t *testing.T) {
	v := parse[vpa.Autoscaler](t, `{metadata: {name: v}, spec: {resourcePolicy: {containerPolicies: [{containerName: side, maxAllowed: {cpu: 30m}}]}}}`)
	random, ours, theirs := rand.New(rand.NewPCG(1, 2)), vertical.History{}, model.NewClusterState(time.Hour)
	must(t, theirs.AddOrUpdateVpa(v, labels.Everything()))
	pods, kills := make([]*corev1.Pod, 3), 0
	for minute := 0; minute < 4*24*60; minute += 1 + minute/600 { // fewer samples as time goes on
		now := start.Add(time.Duration(minute) * time.Minute)
		for i := range pods {
			if pods[i] == nil || random.IntN(300) == 0 {
				pods[i] = &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(fmt.Sprint(minute, "-", i))}}
				pods[i].Spec.Containers = []corev1.Container{{Name: "main", Resources: corev1.ResourceRequirements{Requests: amounts(1, 600<<20)}}, {Name: "side"}}
			}
			id := model.PodID{PodName: string(pods[i].UID)}
			theirs.AddOrUpdatePod(id, labels.Set{}, corev1.PodRunning)
			for name, size := range map[string]float64{"main": 1, "side": 0.05} {
				c := model.ContainerID{PodID: id, ContainerName: name}
				noise := rand.New(rand.NewPCG(uint64(minute), uint64(i)))
				cpu, memory := int64(size*noise.ExpFloat64()*float64(200+minute/10)), int64(size*(3e8+noise.Float64()*float64(minute)*2e5))
				ours.AddSample(v, pods[i].UID, name, amounts(cpu, memory), now)
				must(t, theirs.AddOrUpdateContainer(c, nil))
				for r, n := range map[model.ResourceName]int64{model.ResourceCPU: cpu, model.ResourceMemory: memory} {
					must(t, theirs.AddSample(&model.ContainerUsageSampleWithKey{
						Container: c, ContainerUsageSample: model.ContainerUsageSample{MeasureStart: now, Usage: model.ResourceAmount(n), Resource: r},
					}))
				}
			}
			if random.IntN(500) == 0 {
				kills++
				kill(pods[i], "main", now)
				must(t, theirs.RecordOOM(model.ContainerID{PodID: id, ContainerName: "main"}, now, 600<<20))
			}
			ours.AddKills(v, pods[i], now)
		}
		ours.Retire(v, pods, now)
		if minute < 5 || random.IntN(10) == 0 {
			want := recommendAsUpstream(t, v, theirs.VPAs()[model.VpaID{VpaName: "v"}].AggregateStateByContainerName())
			if diff := cmp.Diff(want, ours.Recommend(v, pods)); diff != "" {
				t.Fatalf("after %d minutes (-upstream +ours):\n%s", minute, diff)
			}
		}
	}
	if kills < 3 {
		t.Errorf("only %d kills were compared", kills)
	}
}

func kill(p *corev1.Pod, container string, at time.Time) {
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: container, LastTerminationState: corev1.ContainerState{
		Terminated: &corev1.ContainerStateTerminated{Reason: "OOMKilled", StartedAt: metav1.NewTime(at.Add(-time.Minute)), FinishedAt: metav1.NewTime(at)},
	}}}
}

func TestACheckpointKeepsThePeakOfTheDayAndCountsAKillOnce(t *testing.T) {
	v, h := &vpa.Autoscaler{}, vertical.History{}
	pod := parse[corev1.Pod](t, `{metadata: {uid: p}, spec: {containers: [{name: c, resources: {requests: {memory: 1Gi}}}]}}`)
	for minute := range 60 {
		h.AddSample(v, pod.UID, "c", amounts(int64(10*minute), 5e8), start.Add(time.Duration(minute)*time.Minute))
	}
	now := start.Add(time.Hour)
	kill(pod, "c", now)
	h.AddKills(v, pod, now)
	want := h.Recommend(v, nil)
	if got := want.ContainerRecommendations[0].Target.Memory().Value(); float64(got) < 1.2*1.15*(1<<30) {
		t.Errorf("after a kill at 1Gi: %d", got)
	}
	saved, err := h.Save("c", now)
	must(t, err)
	raw, err := json.Marshal(saved)
	must(t, err)
	stored, next := parse[vpav1.VerticalPodAutoscalerCheckpoint](t, string(raw)), vertical.History{}
	must(t, next.Load(stored))
	pod.Spec.Containers[0].Resources.Requests = amounts(1, 2<<30) // it has been resized since
	next.AddKills(v, pod, now)
	if diff := cmp.Diff(want, next.Recommend(v, nil)); diff != "" {
		t.Errorf("(-before +after):\n%s", diff)
	}

	// Upstream reads it too, and what it writes has no peak on the first day.
	theirs := model.NewAggregateContainerState()
	must(t, theirs.LoadFromCheckpoint(&stored.Status))
	status, err := theirs.SaveToCheckpoint()
	must(t, err)
	must(t, next.Load(&vpav1.VerticalPodAutoscalerCheckpoint{Spec: stored.Spec, Status: *status}))
	got := next.Recommend(v, nil).ContainerRecommendations[0].Target
	if _, guessed := got["memory"]; guessed || !got.Cpu().Equal(*want.ContainerRecommendations[0].Target.Cpu()) {
		t.Errorf("of upstream's checkpoint: %v", got)
	}
}

func TestAContainerThatNoPodHasIsForgottenAfterEightDays(t *testing.T) {
	v, h := &vpa.Autoscaler{}, vertical.History{}
	h.AddSample(v, "p", "old", amounts(100, 1e9), start)
	if h.Retire(v, nil, start.Add(7*24*time.Hour)); h.Recommend(v, nil) == nil {
		t.Error("nothing is recommended for a workload that rests for a week")
	}
	if h.Retire(v, nil, start.Add(9*24*time.Hour)); len(h) > 0 {
		t.Error("it is still known")
	}
}
