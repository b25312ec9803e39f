package vertical_test

import (
	"fmt"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/vertical"
)

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	out := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), out); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return out
}

func TestAPodGetsTheTargetWithinPolicyAndLimitRanges(t *testing.T) {
	const twice = `{requests: {cpu: 100m}, limits: {cpu: 200m}}`
	for _, row := range []struct{ name, resources, policy, limits, want string }{
		{"a request is added", `{}`, ``, ``, "400/0 50/0"},
		{"a limit keeps its ratio", twice, ``, ``, "400/800 50/100"},
		{"or stays, and holds the request", twice, `{containerName: "*", controlledValues: RequestsOnly}`, ``, "200/200 50/200"},
		{"a container's own policy comes first", twice, `{containerName: a, maxAllowed: {cpu: 300m}}, {containerName: "*", minAllowed: {cpu: 500m}}`, ``, "300/600 500/1000"},
		{"a container is left out", twice, `{containerName: b, mode: "Off"}`, ``, "400/800 100/200"},
		{"a resource is left out", twice, `{containerName: a, controlledResources: [memory]}`, ``, "100/200 50/100"},
		{"a range for containers", twice, ``, `{type: Container, min: {cpu: 80m}, max: {cpu: 500m}}`, "250/500 80/160"},
		{"outranks the policy", twice, `{containerName: a, minAllowed: {cpu: 2}}`, `{type: Container, max: {cpu: 500m}}`, "250/500 50/100"},
		{"the most for a pod is shared out", twice, ``, `{type: Pod, max: {cpu: 450m}}`, "200/400 25/50"},
		{"without what others have", twice, `{containerName: b, mode: "Off"}`, `{type: Pod, max: {cpu: 500m}}`, "150/300 100/200"},
		{"and so is the least", twice, ``, `{type: Pod, min: {cpu: 900m}}`, "801/1602 101/202"},
		{"a vast exponent takes no time", `{}`, `{containerName: a, minAllowed: {cpu: "1e999999999"}, maxAllowed: {cpu: "1e999999999"}, oomBumpUpRatio: "1e999999999"}`, ``, "100000000000000/0 50/0"},
		{"nothing overflows", `{requests: {cpu: 1m}, limits: {cpu: 1E}}`, ``, ``, "400/100000000000000 50/100000000000000"},
	} {
		v := parse[vertical.Autoscaler](t, `{spec: {targetRef: {name: web}, resourcePolicy: {containerPolicies: [`+row.policy+`]}},
			status: {recommendation: {containerRecommendations: [{containerName: a, target: {cpu: 400m, memory: "0"}}, {containerName: b, target: {cpu: 50m}}]}}}`)
		if err := vertical.Check(v); err != nil {
			t.Errorf("%s: %v", row.name, err)
		}
		text := `spec: {containers: [{name: a, resources: ` + row.resources + `}, {name: b, resources: ` + row.resources + `}]}`
		pod := parse[corev1.Pod](t, text)
		c := vertical.Apply(v, pod, []*corev1.LimitRange{parse[corev1.LimitRange](t, `spec: {limits: [`+row.limits+`]}`)})
		a, b := c[0].Resources, c[1].Resources
		got := fmt.Sprintf("%d/%d %d/%d", vertical.Amount(a.Requests, "cpu"), vertical.Amount(a.Limits, "cpu"), vertical.Amount(b.Requests, "cpu"), vertical.Amount(b.Limits, "cpu"))
		if _, zero := a.Requests["memory"]; got != row.want || zero {
			t.Errorf("%s: got %s, want %s; memory of 0: %t", row.name, got, row.want, zero)
		}
		if pod.String() != parse[corev1.Pod](t, text).String() {
			t.Errorf("%s: the pod itself was changed", row.name)
		}
	}
}

func TestAPodBelongsToTheOldestAutoscalerOfItsOwners(t *testing.T) {
	owned := func(apiVersion, kind string) *metav1.ObjectMeta {
		return &metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{{APIVersion: apiVersion, Kind: kind, Name: "web", Controller: new(true)}}}
	}
	find := func(kind schema.GroupKind, _ string) metav1.Object {
		if kind.Kind == "ReplicaSet" {
			return owned("apps/v1", "Deployment")
		}
		return owned("apps/v1", "ReplicaSet") // a circle
	}
	var all []*vertical.Autoscaler
	for i, row := range []struct{ spec, want string }{
		{`targetRef: {apiVersion: other.example/v1, kind: Deployment, name: web}`, ""},
		{`targetRef: {apiVersion: apps/v1, kind: Deployment, name: other}`, ""},
		{`targetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, updatePolicy: {updateMode: "Off"}`, "2"},
		{`targetRef: {kind: Deployment, name: web}`, "3"},
		{`targetRef: {apiVersion: apps/v1, kind: ReplicaSet, name: web}`, "3"},
	} {
		all = append(all, parse[vertical.Autoscaler](t, fmt.Sprintf(`{metadata: {name: "%d"}, spec: {%s}}`, i, row.spec)))
		got := ""
		if v := vertical.Choose(all, owned("apps/v1", "ReplicaSet"), find); v != nil {
			got = v.Name
		}
		if got != row.want {
			t.Errorf("with %s: got %q, want %q", row.spec, got, row.want)
		}
	}
}

func TestOnlyAnInstallationWithRightsInTheClusterCounts(t *testing.T) {
	binding := parse[rbacv1.ClusterRoleBinding](t, `{roleRef: {name: "system:vpa-actor"}, subjects: [{kind: ServiceAccount, namespace: vpa, name: own}]}`)
	other := parse[rbacv1.ClusterRoleBinding](t, `{roleRef: {name: "system:auth-delegator"}, subjects: [{kind: ServiceAccount, namespace: tenant, name: own}]}`)
	for _, row := range []struct {
		namespace, container string
		replicas             int
		want                 bool
	}{
		{"vpa", `image: example/vpa-recommender:1`, 1, true},
		{"vpa", `image: example/vpa-updater:1`, 1, true},
		{"vpa", `image: example/vpa-recommender:1, args: [--recommender-name=default]`, 1, true},
		{"vpa", `image: example/vpa-recommender:1, args: [--recommender-name, frugal]`, 1, false},
		{"vpa", `image: example/vpa-recommender:1`, 0, false},
		{"vpa", `image: example/web:1`, 1, false},
		{"tenant", `image: example/vpa-recommender:1`, 1, false},
	} {
		d := parse[appsv1.Deployment](t, fmt.Sprintf(`{metadata: {namespace: %s}, spec: {replicas: %d, template: {spec: {serviceAccountName: own, containers: [{%s}]}}}}`,
			row.namespace, row.replicas, row.container))
		if got := vertical.FindInstallation(slices.Values([]*appsv1.Deployment{d}), slices.Values([]*rbacv1.ClusterRoleBinding{binding, other})) != nil; got != row.want {
			t.Errorf("%+v: got %t", row, got)
		}
	}
}
