package fields_test

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/backup/fields"
)

func parse(t *testing.T, text string) *unstructured.Unstructured {
	t.Helper()
	o := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte(text), &o.Object); err != nil {
		t.Fatal(err)
	}
	return o
}

func TestDifferences(t *testing.T) {
	for _, c := range []struct{ name, before, after, want string }{
		{
			"what the server sets does not count",
			"{kind: A, metadata: {uid: a, resourceVersion: '1', managedFields: [x]}, status: {a: 1}}", "{kind: A, metadata: {uid: b}, status: {a: 2}}", "",
		},
		{
			"nor an owner that was made anew",
			"{metadata: {ownerReferences: [{name: a, uid: x}]}}", "{metadata: {ownerReferences: [{name: a, uid: y}]}}", "",
		},
		{
			"numbers, and fields that come and go",
			"{spec: {replicas: 3, paused: true}}", "{spec: {replicas: 1, minReadySeconds: 5}}",
			"spec.minReadySeconds: added 5\nspec.paused: removed true\nspec.replicas: 3 -> 1",
		},
		{
			"containers by their names",
			"{spec: {containers: [{name: a, image: x}, {name: b, image: y}]}}", "{spec: {containers: [{name: new, image: v}, {name: a, image: z}, {name: b, image: y}]}}",
			`spec.containers.a.image: "x" -> "z"` + "\n" + `spec.containers.new: added {"image":"v","name":"new"}`,
		},
		{
			"their order",
			"{spec: {steps: [{name: a}, {name: b}]}}", "{spec: {steps: [{name: b}, {name: a}]}}", `spec.steps (order): ["a","b"] -> ["b","a"]`,
		},
		{
			"other lists as a whole",
			"{args: [a, b]}", "{args: [a]}", `args: ["a","b"] -> ["a"]`,
		},
		{
			"keys with dots",
			"{metadata: {labels: {app.kubernetes.io/name: a}}}", "{metadata: {labels: {app.kubernetes.io/name: b}}}", `metadata.labels[app.kubernetes.io/name]: "a" -> "b"`,
		},
		{
			"texts by their lines",
			`{data: {conf: "one\ntwo\nthree\nfour\n"}}`, `{data: {conf: "one\ntwo\nthree\n4\n"}}`, "data.conf:\n@@ -3,2 +3,2 @@\n three\n-four\n+4",
		},
		{
			"a Secret's fields, not their values",
			"{apiVersion: v1, kind: Secret, metadata: {annotations: {kubectl.kubernetes.io/last-applied-configuration: b2xk}}, data: {a: b2xk, b: b2xk}}",
			"{apiVersion: v1, kind: Secret, metadata: {annotations: {kubectl.kubernetes.io/last-applied-configuration: bmV3}}, data: {a: bmV3, c: bmV3}}",
			"data.a: (hidden) -> (hidden)\ndata.b: removed (hidden)\ndata.c: added (hidden)",
		},
		{
			"nor a Secret that has got its first value",
			"{apiVersion: v1, kind: Secret}", "{apiVersion: v1, kind: Secret, data: {a: bmV3}}", "data: added (hidden)",
		},
	} {
		var got []string
		for _, change := range fields.Compare(parse(t, c.before), parse(t, c.after), false) {
			got = append(got, change.String())
		}
		if text := strings.Join(got, "\n"); text != c.want {
			t.Errorf("%s:\n%s\nwant:\n%s", c.name, text, c.want)
		}
	}
	if got := fields.Compare(parse(t, "{status: {a: 1}}"), parse(t, "{status: {a: 2}}"), true); len(got) != 1 {
		t.Errorf("with all fields: %v", got)
	}
}
