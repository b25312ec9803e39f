package controllers_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"
)

const (
	coreAPI     = "/api/v1/namespaces/app/"
	resourceAPI = "/apis/resource.k8s.io/v1/"
	oneGPU      = `{devices: {requests: [{name: r, exactly: {deviceClassName: gpu}}]}}`
)

// send makes a request with a body in YAML.
func (m *mesh) send(r *rest.Request, path, body string) {
	m.Helper()
	data, err := yaml.YAMLToJSON([]byte(body))
	if err == nil {
		err = r.AbsPath(path).Body(data).Do(m.Context()).Error()
	}
	if err != nil {
		m.Fatalf("%s %s: %v", path, body, err)
	}
}

func (m *mesh) post(path, body string) {
	m.Helper()
	m.send(m.admin.RESTClient().Post().SetHeader("Content-Type", "application/json"), path, body)
}

func (m *mesh) patch(path, body string) {
	m.Helper()
	m.send(m.admin.RESTClient().Patch(types.MergePatchType), path, body)
}

// serveDevices returns a mesh in which n1 and n2 have one device each, with some more fields.
func serveDevices(t *testing.T, fields string) *mesh {
	t.Helper()
	m := serve(t)
	m.namespace("app")
	m.post(resourceAPI+"deviceclasses", `{metadata: {name: gpu}, spec: {extendedResourceName: example.com/gpu}}`)
	m.post(resourceAPI+"namespaces/app/resourceclaimtemplates", `{metadata: {name: gpu}, spec: {spec: `+oneGPU+`}}`)
	for _, node := range []string{"n1", "n2"} {
		m.post(resourceAPI+"resourceslices", fmt.Sprintf(`{metadata: {name: %[1]s}, spec: {
  driver: d.example.com, nodeName: %[1]s, pool: {name: %[1]s, resourceSliceCount: 1}, devices: [{name: a, %[2]s}]}}`, node, fields))
	}
	return m
}

func (m *mesh) startClaimingPod(name, source string) {
	m.Helper()
	m.post(coreAPI+"pods", `{metadata: {name: `+name+`}, spec: {containers: [{name: c, image: i}], resourceClaims: [{name: gpu, `+source+`}]}}`)
}

func (m *mesh) waitForPod(name, what string, ok func(*corev1.Pod) bool) (pod *corev1.Pod) {
	m.Helper()
	m.wait(name+" "+what, func() bool {
		var err error
		pod, err = m.admin.CoreV1().Pods("app").Get(m.Context(), name, metav1.GetOptions{})
		return err == nil && ok(pod)
	})
	return pod
}

func isRunning(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodRunning }

func lacksDevices(p *corev1.Pod) bool {
	return len(p.Status.Conditions) == 1 && strings.Contains(p.Status.Conditions[0].Message, "cannot allocate all claims")
}

func (m *mesh) waitForClaim(name, what string, ok func(*resourcev1.ResourceClaim) bool) {
	m.Helper()
	m.wait("claim "+name+" "+what, func() bool {
		c, err := m.admin.ResourceV1().ResourceClaims("app").Get(m.Context(), name, metav1.GetOptions{})
		return err == nil && ok(c)
	})
}

func TestRealAPIDevicesGoFromPodToPod(t *testing.T) {
	m := serveDevices(t, "")
	m.post(coreAPI+"resourcequotas", `{metadata: {name: q}, spec: {hard: {requests.example.com/gpu: 3}}}`)
	waitForUsage := func(n int64) {
		m.wait(fmt.Sprint("the quota counts ", n), func() bool {
			q, err := m.admin.CoreV1().ResourceQuotas("app").Get(t.Context(), "q", metav1.GetOptions{})
			used, ok := q.Status.Used["requests.example.com/gpu"]
			return err == nil && ok && used.Value() == n
		})
	}
	waitForUsage(0)
	m.post(resourceAPI+"namespaces/app/resourceclaims", `{metadata: {name: shared}, spec: `+oneGPU+`}`)
	m.startClaimingPod("left", "resourceClaimName: shared")
	m.startClaimingPod("right", "resourceClaimName: shared")
	m.startClaimingPod("job", "resourceClaimTemplateName: gpu")
	left, right, job := m.waitForPod("left", "runs", isRunning), m.waitForPod("right", "runs", isRunning), m.waitForPod("job", "runs", isRunning)
	if left.Spec.NodeName != right.Spec.NodeName || left.Spec.NodeName == job.Spec.NodeName {
		t.Fatalf("the pods that share a claim are on %s and %s, the other on %s", left.Spec.NodeName, right.Spec.NodeName, job.Spec.NodeName)
	}

	m.post(coreAPI+"pods", `{metadata: {name: plain}, spec: {containers: [{name: c, image: i, resources: {limits: {example.com/gpu: 1}}}]}}`)
	m.waitForPod("plain", "waits", lacksDevices)
	waitForUsage(3)
	m.patch(coreAPI+"pods/job", `{metadata: {annotations: {`+endsAs+`: Succeeded}}}`)
	if plain := m.waitForPod("plain", "runs", isRunning); plain.Spec.NodeName != job.Spec.NodeName || plain.Status.ExtendedResourceClaimStatus == nil {
		t.Errorf("the pod with an extended resource is on %s with the claim %v", plain.Spec.NodeName, plain.Status.ExtendedResourceClaimStatus)
	}
	waitForUsage(2) // the job's claim is deleted, and plain counts once

	m.post(resourceAPI+"devicetaintrules", `{metadata: {name: hot}, spec: {deviceSelector: {pool: `+left.Spec.NodeName+`}, taint: {key: hot, effect: None}}}`)
	waitForRule := func(message string) {
		m.wait("the rule says "+message, func() bool {
			r, err := m.admin.ResourceV1().DeviceTaintRules().Get(t.Context(), "hot", metav1.GetOptions{})
			c := meta.FindStatusCondition(r.Status.Conditions, resourcev1.DeviceTaintConditionEvictionInProgress)
			return err == nil && c != nil && strings.Contains(c.Message, message)
		})
	}
	waitForRule("would have evicted 2 pod")
	m.patch(resourceAPI+"devicetaintrules/hot", `{spec: {taint: {effect: NoExecute}}}`)
	waitForRule("2 pod(s) were evicted")
	m.waitForClaim("shared", "is free", func(c *resourcev1.ResourceClaim) bool { return c.Status.Allocation == nil && len(c.Finalizers) == 0 })
	if _, err := m.admin.CoreV1().Pods("app").Get(t.Context(), "left", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("the claim is free, and its pod: %v", err)
	}
	m.waitForPod("plain", "stays", func(p *corev1.Pod) bool { return p.DeletionTimestamp == nil })
}

func TestRealAPIPodWaitsUntilItsDeviceIsAttached(t *testing.T) {
	m := serveDevices(t, "bindingConditions: [Attached], bindingFailureConditions: [Broken]")
	m.post(resourceAPI+"namespaces/app/resourceclaims", `{metadata: {name: c}, spec: `+oneGPU+`}`)
	m.startClaimingPod("p", "resourceClaimName: c")
	report := func(node, condition string) {
		m.patch(resourceAPI+"namespaces/app/resourceclaims/c/status", `{status: {devices: [{driver: d.example.com, device: a, pool: `+node+`,
  conditions: [{type: `+condition+`, status: "True", reason: Tried, lastTransitionTime: "2026-01-01T00:00:00Z"}]}]}}`)
	}
	waitForNomination := func(but string) string {
		p := m.waitForPod("p", "is nominated", func(p *corev1.Pod) bool { return p.Status.NominatedNodeName != "" && p.Status.NominatedNodeName != but })
		if p.Spec.NodeName != "" {
			t.Fatal("the pod is bound before its device is attached")
		}
		return p.Status.NominatedNodeName
	}
	first := waitForNomination("")
	if err := m.admin.ResourceV1().ResourceSlices().Delete(t.Context(), first, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	report(first, "Broken")
	second := waitForNomination(first)
	report(second, "Attached")
	if got := m.waitForPod("p", "runs", isRunning).Spec.NodeName; got != second {
		t.Errorf("the pod runs on %s, its device is on %s", got, second)
	}
}
