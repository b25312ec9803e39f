package cri

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"sigs.k8s.io/yaml"
)

func TestAPodIsRefusedWhatItsRuntimeWouldSilentlyLeaveOut(t *testing.T) {
	old := Health{Name: "containerd", Version: "1.6.20~ds1"}
	today := Health{
		Name: "containerd", Version: "2.4.2", Features: &runtimeapi.RuntimeFeatures{SupplementalGroupsPolicy: true},
		Handlers: []*runtimeapi.RuntimeHandler{{Name: "runsc"}, {Features: &runtimeapi.RuntimeHandlerFeatures{UserNamespaces: true, RecursiveReadOnlyMounts: true}}},
	}
	for spec, want := range map[string]struct{ ofOld, ofRunsc string }{
		`{hostUsers: true}`:  {},
		`{hostUsers: false}`: {"runtime does not support user namespaces", `handler "runsc" does not support user namespaces`},
		`{initContainers: [{volumeMounts: [{recursiveReadOnly: Enabled}]}]}`: {"recursive read-only", `"runsc" does not support recursive`},
		`{containers: [{volumeMounts: [{recursiveReadOnly: IfPossible}]}]}`:  {},
		`{securityContext: {supplementalGroupsPolicy: Strict}}`:              {ofOld: "supplementalGroupsPolicy"},
		`{resourceClaims: [{name: gpu}]}`:                                    {ofOld: "has no CDI"},
		`{volumes: [{image: {reference: a}}]}`:                               {ofOld: "older than 2.1"},
	} {
		var pod corev1.Pod
		if err := yaml.Unmarshal([]byte(spec), &pod.Spec); err != nil {
			t.Fatal(err)
		}
		check := func(h Health, handler, want string) {
			t.Helper()
			if err := h.checkNeeds(listNeeds(&pod), handler); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s with %s %q: got %v, want %q", spec, h.Version, handler, err, want)
			}
		}
		check(old, "", want.ofOld)
		check(today, "runsc", want.ofRunsc)
		check(today, "", "")
	}
}
