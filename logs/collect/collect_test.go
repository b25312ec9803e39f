package collect_test

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/logs/collect"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

// node is a machine with the pod shop/web, whose container is app.
type node struct {
	t          *testing.T
	dir        string
	pod        *corev1.Pod
	pods       cache.Indexer
	cfg        collect.Config
	store      *store.Store
	containers *collect.Containers
	// crash ends the collector, stop has the store write, too.
	crash, stop func()
	entries     int
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newNode(t *testing.T) *node {
	t.Helper()
	n := &node{t: t, dir: t.TempDir(), pods: cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)}
	n.pod = &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "u1", Labels: map[string]string{"app": "web"}}}
	namespaces := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	must(t, namespaces.Add(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "n1"}}))
	must(t, n.pods.Add(n.pod))
	n.cfg = collect.Config{
		Node: "p1", Dir: t.TempDir(), Pods: corelisters.NewPodLister(n.pods), Namespaces: corelisters.NewNamespaceLister(namespaces), Log: slog.New(slog.DiscardHandler),
	}
	n.start()
	t.Cleanup(func() { n.crash() })
	return n
}

func (n *node) start() {
	s, err := store.Open(store.Config{Dir: n.dir, Self: "p1", MaxBytes: 1 << 30, Log: n.cfg.Log})
	must(n.t, err)
	ctx, cancel := context.WithCancel(n.t.Context())
	containers := collect.NewContainers(n.cfg)
	var running sync.WaitGroup
	running.Go(func() { containers.Run(ctx, s) })
	n.store, n.containers, n.crash = s, containers, func() { cancel(); running.Wait() }
	n.stop = func() { n.crash(); s.Run(ctx) }
}

func (n *node) path(file string) string { return filepath.Join(n.cfg.Dir, "shop_web_u1", "app", file) }

// write appends entries, which lack their times, to a log file.
func (n *node) write(file string, entries ...string) {
	var text []byte
	for _, e := range entries {
		n.entries++
		text = fmt.Appendf(text, "%s %s\n", time.Unix(1e9, int64(n.entries)).Format(time.RFC3339Nano), e)
	}
	n.writeRaw(file, string(text))
}

func (n *node) writeRaw(file, text string) {
	must(n.t, os.MkdirAll(n.path(""), 0o700))
	f, err := os.OpenFile(n.path(file), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(n.t, err)
	_, err = f.WriteString(text)
	must(n.t, err)
	must(n.t, f.Close())
}

// listLines returns all that is recorded, repetitions too.
func (n *node) listLines() (lines []record.Line) {
	for page := (store.Page{More: true}); page.More; {
		var err error
		page, err = n.store.ReadFrom(page.Next, math.MaxInt64)
		must(n.t, err)
		lines = slices.AppendSeq(lines, page.Lines.Lines())
	}
	slices.SortFunc(lines, record.Compare)
	return lines
}

// await waits until just these lines are recorded.
func (n *node) await(want ...string) {
	n.t.Helper()
	for timeout := time.After(time.Minute); ; {
		_, appended := n.store.End()
		var got []string
		for _, l := range n.listLines() {
			got = append(got, string(l.Text))
		}
		if slices.Equal(got, want) {
			return
		}
		if len(got) < len(want) {
			select {
			case <-appended:
				continue
			case <-timeout:
			}
		}
		n.t.Fatalf("got %.50q, want %.50q", got, want)
	}
}

func TestLinesAreFollowedThroughPartsRotationAndRestarts(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.write("0.log", "stdout F one", "stdout P t", "stderr F three", "stdout F wo", "stdout F ")
	n.writeRaw("0.log", "\x00\x00 of a power cut\n2001-09-09T01:46:41Z stdout F ha")
	n.await("one", "two", "three", "")
	n.entries = 1e9
	n.writeRaw("0.log", "lf\n")
	must(t, os.Rename(n.path("0.log"), n.path("0.log.20261224-180000.000")))
	n.write("0.log.20261224-180000.000", "stdout F renamed")
	n.write("0.log", "stdout F rotated", "stdout P no newline")
	n.write("1.log", "stdout F restarted")
	n.await("one", "two", "three", "", "half", "renamed", "rotated", "no newline", "restarted")
	n.write("1.log", "stdout P last words")
	n.await("one", "two", "three", "", "half", "renamed", "rotated", "no newline", "restarted", "last words")
	want := record.Stream{Source: "container", Namespace: "shop", NamespaceUID: "n1", Pod: "web", Container: "app", Node: "p1", Output: "stderr", Labels: "app=web"}
	if got := *n.listLines()[2].Stream; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestAStopOrACrashNeitherLosesNorRepeatsLines(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.write("0.log", "stdout F one")
	n.await("one")
	n.stop()
	n.write("0.log", "stdout F two")
	n.start()
	n.await("one", "two")
	n.crash()
	must(t, n.pods.Delete(n.pod))
	must(t, os.Rename(n.path("0.log"), n.path("0.log.20261224-180000.000")))
	n.write("0.log", "stdout F three")
	n.start()
	n.await("one", "two", "three")
	if got := n.listLines()[2].Stream; got.Labels != "app=web" || got.NamespaceUID != "n1" {
		t.Errorf("of a pod that was deleted meanwhile: got %+v", got)
	}
}

func TestAPodThatIsGoneAtOnceLosesNoLine(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	must(t, n.pods.Delete(n.pod))
	long := strings.Repeat("x", 40<<10)
	n.write("0.log", "stdout P "+long, "stdout F "+long, "stdout P bye")
	n.containers.Drain(t.Context(), n.pod)
	must(t, os.RemoveAll(filepath.Dir(n.path(""))))
	n.await(long, long, "bye")
}

func TestNoLinkLeadsOutOfTheLogs(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	outside := t.TempDir()
	must(t, os.Mkdir(filepath.Join(outside, "app"), 0o700))
	secret := filepath.Join(outside, "app", "0.log")
	must(t, os.WriteFile(secret, []byte("2001-01-01T00:00:00Z stdout F secret\n"), 0o600))
	must(t, os.MkdirAll(n.path(""), 0o700))
	must(t, os.Symlink(secret, n.path("0.log")))
	must(t, syscall.Mkfifo(n.path("1.log"), 0o600))
	must(t, os.Symlink(filepath.Dir(secret), n.path("../side")))
	must(t, os.Symlink(outside, filepath.Join(n.cfg.Dir, "shop_other_u2")))
	n.write("2.log", "stdout F own")
	n.containers.Drain(t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "other", UID: "u2"}})
	n.containers.Drain(t.Context(), n.pod)
	n.await("own")
}
