package audit_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/server/options"
	"k8s.io/client-go/rest"

	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
)

const auditPolicy = `
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: Metadata, resources: [{group: "", resources: [secrets]}]}
- {level: RequestResponse, resources: [{group: "", resources: [configmaps]}], namespaces: [default]}
- {level: Metadata, nonResourceURLs: ["/version"]}
- {level: None}
`

// auditTo returns a configuration whose log is at path.
func auditTo(t *testing.T, path string) *options.AuditOptions {
	t.Helper()
	o := options.NewAuditOptions()
	o.PolicyFile = filepath.Join(t.TempDir(), "policy.yaml")
	if err := os.WriteFile(o.PolicyFile, []byte(auditPolicy), 0o600); err != nil {
		t.Fatal(err)
	}
	o.LogOptions.Path = path
	return o
}

func audited(t *testing.T, path string) (all []auditv1.Event, text string) {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(raw) {
		var e auditv1.Event
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatalf("line %q: %v", line, err)
		}
		all = append(all, e)
	}
	return all, string(raw)
}

func TestAuditLogHoldsWhatThePolicySays(t *testing.T) {
	path := filepath.Join(t.TempDir(), "logs", "audit.log")
	f := servertest.Start(t, func(c *apiserver.Config) { c.Audit = auditTo(t, path) })
	c := f.Admin
	servertest.CreateConfigMap(t, c, servertest.ConfigMap("seen", map[string]string{"k": "plain-value"}))
	_, err := c.CoreV1().Secrets("default").Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "s"}, StringData: map[string]string{"k": "hidden-value"},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{}); err != nil {
		t.Fatal(err)
	}
	stranger := &rest.Config{Host: "https://" + f.Addr, BearerToken: "nobody", TLSClientConfig: rest.TLSClientConfig{CAData: f.CA.PEM}}
	if code, h := servertest.Get(t, stranger, "/version"); code != http.StatusUnauthorized || h.Get("Audit-Id") == "" {
		t.Errorf("stranger: got %d, audit id %q", code, h.Get("Audit-Id"))
	}
	events, text := audited(t, path)
	var got []string
	for _, e := range events {
		if e.User.Username == "system:apiserver" || e.User.Username == "" && e.ResponseStatus.Code != http.StatusUnauthorized {
			continue // the cluster's first objects
		}
		resource := e.RequestURI
		if e.ObjectRef != nil {
			resource = e.ObjectRef.Resource
		}
		got = append(got, fmt.Sprintf("%s %s %s %d body=%t", e.Verb, resource, e.Level, e.ResponseStatus.Code, e.RequestObject != nil))
	}
	want := []string{
		"create configmaps RequestResponse 201 body=true", "create secrets Metadata 201 body=false", "get /version Metadata 401 body=false",
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("got events\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if strings.Contains(text, "hidden-value") || strings.Contains(text, "aGlkZGVuLXZhbHVl") || !strings.Contains(text, "plain-value") {
		t.Error("the log holds what the policy hides, or not what it shows")
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("log: mode %v, %v", info.Mode(), err)
	}
}

func TestTheCopyOfAuditLinesHasNoBodiesAndNoPadding(t *testing.T) {
	path := filepath.Join(t.TempDir(), "copy")
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	f := servertest.Start(t, func(c *apiserver.Config) { c.Audit, c.AuditCopy = auditTo(t, ""), file })
	servertest.CreateConfigMap(t, f.Admin, servertest.ConfigMap("seen", map[string]string{"k": "plain-value"}))
	var text []byte
	servertest.Eventually(t, "the line", func() bool {
		text, err = os.ReadFile(path)
		return err == nil && bytes.Contains(text, []byte(`"name":"seen"`)) && bytes.HasSuffix(text, []byte("\n"))
	})
	if bytes.Contains(text, []byte("plain-value")) {
		t.Errorf("got %s", text)
	}
	padding := bytes.Repeat([]byte("x"), 4<<10)
	_ = f.Admin.CoreV1().RESTClient().Post().Namespace("default").Resource("configmaps").Param("padding", string(padding)).
		Body(servertest.ConfigMap("padded", nil)).Do(t.Context())
	servertest.Eventually(t, "the padded line", func() bool {
		text, err = os.ReadFile(path)
		return err == nil && bytes.Contains(text, []byte("padding=")) && bytes.HasSuffix(text, []byte("\n"))
	})
	if bytes.Contains(text, padding) {
		t.Error("the client decides how long a line is")
	}
}

// Joining is served before anybody is authenticated, and audited all the same.
func TestOpenHandlersAreAudited(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	f := servertest.Start(t, func(c *apiserver.Config) {
		c.Audit = auditTo(t, path)
		c.Handlers = []apiserver.Handler{{Path: "/version", Open: true, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			audit.AddAuditAnnotations(r.Context(), "example.com/who", "p9")
			w.WriteHeader(http.StatusTeapot)
		})}}
	})
	stranger := &rest.Config{Host: "https://" + f.Addr, TLSClientConfig: rest.TLSClientConfig{CAData: f.CA.PEM}}
	if code, _ := servertest.Get(t, stranger, "/version"); code != http.StatusTeapot {
		t.Fatalf("got %d", code)
	}
	events, text := audited(t, path)
	for _, e := range events {
		if e.RequestURI == "/version" && e.ResponseStatus.Code == http.StatusTeapot && e.User.Username == "system:anonymous" && e.Annotations["example.com/who"] == "p9" {
			return
		}
	}
	t.Errorf("no event of it: %s", text)
}

func TestNothingIsAuditedWithoutAPolicy(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	f := servertest.Start(t, func(c *apiserver.Config) {
		c.Audit = options.NewAuditOptions()
		c.Audit.LogOptions.Path = path
	})
	if _, h := servertest.Get(t, f.AdminConfig(t), "/version"); h.Get("Audit-Id") != "" {
		t.Error("requests get an audit id that nobody asks for")
	}
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("a log without a policy: %v", err)
	}
}

func TestFullDiskIsToldAndRequestsGoOn(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip("no /dev/full here")
	}
	full := func(mode string) *servertest.Server {
		return servertest.Start(t, func(c *apiserver.Config) {
			c.Audit = auditTo(t, "/dev/full")
			c.Audit.LogOptions.MaxSize, c.Audit.LogOptions.BatchOptions.Mode = 0, mode
		})
	}
	f := full(options.ModeBlocking)
	c := f.Admin
	servertest.CreateConfigMap(t, c, servertest.ConfigMap("lost", nil))
	status, err := c.CoreV1().ComponentStatuses().Get(t.Context(), "audit-log", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got := status.Conditions[0]; got.Status != corev1.ConditionFalse || !strings.Contains(got.Error, "no space left on device") {
		t.Errorf("state of the log: got %v", got)
	}
}

func TestAuditEventsReachTheWebhook(t *testing.T) {
	var mu sync.Mutex
	var got []auditv1.Event
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		raw, _ := io.ReadAll(r.Body)
		var list auditv1.EventList
		if err := json.Unmarshal(raw, &list); err != nil {
			t.Errorf("webhook got %q: %v", raw, err)
		}
		mu.Lock()
		defer mu.Unlock()
		got = append(got, list.Items...)
	}))
	defer hook.Close()
	kubeconfig := filepath.Join(t.TempDir(), "webhook.yaml")
	text := fmt.Sprintf("{apiVersion: v1, kind: Config, clusters: [{name: a, cluster: {server: %q}}], contexts: [{name: a, context: {cluster: a}}], current-context: a}", hook.URL)
	if err := os.WriteFile(kubeconfig, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	f := servertest.Start(t, func(c *apiserver.Config) {
		c.Audit = auditTo(t, "")
		c.Audit.WebhookOptions.ConfigFile, c.Audit.WebhookOptions.BatchOptions.Mode = kubeconfig, options.ModeBlocking
	})
	servertest.CreateConfigMap(t, f.Admin, servertest.ConfigMap("hooked", nil))
	mu.Lock()
	defer mu.Unlock()
	for _, e := range got {
		if e.ObjectRef != nil && e.ObjectRef.Name == "hooked" && e.Verb == "create" {
			return
		}
	}
	t.Errorf("the creation is not among %d events", len(got))
}
