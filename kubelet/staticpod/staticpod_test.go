package staticpod_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/mirrorpod"
	"skein.dev/skein/kubelet/staticpod"
)

func manifest(meta, spec string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {%s}, spec: {containers: [{name: c, image: i}], %s}}", meta, spec)
}

func writeFile(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestWhichManifestsAreRefused(t *testing.T) {
	twice := "{apiVersion: v1, kind: PodList, items: [" + manifest("name: a", "") + ", " + manifest("name: a", "") + "]}"
	for _, row := range [][2]string{
		{manifest("name: etcd", ""), ""},
		{manifest("name: kube-apiserver, namespace: kube-system", ""), "control plane"},
		{manifest("", ""), "needs a name"},
		{manifest("name: a", "hostnet: true"), "unknown field"},
		{manifest("name: a", "serviceAccountName: s"), "service account"},
		{manifest("name: a", "volumes: [{name: v, secret: {secretName: s}}]"), "cannot refer"},
		{manifest("name: a", "volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]"), "volume v"},
		{manifest("name: a", "schedulingGroup: {podGroupName: g}"), "pod group"},
		{manifest("name: a", "hostname: invalid"), "the API says no"},
		{"{apiVersion: apps/v1, kind: Deployment}", "kind Pod"},
		{manifest("name: a", "") + "\n---\n" + manifest("name: b", ""), "line 3: only the first"},
		{twice, "another static pod"},
	} {
		text, want := row[0], row[1]
		s := staticpod.Source{Node: "n1", Path: t.TempDir(), Prepare: func(p *corev1.Pod) error {
			return map[string]error{"invalid": errors.New("the API says no")}[p.Spec.Hostname]
		}}
		writeFile(t, s.Path, "a.yaml", text)
		writeFile(t, s.Path, ".a.yaml.swp", "not read")
		m, errs := s.ReadFiles(nil)
		_, twice := m.IndexByName()
		if err := errors.Join(append(errs, twice...)...); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestAPodChangesOnlyWithTheMeaningOfItsManifest(t *testing.T) {
	s := staticpod.Source{Node: "n1", Path: t.TempDir()}
	var m staticpod.Manifests
	read := func(text string) types.UID {
		writeFile(t, s.Path, "a.yaml", text)
		m, _ = s.ReadFiles(m)
		pods, _ := m.IndexByName()
		pod := pods[types.NamespacedName{Namespace: "default", Name: "a-n1"}]
		if pod == nil || !mirrorpod.IsStatic(pod) {
			t.Fatalf("after %s: got %v", text, pods)
		}
		return pod.UID
	}
	first := read(manifest("name: a, resourceVersion: '1'", ""))
	if read("# a comment\n"+manifest("resourceVersion: '1', name: a", "")) != first || read("{apiVersion: v1, ki") != first {
		t.Error("a comment, or a file that is half written, restarts the pod")
	}
	if read(manifest("name: a", "hostNetwork: true")) == first {
		t.Error("another spec does not")
	}
}

func TestPodsComeFromAURL(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Key") != "k" {
			w.WriteHeader(http.StatusForbidden)
		}
		_, _ = io.WriteString(w, manifest("name: a", ""))
	}))
	defer server.Close()
	s := staticpod.Source{Node: "n1", URL: server.URL}
	if _, err := s.FetchURL(t.Context()); err == nil {
		t.Error("a refusal was taken for a manifest")
	}
	s.Header = http.Header{"x-key": {"k"}}
	m, err := s.FetchURL(t.Context())
	m, _ = s.ReadFiles(m)
	if pods, _ := m.IndexByName(); err != nil || len(pods) != 1 {
		t.Errorf("got %v, %v", pods, err)
	}
	s.URL = ""
	if m, _ = s.ReadFiles(m); len(m) > 0 {
		t.Errorf("the pods of a URL outlive its setting: %v", m)
	}
}
