package vertical_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	vpa "skein.dev/skein/api/vertical"
	"skein.dev/skein/controllers/vertical"
)

// describedPod makes a pod of a word: its millicores, then marks.
func describedPod(t *testing.T, name, word string) *corev1.Pod {
	t.Helper()
	cpu, marks, _ := strings.Cut(word, ":")
	p := parse[corev1.Pod](t, fmt.Sprintf(`{metadata: {name: %q, uid: %[1]q, ownerReferences: [{uid: set, controller: true}]},
		spec: {containers: [{name: c, resources: {requests: {cpu: %sm, memory: 90Mi}}}]}, status: {conditions: [{type: Ready, status: "True"}]}}`, name, cpu))
	p.CreationTimestamp = metav1.NewTime(start.Add(-time.Hour))
	pending := func(reason string, since time.Duration) {
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{
			Type: corev1.PodResizePending, Status: corev1.ConditionTrue, Reason: reason, LastTransitionTime: metav1.NewTime(start.Add(-since)),
		})
	}
	switch marks {
	case "old":
		p.CreationTimestamp.Time = start.Add(-13 * time.Hour)
	case "new":
		p.CreationTimestamp.Time = start
	case "unready":
		p.Status.Conditions = nil
	case "killed":
		kill(p, "c", start)
	case "restarts":
		p.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: "cpu", RestartPolicy: corev1.RestartContainer}}
	case "infeasible", "deferred", "waiting":
		p.Spec.Containers[0].Resources.Requests["memory"] = vpa.Quantity("memory", 100<<20)
		pending(map[bool]string{true: "Infeasible", false: "Deferred"}[marks == "infeasible"], map[bool]time.Duration{true: 6 * time.Minute}[marks == "deferred"])
	}
	p.Status.StartTime = &p.CreationTimestamp
	return p
}

func TestPodsAreUpdatedAsTheModeSaysAndNotAllAtOnce(t *testing.T) {
	for _, row := range []struct {
		name, policy, pods string
		replicas           int
		want               string
	}{
		{"off", `updateMode: "Off"`, "10 10", 2, ""},
		{"only at first", `updateMode: Initial`, "10 10", 2, ""},
		{"half of them, who need most first", ``, "900 50 10 20", 4, "evict c, evict d"},
		{"auto is recreate", `updateMode: Auto`, "900 200", 2, "evict a"},
		{"within the bounds", ``, "150 300", 2, ""},
		{"unless it is old", ``, "150:old 300", 2, "evict a"},
		{"or was killed soon after its start", ``, "200 200:killed", 2, "evict b"},
		{"not the only one", ``, "10", 1, ""},
		{"unless that is allowed", `minReplicas: 1`, "10", 1, "evict a"},
		{"not while others are missing", ``, "10 10", 4, ""},
		{"or not ready", ``, "10 200:unready", 2, ""},
		{"but one that is not ready itself", ``, "10:unready 10:unready", 2, "evict a"},
		{"not one that admission has just let in as it is", ``, "10:new 10:new", 2, ""},
		{"only in the direction asked for", `evictionRequirements: [{resources: [cpu], changeRequirement: TargetLowerThanRequests}]`, "10 900", 2, "evict b"},
		{"in place all at once", `updateMode: InPlaceOrRecreate`, "10 20", 2, "resize a, resize b"},
		{"also the only one", `updateMode: InPlace`, "10:new", 1, "resize a"},
		{"but not if it restarts them", `updateMode: InPlace`, "10:restarts 10:restarts", 2, "resize a"},
		{"what the API refuses", `updateMode: InPlaceOrRecreate`, "10:refused 200", 2, "evict a"},
		{"what the node cannot", `updateMode: InPlaceOrRecreate`, "200:infeasible 200", 2, "evict a"},
		{"or has not for minutes", `updateMode: InPlaceOrRecreate`, "200:waiting 200:deferred", 2, "evict b"},
		{"in place never evicts", `updateMode: InPlace`, "200:infeasible 10:refused", 2, ""},
		{"a resize that is stuck does not block the next", `updateMode: InPlace`, "300:infeasible", 1, "resize a"},
	} {
		w := vertical.Workload{Replicas: map[types.UID]int{"set": row.replicas}, Since: start.Add(-time.Minute), Refused: map[types.UID]bool{}}
		w.Autoscaler = parse[vpa.Autoscaler](t, `{spec: {updatePolicy: {`+row.policy+`}}, status: {recommendation: {containerRecommendations: [
			{containerName: c, target: {cpu: 200m, memory: 100Mi}, lowerBound: {cpu: 100m}, upperBound: {cpu: 400m}}]}}}`)
		for i, word := range strings.Fields(row.pods) {
			p := describedPod(t, string(rune('a'+i)), word)
			w.Pods, w.Refused[p.UID] = append(w.Pods, p), strings.HasSuffix(word, "refused")
		}
		var got []string
		for _, u := range w.Plan(start) {
			got = append(got, map[bool]string{true: "evict ", false: "resize "}[u.Evict]+u.Pod.Name)
		}
		if strings.Join(got, ", ") != row.want {
			t.Errorf("%s: got %q, want %q", row.name, got, row.want)
		}
	}
}
