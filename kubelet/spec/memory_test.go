package spec_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/kubelet/spec"
)

func parsePodSpec(t *testing.T, text string) *corev1.Pod {
	t.Helper()
	pod := &corev1.Pod{}
	if err := yaml.UnmarshalStrict([]byte(text), &pod.Spec); err != nil {
		t.Fatal(err)
	}
	return pod
}

func TestAContainerGetsItsShareOfSwapAndHugePagesAndItsPodsLimits(t *testing.T) {
	n := spec.Node{Unified: true, Memory: 1000, Swap: 500, HugePages: []corev1.ResourceName{"hugepages-2Mi"}}
	for _, c := range []struct{ rule, pod, want string }{
		{"best effort", `{containers: [{name: c}]}`, "swap=0 2MB=0 memory=0 quota=0 score=1000"},
		{"burstable", `{containers: [{name: c, resources: {requests: {memory: 100}, limits: {hugepages-2Mi: 8}}}]}`, "swap=50 2MB=8 memory=0 quota=0 score=900"},
		{"a request that is the limit", `{containers: [{name: c, resources: {requests: {memory: 100}, limits: {memory: 100}}}]}`, "swap=0 2MB=0 memory=100 quota=0 score=900"},
		{"critical", `{priority: 2000000000, containers: [{name: c, resources: {requests: {memory: 100}}}]}`, "swap=0 2MB=0 memory=0 quota=0 score=900"},
		{
			"the pod's limits, and a share of the requests that it has to spare",
			`{resources: {requests: {memory: 500}, limits: {cpu: 1, memory: 600, hugepages-2Mi: 8}}, containers: [{name: c, resources: {requests: {memory: 100}}}, {name: d}]}`,
			"swap=50 2MB=8 memory=600 quota=100000 score=700",
		},
		{
			"a sidecar is not killed before those that it serves",
			`{initContainers: [{name: c, restartPolicy: Always}], containers: [{name: d, resources: {requests: {memory: 300}}}]}`,
			"swap=0 2MB=0 memory=0 quota=0 score=700",
		},
	} {
		pod := parsePodSpec(t, c.pod)
		r := n.ContainerResources(pod, spec.Container(pod, "c"))
		got := fmt.Sprintf("swap=%s %s=%d memory=%d quota=%d score=%d",
			r.Unified["memory.swap.max"], r.HugepageLimits[0].PageSize, r.HugepageLimits[0].Limit, r.MemoryLimitInBytes, r.CpuQuota, r.OomScoreAdj)
		if got != c.want {
			t.Errorf("%s: got %s, want %s", c.rule, got, c.want)
		}
	}
}

func TestALimitThatIsNotSetShowsWhatTheContainerCanHave(t *testing.T) {
	pod := parsePodSpec(t, `{resources: {limits: {memory: 600}}, containers: [{name: c}]}`)
	allocatable := parsePodSpec(t, `{overhead: {cpu: 4, memory: 1000, hugepages-2Mi: 8}}`).Spec.Overhead
	for name, want := range map[string]string{"limits.cpu": "4", "limits.memory": "600", "limits.hugepages-2Mi": "0"} {
		if got, err := spec.Resource(pod, "c", &corev1.ResourceFieldSelector{Resource: name}, allocatable); got != want {
			t.Errorf("%s: got %s, %v; want %s", name, got, err, want)
		}
	}
}
