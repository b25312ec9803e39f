package apiserver_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	aggclient "k8s.io/kube-aggregator/pkg/client/clientset_generated/clientset"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/apiserver/servertest"
)

// A group version that an APIService hands to another server is that server's,
// also for kinds that this one has itself.
func TestAPIServiceOfAnotherServerWinsOverOwnKinds(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin
	if _, err := c.AppsV1().Deployments("default").List(t.Context(), metav1.ListOptions{}); err != nil {
		t.Fatal(err)
	}
	agg, err := aggclient.NewForConfig(f.AdminConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	services := agg.ApiregistrationV1().APIServices()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		svc, err := services.Get(t.Context(), "v1.apps", metav1.GetOptions{})
		if err == nil {
			svc.Labels = nil // else this server keeps it as its own
			svc.Spec.InsecureSkipTLSVerify = true
			svc.Spec.Service = &apiregistrationv1.ServiceReference{Namespace: "default", Name: "elsewhere"}
			if _, err = services.Update(t.Context(), svc, metav1.UpdateOptions{}); err == nil {
				break
			}
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		_, err := c.AppsV1().Deployments("default").List(t.Context(), metav1.ListOptions{})
		if err != nil && strings.Contains(err.Error(), "unable to handle the request") {
			break // 503: that server is not there
		}
		if time.Now().After(deadline) {
			t.Fatalf("the group is still served here: %v", err)
		}
	}
	if _, err := c.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{}); err != nil {
		t.Errorf("another group: %v", err)
	}
}

// What the shortcut does not take goes the library's way, with its answers.
func TestUnusualRequestsGetTheLibrarysAnswers(t *testing.T) {
	f := servertest.Start(t)
	client, err := rest.HTTPClientFor(f.AdminConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		method, path, accept string
		want                 int
		media                string
	}{
		{"GET", "/api/v1/namespaces/default", "application/json", 200, "application/json"},
		{"GET", "/api/v1/namespaces/default", "application/yaml", 200, "application/yaml"},
		{"GET", "/api/v1/namespaces/default", "application/vnd.kubernetes.protobuf", 200, "application/vnd.kubernetes.protobuf"},
		{"GET", "/api/v1/namespaces/default", "text/x-nothing", 406, ""},
		{"GET", "/api/v1/nothing/default", "", 404, ""},
		{"PUT", "/api/v1/namespaces", "", 405, ""},
		{"GET", "/api/v1", "", 200, "application/json"},
		{"GET", "/api/v1/watch/namespaces?timeoutSeconds=1", "", 200, "application/json"},
		{"PATCH", "/api/v1/namespaces/default", "", 415, ""},
	} {
		req, err := http.NewRequestWithContext(t.Context(), row.method, "https://"+f.Addr+row.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if row.accept != "" {
			req.Header.Set("Accept", row.accept)
		}
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if media := resp.Header.Get("Content-Type"); resp.StatusCode != row.want || row.media != "" && media != row.media {
			t.Errorf("%s %s, Accept %q: got %d %q, want %d %q", row.method, row.path, row.accept, resp.StatusCode, media, row.want, row.media)
		}
	}
}

// A client that accepts only YAML goes the library's way.
func TestACreateIsAnsweredAlikeOnBothWays(t *testing.T) {
	f := servertest.Start(t)
	if _, err := f.Admin.CoreV1().ServiceAccounts("default").Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	const theirs = `{"manager":"them","operation":"Apply","apiVersion":"v1","fieldsType":"FieldsV1","fieldsV1":{"f:data":{"f:other":{}}}}`
	withFields := func(entry string) string {
		return `{"metadata":{"name":"a","managedFields":[` + entry + `]},"data":{"a":"b"}}`
	}
	varying := regexp.MustCompile(`"(uid|time|creationTimestamp)":"[^"]{20,}"`)
	for _, row := range []struct{ resource, agent, manager, body string }{
		{"pods", "helm/3", "", `{"metadata":{"name":"a"},"spec":{"automountServiceAccountToken":false,"containers":[{"name":"c","image":"i"}]},"status":{"phase":"Failed"}}`},
		{"secrets", "helm/3", "named", `{"metadata":{"name":"a"},"stringData":{"a":"b"}}`},
		{"events", "/", "", `{"metadata":{"name":"a"},"involvedObject":{"namespace":"default"},"reason":"r"}`},
		{"configmaps", "a\tb", "", withFields("")},
		{"configmaps", strings.Repeat("a", 200), "", withFields("")},
		{"configmaps", "a", "", withFields("{}")},
		{"configmaps", "a", "", withFields(theirs)},
		{"configmaps", "a", "", withFields(`{"manager":"broken"}`)},
		{"configmaps", "a", "", `{"metadata":{"name":"a"}}`},
		{"configmaps", "a", "", `{"metadata":{"name":"a","namespace":"other"}}`},
		{"configmaps", "a", "", `{"apiVersion":"v1","kind":"Secret","metadata":{"name":"a"}}`},
	} {
		var answers []string
		for _, accept := range []string{"application/yaml", "application/json", "application/json"} { // the last from the cache
			raw, _ := f.Admin.CoreV1().RESTClient().Post().Namespace("default").Resource(row.resource).Param("dryRun", "All").Param("fieldManager", row.manager).
				SetHeader("Content-Type", "application/json").SetHeader("Accept", accept).SetHeader("User-Agent", row.agent).Body([]byte(row.body)).DoRaw(t.Context())
			raw, err := yaml.YAMLToJSON(raw)
			if err != nil || !strings.Contains(string(raw), `"kind"`) {
				t.Fatalf("%+v: %s: %v", row, raw, err)
			}
			answers = append(answers, varying.ReplaceAllString(string(raw), "$1"))
		}
		if answers[0] != answers[1] || answers[0] != answers[2] {
			t.Errorf("%+v:\n%s", row, strings.Join(answers, "\n"))
		}
	}
}
