package apiserver_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
)

func TestAFullStoreRefusesOnlyWhatGrowsItAndIsNotEssential(t *testing.T) {
	const quota = 800 << 10 // a namespace with three pods gets none in the reserve
	var used atomic.Int64
	f := servertest.Start(t, func(c *apiserver.Config) { c.MeasureStore = func() (int64, int64) { return used.Load(), quota } })
	as := func(name string, groups ...string) *kubernetes.Clientset {
		return f.Client(t, f.User(t, name, groups...))
	}
	user, kubelet, scheduler := f.Admin, as("system:node:n", "system:nodes"), as("system:kube-scheduler")
	replicaSets, slices := as("system:serviceaccount:kube-system:replicaset-controller"), as("system:serviceaccount:kube-system:endpointslice-controller")
	const (
		core        = "/api/v1/namespaces/default/"
		leases      = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
		deployments = "/apis/apps/v1/namespaces/default/deployments"
		podSpec     = `"spec": {"automountServiceAccountToken": false, "containers": [{"name": "c", "image": "i"}]}`
		refused     = http.StatusInsufficientStorage
		passes      = 0
	)
	long := strings.Repeat("a", 2000)
	// object is larger than the least that an object counts.
	object := func(name, rest string) string {
		return `{"metadata": {"name": "` + name + `", "annotations": {"a": "` + long + `"}}, ` + rest + `}`
	}
	type step struct {
		name               string
		client             *kubernetes.Clientset
		method, path, body string
		want               int
	}
	run := func(percent int64, steps ...step) {
		used.Store(quota * percent / 100)
		for _, s := range steps {
			media, code := "application/json", 0
			if s.method == http.MethodPatch {
				media = "application/merge-patch+json"
			}
			if strings.HasSuffix(s.path, "/applied") {
				media = "application/apply-patch+yaml"
			}
			err := s.client.RESTClient().Verb(s.method).AbsPath(s.path).Param("fieldManager", "test").SetHeader("Content-Type", media).
				Body([]byte(s.body)).Do(t.Context()).StatusCode(&code).Error()
			if s.want == passes && err != nil || s.want != passes && code != s.want {
				t.Errorf("at %d %%, %s: got %d, %.300v", percent, s.name, code, err)
			}
		}
	}
	servertest.NewAccount(t, user, "default")
	run(99,
		step{"a ConfigMap", user, "POST", core + "configmaps", object("a", `"data": {"a": "`+long+`"}`), passes},
		step{"a finalizer", user, "PATCH", core + "configmaps/a", `{"metadata": {"finalizers": ["example.com/a", "example.com/b"]}}`, passes},
		step{"a Lease", user, "POST", leases, `{"metadata": {"name": "a"}, "spec": {"holderIdentity": "a"}}`, passes},
		step{"a namespace", user, "POST", "/api/v1/namespaces", object("a", `"spec": {}`), passes},
		step{"a pod", user, "POST", core + "pods", object("a", podSpec), passes},
		step{"another pod", user, "POST", core + "pods", object("b", podSpec), passes},
		step{"a Deployment", user, "POST", deployments, object("a",
			`"spec": {"replicas": 100, "selector": {"matchLabels": {"a": "a"}}, "template": {"metadata": {"labels": {"a": "a"}}, `+podSpec+`}}`), passes},
	)
	run(110, step{"a controller's pod", replicaSets, "POST", core + "pods", object("r", podSpec), refused})
	run(100,
		step{"a user's pod", user, "POST", core + "pods", object("r", podSpec), refused},
		step{"a controller's pod", replicaSets, "POST", core + "pods", object("r", podSpec), passes},
		step{"one more in a namespace with many", replicaSets, "POST", core + "pods", object("s", podSpec), refused},
		step{"a ConfigMap", user, "POST", core + "configmaps", `{"metadata": {"name": "b"}}`, refused},
		step{"scaling down", user, "PATCH", deployments + "/a/scale", `{"spec": {"replicas": 0}}`, passes},
		step{"a small edit", user, "PATCH", core + "configmaps/a", `{"data": {"b": "b"}}`, passes},
		step{"a large edit", user, "PATCH", core + "configmaps/a", `{"data": {"c": "` + long + `"}}`, refused},
	)
	run(300,
		step{"a small edit", user, "PATCH", core + "configmaps/a", `{"data": {"c": "c"}}`, refused},
		step{"what exists", user, "POST", core + "configmaps", `{"metadata": {"name": "a"}}`, http.StatusConflict},
		step{"a creation by apply", user, "PATCH", core + "configmaps/applied", `{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "applied"}}`, refused},
		step{"a user's new Lease", user, "POST", leases, `{"metadata": {"name": "b"}}`, refused},
		step{"a user's Lease that swells", user, "PATCH", leases + "/a", `{"spec": {"holderIdentity": "` + long + `"}}`, refused},
		step{"a user's event", user, "POST", core + "events", `{"metadata": {"name": "a"}, "involvedObject": {"namespace": "default"}}`, refused},
		step{"a kubelet's event", kubelet, "POST", core + "events", `{"metadata": {"name": "a"}, "involvedObject": {"namespace": "default"}}`, refused},
		step{"a controller's pod", replicaSets, "POST", core + "pods", object("c", podSpec), refused},

		step{"a user's Lease that changes hands", user, "PATCH", leases + "/a", `{"spec": {"holderIdentity": "another", "leaseTransitions": 1}}`, passes},
		step{"an edit that shrinks", user, "PATCH", core + "configmaps/a", `{"data": {"b": null}}`, passes},
		step{"a Node", kubelet, "POST", "/api/v1/nodes", object("n", `"spec": {}`), passes},
		step{"its Lease", kubelet, "POST", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases", `{"metadata": {"name": "n"}}`, passes},
		step{"a binding", scheduler, "POST", core + "pods/a/binding", `{"metadata": {"name": "a"}, "target": {"name": "n"}}`, passes},
		step{"a user's binding", user, "POST", core + "pods/b/binding", `{"metadata": {"name": "b"}, "target": {"name": "n"}}`, passes},
		step{"a pod's status", kubelet, "PATCH", core + "pods/a/status", `{"status": {"message": "` + long + `"}}`, passes},
		step{"an EndpointSlice", slices, "POST", "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", object("a", `"addressType": "IPv4"`), passes},
		step{"a graceful deletion", user, "DELETE", core + "pods/a", "", passes},
		step{"an eviction", user, "POST", core + "pods/b/eviction", `{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "b"}}`, passes},
		step{"a deletion with finalizers", user, "DELETE", core + "configmaps", "", passes},
		step{"a finalizer's removal", user, "PATCH", core + "configmaps/a", `{"metadata": {"finalizers": ["example.com/a"]}}`, passes},
		step{"the last one's", user, "PATCH", core + "configmaps/a", `{"metadata": {"finalizers": null}}`, passes},
		step{"a deletion that orphans", user, "DELETE", deployments + "/a", `{"propagationPolicy": "Orphan"}`, passes},
		step{"a namespace's deletion", user, "DELETE", "/api/v1/namespaces/a", "", passes},
	)
}
