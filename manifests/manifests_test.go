package manifests_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/manifests"
)

// peer applies a directory until the test ends.
type peer struct {
	dir string

	mu   sync.Mutex // guards the field below
	said string
}

func startPeer(t *testing.T, s *servertest.Server, name string) *peer {
	t.Helper()
	p := &peer{dir: filepath.Join(t.TempDir(), "manifests")}
	a, err := manifests.New(manifests.Config{
		Dir: p.dir, Peer: name, API: s.AdminConfig(t), Log: slog.New(slog.DiscardHandler), Period: 20 * time.Millisecond,
		Key: func() []byte { return []byte("key") },
		Report: func(err error) {
			p.mu.Lock()
			defer p.mu.Unlock()
			if p.said = ""; err != nil {
				p.said = err.Error()
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	var work sync.WaitGroup
	work.Go(func() { _ = a.Run(t.Context()) })
	t.Cleanup(work.Wait)
	if err := os.Mkdir(p.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *peer) write(t *testing.T, name, text string) {
	t.Helper()
	servertest.WriteFile(t, filepath.Join(p.dir, name), text)
}

// waitForReport returns the report once it has all these words; without any, once it is empty.
func (p *peer) waitForReport(t *testing.T, words ...string) (said string) {
	t.Helper()
	servertest.Eventually(t, "a report of "+strings.Join(words, ", "), func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		said = p.said
		for _, w := range words {
			if !strings.Contains(said, w) {
				return false
			}
		}
		return len(words) > 0 || said == ""
	})
	return said
}

func configMap(name, value string) string {
	return "{apiVersion: v1, kind: ConfigMap, metadata: {name: " + name + ", annotations: null}, data: {key: " + value + "}}\n"
}

// waitForValue returns the version of the ConfigMap once it has the value.
func waitForValue(t *testing.T, s *servertest.Server, name, value string) (version string) {
	t.Helper()
	servertest.Eventually(t, name+" has "+value, func() bool {
		m, err := s.Admin.CoreV1().ConfigMaps("default").Get(t.Context(), name, metav1.GetOptions{})
		version = m.ResourceVersion
		return err == nil && m.Data["key"] == value
	})
	return version
}

// waitForRound returns when the peer has applied its files once more, up to the ConfigMap, which it has in the last.
func waitForRound(t *testing.T, s *servertest.Server, last string) {
	t.Helper()
	waitForValue(t, s, last, "x")
	if err := s.Admin.CoreV1().ConfigMaps("default").Delete(t.Context(), last, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForValue(t, s, last, "x")
}

func TestManifests(t *testing.T) {
	s := servertest.Start(t)

	t.Run("are applied in any order, and kept", func(t *testing.T) {
		p := startPeer(t, s, "p1")
		crd := servertest.CronTabs()
		crd.APIVersion, crd.Kind = "apiextensions.k8s.io/v1", "CustomResourceDefinition"
		definition, err := yaml.Marshal(crd)
		if err != nil {
			t.Fatal(err)
		}
		groupVersion := crd.Spec.Group + "/" + crd.Spec.Versions[0].Name
		p.write(t, "a.yaml", "# first\n---\n{apiVersion: "+groupVersion+", kind: CronTab, metadata: {name: tab, namespace: later}}\n---\n"+configMap("kept", "a"))
		p.write(t, "b.yml", string(definition)+"---\n{apiVersion: v1, kind: List, items: [{apiVersion: v1, kind: Namespace, metadata: {name: later}}]}")
		p.write(t, "c.yaml.dpkg-old", configMap("kept", "old"))
		servertest.Eventually(t, "the custom object", func() bool {
			return s.Admin.RESTClient().Get().AbsPath("/apis", groupVersion, "namespaces/later/crontabs/tab").Do(t.Context()).Error() == nil
		})
		drift := servertest.ConfigMap("kept", map[string]string{"key": "drift"})
		drift.Annotations = map[string]string{manifests.SourceAnnotation: `{"peer":"forged","changed":"9999-01-01T00:00:00Z"}`}
		if _, err := s.Admin.CoreV1().ConfigMaps("default").Update(t.Context(), drift, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		waitForValue(t, s, "kept", "a")
		p.waitForReport(t)
	})

	t.Run("of two peers do not take turns", func(t *testing.T) {
		p1, p2 := startPeer(t, s, "p1"), startPeer(t, s, "p2")
		p1.write(t, "a.yaml", configMap("differs", "old")+"---\n"+configMap("same", "a")+"---\n"+configMap("last1", "x"))
		waitForRound(t, s, "last1")
		p2.write(t, "a.yaml", configMap("differs", "new")+"---\n"+configMap("same", "a")+"---\n"+configMap("last2", "x"))
		waitForRound(t, s, "last2")
		waitForRound(t, s, "last1") // a round of p1 may have read before p2 wrote
		waitForRound(t, s, "last2")
		before := waitForValue(t, s, "differs", "new") + " " + waitForValue(t, s, "same", "a")
		waitForRound(t, s, "last1")
		waitForRound(t, s, "last2")
		if after := waitForValue(t, s, "differs", "new") + " " + waitForValue(t, s, "same", "a"); after != before {
			t.Errorf("the versions were %s and are %s", before, after)
		}
	})

	t.Run("that are rewritten during a round are not applied in part", func(t *testing.T) {
		p := &peer{dir: t.TempDir()}
		p.write(t, "a.yaml", configMap("before", "a"))
		p.write(t, "b.yaml", configMap("rewritten", "whole"))
		p.write(t, "c.yaml", configMap("after", "a"))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		steps := []func(){func() { p.write(t, "b.yaml", configMap("rewritten", "half")) }, func() {}, cancel}
		a, err := manifests.New(manifests.Config{
			Dir: p.dir, Peer: "p1", API: s.AdminConfig(t), Log: slog.New(slog.DiscardHandler), Period: time.Millisecond, Report: func(error) {},
			Key: func() []byte { // is asked before each object is written
				steps[0]()
				steps = append(steps[1:], cancel)
				return nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		_ = a.Run(ctx)
		if m, err := s.Admin.CoreV1().ConfigMaps("default").Get(t.Context(), "rewritten", metav1.GetOptions{}); err == nil {
			t.Errorf("it has applied %v", m.Data)
		}
	})

	t.Run("are read as Windows saves them", func(t *testing.T) {
		p := startPeer(t, s, "p1")
		wide := []byte("\xff\xfe")
		for _, c := range []byte(strings.ReplaceAll(configMap("wide1", "a")+"---\n"+configMap("wide2", "b"), "\n", "\r\n")) {
			wide = append(wide, c, 0)
		}
		p.write(t, "WIDE.YAML", string(wide))
		waitForValue(t, s, "wide1", "a")
		waitForValue(t, s, "wide2", "b")
	})

	t.Run("change a strategy whose defaults nobody owns, and change it back", func(t *testing.T) {
		p := startPeer(t, s, "p1")
		for _, step := range [][2]string{{"", "RollingUpdate"}, {"strategy: {type: Recreate},", "Recreate"}, {"", "RollingUpdate"}} {
			p.write(t, "web.yaml", "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {"+step[0]+
				" selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}")
			servertest.Eventually(t, "the strategy "+step[1], func() bool {
				d, err := s.Admin.AppsV1().Deployments("default").Get(t.Context(), "web", metav1.GetOptions{})
				return err == nil && string(d.Spec.Strategy.Type) == step[1]
			})
		}
		p.waitForReport(t)
	})

	t.Run("that fail are reported without their values, and stop no other", func(t *testing.T) {
		p := startPeer(t, s, "p1")
		p.write(t, "broken.yaml", "password: hunter2\n")
		p.write(t, "glued.yaml", strings.Repeat("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: glued}\n", 2))
		p.write(t, "indented.yaml", "a: b\n  password: hunter2\n")
		p.write(t, "number.yaml", "{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {pin: 424242}}")
		p.write(t, "open.yaml", configMap("open", "a"))
		if err := os.Chmod(filepath.Join(p.dir, "open.yaml"), 0o666); err != nil {
			t.Fatal(err)
		}
		p.write(t, "twice.yaml", configMap("good", "a")+"---\n"+configMap("good", "b"))
		p.write(t, "typo.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: typo}, date: {}}")
		said := p.waitForReport(t, "broken.yaml: document 1", "number.yaml: Secret s", "is writable by users other than root", "also defined in", "typo.yaml",
			"glued.yaml: line 4 repeats", "indented.yaml: near line 2")
		if strings.Contains(said, "\n") || len(manifests.CheckFiles(p.dir)) != 4 {
			t.Errorf("want one line, and four files that need no API to be refused: %s; %v", said, manifests.CheckFiles(p.dir))
		}
		if strings.Contains(said, "hunter2") || strings.Contains(said, "424242") {
			t.Errorf("the report has a secret: %s", said)
		}
		waitForValue(t, s, "good", "a")
		if err := os.RemoveAll(p.dir); err != nil {
			t.Fatal(err)
		}
		p.waitForReport(t)
		waitForValue(t, s, "good", "a")
	})
}

func TestAFileOfWhichKubernetesWouldReadAPartIsRefused(t *testing.T) {
	const head = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
	const object = `{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {`
	for text, want := range map[string]string{
		head + "data:\n  a: hunter2\n  a: c\n":                       "line 6 repeats the key of line 5",
		head + "data: {a: b, a: b}\n":                                "",
		"  " + strings.ReplaceAll(head, "\n", "\n  ") + "\ndata: {}": "near line",
		configMap("a", "hunter2") + configMap("b", "b"):              "near line",
		head + "...\n" + head:                                        "near line",
		object + "}}\n" + object + `"a": "\ud83d\ude80\/"}}`:         "",
		object + "}}\n" + object + `"a": "b",` + "\n" + `"a": "c"}}`: "line 3 repeats the key of line 2",
		object + "\"a\": \"caf\xe9\"}}":                              "line 1: it is not in UTF-8",
		object + "}}\n---\n" + head:                                  "",
	} {
		dir := t.TempDir()
		servertest.WriteFile(t, filepath.Join(dir, "a.yaml"), text)
		if got := errors.Join(manifests.CheckFiles(dir)...); (got == nil) != (want == "") || got != nil && (!strings.Contains(got.Error(), want) || strings.Contains(got.Error(), "hunter2")) {
			t.Errorf("%q: got %v, want %q", text, got, want)
		}
	}
}
