package kinds_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"skein.dev/skein/apiserver/kinds"
	"skein.dev/skein/apiserver/registry"
	"skein.dev/skein/apiserver/validation"
)

func newScheme(t *testing.T) *registry.Scheme {
	t.Helper()
	scheme, err := registry.NewScheme(kinds.All())
	if err != nil {
		t.Fatal(err)
	}
	return scheme
}

func TestOptionsInQueriesAreReadAsUpstreamReadsThem(t *testing.T) {
	codec := runtime.NewParameterCodec(newScheme(t).Scheme)
	at := metav1.NewTime(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
	for _, c := range []struct {
		query     string
		into      runtime.Object
		want      runtime.Object // nil: it is refused
		parameter string         // that the refusal names
	}{
		{
			query: "command=a&command=b&container=c&stdin=False&stdout=True&stderr=1&tty=False", // as Python writes it
			into:  &corev1.PodExecOptions{}, want: &corev1.PodExecOptions{Command: []string{"a", "b"}, Container: "c", Stdout: true, Stderr: true},
		},
		{query: "stdin=FALSE&stdout&stderr=0&tty=yes", into: &corev1.PodAttachOptions{}, want: &corev1.PodAttachOptions{Stdout: true, TTY: true}},
		{query: "follow=False&previous=False&timestamps=False&insecureSkipTLSVerifyBackend=False", into: &corev1.PodLogOptions{}, want: &corev1.PodLogOptions{}},
		{
			query: "tailLines=0&limitBytes=2&sinceSeconds=3&sinceTime=2026-01-02T03:04:05Z&stream=Stderr", into: &corev1.PodLogOptions{},
			want: &corev1.PodLogOptions{TailLines: new(int64(0)), LimitBytes: new(int64(2)), SinceSeconds: new(int64(3)), SinceTime: &at, Stream: new("Stderr")},
		},
		{query: "sinceTime=", into: &corev1.PodLogOptions{}, want: &corev1.PodLogOptions{}},
		{query: "tailLines=ten", into: &corev1.PodLogOptions{}, parameter: "tailLines"},
		{query: "sinceSeconds=1.5", into: &corev1.PodLogOptions{}, parameter: "sinceSeconds"},
		{query: "sinceTime=yesterday", into: &corev1.PodLogOptions{}, parameter: "sinceTime"},
		{query: "ports=80,443&ports=53", into: &corev1.PodPortForwardOptions{}, want: &corev1.PodPortForwardOptions{Ports: []int32{80, 443, 53}}},
		{query: "ports=65536", into: &corev1.PodPortForwardOptions{}, parameter: "ports"},
		{query: "path=/a", into: &corev1.ServiceProxyOptions{}, want: &corev1.ServiceProxyOptions{Path: "/a"}},
	} {
		values, _ := url.ParseQuery(c.query)
		err := codec.DecodeParameters(values, corev1.SchemeGroupVersion, c.into)
		if c.want == nil {
			if err == nil || !strings.Contains(err.Error(), c.parameter) {
				t.Errorf("%s: got %v, want a refusal", c.query, err)
			}
		} else if diff := cmp.Diff(c.want, c.into); diff != "" || err != nil {
			t.Errorf("%s: %v %s", c.query, err, diff)
		}
	}
}

func TestFieldSelectorsAreRefusedInUpstreamsWords(t *testing.T) {
	scheme := newScheme(t)
	for kind, want := range map[schema.GroupVersionKind]string{
		corev1.SchemeGroupVersion.WithKind("Pod"):               "field label not supported: x",
		batchv1.SchemeGroupVersion.WithKind("Job"):              `field label "x" not supported for Job`,
		resourcev1.SchemeGroupVersion.WithKind("ResourceSlice"): "field label not supported for resource.k8s.io/v1, Kind=ResourceSlice: x",
	} {
		if _, _, err := scheme.ConvertFieldLabel(kind, "x", "y"); fmt.Sprint(err) != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestPodsAreSelectedByTheOldNameOfTheirNode(t *testing.T) {
	label, value, err := newScheme(t).ConvertFieldLabel(corev1.SchemeGroupVersion.WithKind("Pod"), "spec.host", "n1")
	if label != "spec.nodeName" || value != "n1" || err != nil {
		t.Errorf("got %s=%s, %v; want spec.nodeName=n1", label, value, err)
	}
}

func TestADeletionCostIsReadAsUpstreamReadsIt(t *testing.T) {
	for cost, want := range map[string]bool{
		"0": true, "-0": true, "-05": true, "2147483647": true,
		"": false, "+1": false, "05": false, "00": false, "1.0": false, "2147483648": false,
	} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{corev1.PodDeletionCost: cost}}}
		problems := fmt.Sprint(validation.Pod(p))
		if got := !strings.Contains(problems, corev1.PodDeletionCost); got != want {
			t.Errorf("%q: valid is %v, want %v", cost, got, want)
		}
	}
}

// A watch that asks for tables gets its bookmarks as rows, too, and they have no defaults.
func TestEveryKindPrintsABookmark(t *testing.T) {
	for _, k := range kinds.All() {
		t.Run(k.Kind, func(t *testing.T) {
			defer func() {
				if v := recover(); v != nil {
					t.Error(v)
				}
			}()
			if k.Row != nil {
				k.Row(k.New())
			}
		})
	}
}

func TestATemplateWithAnAppArmorAnnotationIsWarnedOf(t *testing.T) {
	const key = corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix + "c"
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "d"}}
	d.Spec.Template.Annotations = map[string]string{key: "unconfined"}
	d.Spec.Template.Spec.Containers = []corev1.Container{{Name: "c"}}
	warn := kinds.Deployment().Strategy.Warn
	want := []string{"spec.template.metadata.annotations[" + key + `]: deprecated since v1.30; use the "appArmorProfile" field instead`}
	if diff := cmp.Diff(want, warn(t.Context(), d, nil)); diff != "" {
		t.Error(diff)
	}
	d.Spec.Template.Spec.SecurityContext = &corev1.PodSecurityContext{AppArmorProfile: &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined}}
	if got := warn(t.Context(), d, nil); len(got) > 0 {
		t.Errorf("with the same profile for the pod: %q", got)
	}
}
