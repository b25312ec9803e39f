package admit_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"
)

func TestAnAccountMayLimitTheSecretsOfItsPods(t *testing.T) {
	type change = func(*corev1.Pod)
	volume := func(name string) change {
		return func(p *corev1.Pod) {
			p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: name}}}}
		}
	}
	pull := func(name string) change {
		return func(p *corev1.Pod) { p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: name}} }
	}
	other := corev1.LocalObjectReference{Name: "other"}
	env := []corev1.EnvVar{{Name: "E", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: other}}}}
	envFrom := []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: other}}}
	debugged := func(env []corev1.EnvVar) request {
		old := pod(volume("other"), func(p *corev1.Pod) { p.Spec.ServiceAccountName = "default" })
		p := old.DeepCopy()
		p.Spec.EphemeralContainers = []corev1.EphemeralContainer{{EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: "d", Env: env}}}
		return request{op: admission.Update, sub: "ephemeralcontainers", obj: p, old: old}
	}
	for _, row := range []struct {
		rule, annotation string
		request          request
		want             string
	}{
		{"listed secrets", "true", request{obj: pod(volume("own"), pull("registry"))}, ""},
		{"a volume", "true", request{obj: pod(volume("other"))}, `volume with secret.secretName="other" is not allowed because service account default does not reference that secret`},
		{"True", "True", request{obj: pod(volume("other"))}, "is not allowed"},
		{"1", "1", request{obj: pod(volume("other"))}, "is not allowed"},
		{"false", "false", request{obj: pod(volume("other"))}, ""},
		{"a pull secret is not mountable", "true", request{obj: pod(volume("registry"))}, "is not allowed"},
		{"a mountable secret is none to pull with", "true", request{obj: pod(pull("own"))}, `imagePullSecrets[0].name="own" is not allowed`},
		{"a variable", "true", request{obj: pod(func(p *corev1.Pod) { p.Spec.Containers[0].Env = env })}, "container c with envVar E referencing"},
		{"all keys", "true", request{obj: pod(func(p *corev1.Pod) {
			p.Spec.InitContainers = []corev1.Container{{Name: "i", EnvFrom: envFrom}}
		})}, "init container i with envFrom referencing"},
		{"an ephemeral container", "true", debugged(env), "ephemeral container d with envVar E referencing"},
		{"a pod that is older than the annotation can be debugged", "true", debugged(nil), ""},
	} {
		account := &corev1.ServiceAccount{
			ObjectMeta: named("default", "default"),
			Secrets:    []corev1.ObjectReference{{Name: "own"}}, ImagePullSecrets: []corev1.LocalObjectReference{{Name: "registry"}},
		}
		account.Annotations = map[string]string{"kubernetes.io/enforce-mountable-secrets": row.annotation}
		err := cluster{}.add(namespace("default", corev1.NamespaceActive, nil), account).admit(t, row.request)
		if (err == nil) != (row.want == "") || err != nil && !strings.Contains(err.Error(), row.want) {
			t.Errorf("%s: got %v, want %q", row.rule, err, row.want)
		}
	}
}
