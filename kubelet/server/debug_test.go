package server_test

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/kubelet/configfile"
	"skein.dev/skein/kubelet/cri/critest"
	"skein.dev/skein/kubelet/server"
)

func TestTheSettingsSayWhichPathsLeadIntoTheNode(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "a", Namespace: "ns", UID: "u"}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}}}
	n := newNode(t, []*corev1.Pod{pod})
	if err := n.start(pod, "c", 0); err != nil {
		t.Fatal(err)
	}
	n.runtime.Use("c", 1000)
	secret := configfile.Settings{MaxPods: 7, StaticPodURL: "https://secret:secret@h.test/pods?token=secret", StaticPodURLHeader: map[string][]string{"Authorization": {"secret"}}}
	closed := configfile.Settings{EnableDebuggingHandlers: new(false)}
	for _, c := range []struct {
		settings      configfile.Settings
		request, want string
	}{
		{secret, "GET /configz", `"maxPods":7`},
		{secret, "GET /runningpods/", `"containers":[{"name":"c","image":"example.test/app:1"`},
		{secret, "GET /runningpods", "PodList"},
		{secret, "GET /stats/summary", `"ephemeral-storage":{`},
		{secret, "GET /stats/summary", `"rssBytes":`}, // of the node: upstream's clients crash without
		{secret, "POST /checkpoint/ns/a/other", "container not found"},
		{secret, "POST /checkpoint/ns/a/c?timeout=soon", "cannot parse"},
		{secret, "POST /checkpoint/ns/a/c?timeout=1&timeout=soon", "cannot parse"}, // the last one counts
		{secret, "POST /checkpoint/ns/a/c", "checkpointing of ns/a/c failed (method CheckpointContainer not implemented)"},
		{closed, "GET /containerLogs/ns/a/c", "disabled"},
		{closed, "POST /exec/ns/a/c", "disabled"},
		{closed, "GET /pods", "PodList"},
		{configfile.Settings{EnableSystemLogHandler: new(false)}, "GET /logs/", "disabled"},
		{configfile.Settings{EnableSystemLogQuery: new(true)}, "GET /logs/?query=*", "want names of services"},
	} {
		s, err := server.New(server.Config{
			TLS: &tls.Config{MinVersion: tls.VersionTLS12}, Runtime: n.client, Pods: n, NodeName: "n1", RootDir: n.dir, LogDir: n.dir,
			Settings: c.settings, Authorize: func(*http.Request) error { return nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		method, path, _ := strings.Cut(c.request, " ")
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, "http://node"+path, nil))
		if got := w.Body.String(); !strings.Contains(got, c.want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %s, want %s", c.request, got, c.want)
		}
	}
}

func TestAPodWithoutStatisticsHidesNoOther(t *testing.T) {
	var pods []*corev1.Pod
	for _, name := range []string{"going", "running"} {
		pods = append(pods, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "ns", UID: types.UID(name)}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: name}}}})
	}
	n := newNode(t, pods)
	for _, pod := range pods {
		if err := n.start(pod, pod.Name, 0); err != nil {
			t.Fatal(err)
		}
	}
	n.runtime.Use("going", critest.Unreadable)
	s, err := server.New(server.Config{TLS: &tls.Config{MinVersion: tls.VersionTLS12}, Runtime: n.client, Pods: n, NodeName: "n1", RootDir: n.dir, LogDir: n.dir, Authorize: func(*http.Request) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	s.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://node/metrics/resource", nil))
	if got := w.Body.String(); !strings.Contains(got, `pod="running"`) {
		t.Errorf("got %s", got)
	}
}
