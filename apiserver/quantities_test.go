package apiserver_test

import (
	"bytes"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"

	"skein.dev/skein/apiserver/servertest"
)

// The quantity is parsed within a millisecond, and rounded to 1e-9: a request that gets past the
// check fails the test, and does not hang it.
func TestNoRequestHasAVastQuantityParsed(t *testing.T) {
	const vast, harmless = "1e-9999", "7654321"
	_, c, _ := withPod(t)
	core := c.CoreV1().RESTClient()
	commit := []byte(`{"metadata": {"labels": {"commit": "` + vast + `"}}}`)
	if _, err := c.CoreV1().Pods("default").Patch(t.Context(), "p", types.StrategicMergePatchType, commit, metav1.PatchOptions{}); err != nil {
		t.Fatalf("the same text in a label: %v", err)
	}
	pod := servertest.Pod("q", servertest.Resources(harmless, ""), nil)
	pod.APIVersion, pod.Kind = "v1", "Pod"
	message, err := runtime.Encode(protobuf.NewSerializer(scheme.Scheme, scheme.Scheme), pod)
	if err != nil {
		t.Fatal(err)
	}
	post := func(resource, media, body string) *rest.Request {
		return core.Post().Namespace("default").Resource(resource).SetHeader("Content-Type", media).Body([]byte(body))
	}
	patch := func(media types.PatchType, body string) *rest.Request {
		return core.Patch(media).Namespace("default").Resource("pods").Name("p").Param("fieldManager", "test").Body([]byte(body))
	}
	const spec = `"spec": {"overhead": {"cpu": "` + vast + `"}}`
	const yaml = "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec: {overhead: {cpu: \"1\\x65-9999\"}}"
	for how, r := range map[string]*rest.Request{
		"JSON":                     post("pods", runtime.ContentTypeJSON, "{"+spec+"}"),
		"YAML":                     post("pods", runtime.ContentTypeYAML, yaml),
		"protobuf":                 post("pods", runtime.ContentTypeProtobuf, string(bytes.Replace(message, []byte(harmless), []byte(vast), 1))),
		"the body of another kind": post("configmaps", runtime.ContentTypeJSON, `{"apiVersion": "v1", "kind": "Pod", `+spec+"}"),
		"a merge patch":            patch(types.MergePatchType, "{"+spec+"}"),
		"one that drops the kind":  patch(types.MergePatchType, `{"kind": null, `+spec+"}"),
		"a strategic merge patch":  patch(types.StrategicMergePatchType, "{"+spec+"}"),
		"server-side apply":        patch(types.ApplyYAMLPatchType, yaml),
		"a copy of the label":      patch(types.JSONPatchType, `[{"op": "add", "path": "/spec/overhead", "value": {}}, {"op": "copy", "from": "/metadata/labels/commit", "path": "/spec/overhead/cpu"}]`),
	} {
		if err := r.Do(t.Context()).Error(); err == nil || !strings.Contains(err.Error(), "its exponent must be") {
			t.Errorf("%s: got %.150v", how, err)
		}
	}
	pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{"hugepages-1e-999999999": pod.Spec.Containers[0].Resources.Requests["cpu"]}
	if _, err := c.CoreV1().Pods("default").Create(t.Context(), pod, metav1.CreateOptions{}); err == nil {
		t.Error("a vast size of huge pages is taken")
	}
}
