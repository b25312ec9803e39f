package logs_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/history/historytest"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/logs"
	"skein.dev/skein/logs/collect"
	"skein.dev/skein/logs/loki"
	"skein.dev/skein/logs/record"
)

// mesh has the full peers a and b, and is asked through a. Their informers never sync, so their
// stores have only what tests append.
type mesh struct {
	t        *testing.T
	network  historytest.Network
	view     *membertest.View
	machines map[member.Name]*machine
	searcher *logs.Searcher
}

type machine struct {
	*logs.Recorder

	audit *collect.Audit
	dir   string
	stop  func()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startMesh(t *testing.T) *mesh {
	t.Helper()
	m := &mesh{t: t, view: membertest.New("a", "b"), machines: map[member.Name]*machine{}}
	m.startMachine("a", t.TempDir())
	m.startMachine("b", t.TempDir())
	namespaces := cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)
	must(t, namespaces.Add(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "shop-now"}}))
	must(t, namespaces.Add(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "bank", UID: "bank-now"}}))
	m.searcher = logs.NewSearcher(logs.SearcherConfig{Mesh: m.network.Mesh("a", m.view), Allow: allowByName, Namespaces: corelisters.NewNamespaceLister(namespaces)})
	return m
}

// allowByName allows all to admin, and to others what their name says: RESOURCE:NAMESPACE:NAME, or a path.
func allowByName(_ context.Context, ways ...authorizer.Attributes) error {
	for _, a := range ways {
		resource := strings.TrimSuffix(a.GetVerb()+" "+a.GetResource()+"/"+a.GetSubresource(), "/")
		if slices.Contains([]string{"admin", a.GetPath(), resource, resource + ":" + a.GetNamespace(), resource + ":" + a.GetNamespace() + ":" + a.GetName()}, a.GetUser().GetName()) {
			return nil
		}
	}
	return errors.New("no")
}

func (m *mesh) startMachine(name member.Name, dir string) {
	never, audit := informers.NewSharedInformerFactory(nil, 0), collect.NewAudit(name)
	r := logs.NewRecorder(logs.RecorderConfig{
		Self: name, Dir: dir, MaxBytes: 1 << 30, Retention: 24 * time.Hour, Pods: never, Namespaces: never,
		Mesh: m.network.Mesh(name, m.view), Audit: audit, Log: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := r.Run(ctx); err != nil {
			m.t.Error(err)
		}
	})
	m.machines[name] = &machine{Recorder: r, audit: audit, dir: dir, stop: func() { cancel(); running.Wait() }}
	m.t.Cleanup(m.machines[name].stop)
	m.network.Serve(name, r)
	m.view.SetState(name, member.Alive)
	synctest.Wait()
}

// makeLines returns a line for each text, a second after each other from the bubble's first on.
func makeLines(s record.Stream, texts ...string) *record.Batch {
	var lines record.Batch
	for i, text := range texts {
		lines.Add(record.Line{Stream: &s, Time: time.Date(2000, 1, 1, 0, 0, i, 0, time.UTC).UnixNano(), Text: []byte(text)})
	}
	return &lines
}

func (m *mesh) write(on member.Name, s record.Stream, texts ...string) {
	m.machines[on].Store().Append(on, makeLines(s, texts...), nil)
}

func streamOf(node, namespace, pod string) record.Stream {
	return record.Stream{
		Source: logsearch.Container, Namespace: namespace, NamespaceUID: namespace + "-now", Pod: pod, Container: "app", Node: node, Output: "stdout",
		Labels: "app.kubernetes.io/name=" + pod + ",namespace=forged",
	}
}

func (m *mesh) get(who, url string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(request.WithUser(m.t.Context(), &user.DefaultInfo{Name: who}), http.MethodGet, url, nil)
	if strings.HasPrefix(url, loki.Path) {
		loki.Handler{Searcher: m.searcher}.ServeHTTP(w, r)
	} else {
		m.searcher.ServeHTTP(w, r)
	}
	return w
}

// expect compares the texts that a search finds, then "more" and the missing machines after a -; or its status.
func (m *mesh) expect(who, params, want string) {
	m.t.Helper()
	w := m.get(who, logsearch.Path+"?"+params)
	got := []string{http.StatusText(w.Code)}
	if w.Code == http.StatusOK {
		var result logsearch.Result
		must(m.t, json.Unmarshal(w.Body.Bytes(), &result))
		got = nil
		for _, l := range result.Lines {
			got = append(got, l.Text)
		}
		if result.More {
			got = append(got, "more")
		}
		for _, name := range result.Missing {
			got = append(got, "-"+name)
		}
	}
	if strings.Join(got, " ") != want {
		m.t.Errorf("%s asks for %q: got %q, want %q", who, params, got, want)
	}
}

func TestTheLinesOfADeadMachineAreFoundOnceAlsoWhenItIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMesh(t)
		m.write("b", streamOf("b", "shop", "web"), "one", "two", "two")
		time.Sleep(history.CopyEvery + time.Second)
		m.expect("admin", "", "one two two")
		m.view.SetState("b", member.Dead)
		m.machines["b"].stop()
		m.expect("admin", "", "one two two -b")
		m.machines["a"].stop()
		m.startMachine("a", m.machines["a"].dir)
		m.expect("admin", "", "one two two -b")

		must(t, os.RemoveAll(m.machines["b"].dir)) // as if it had written nothing
		m.startMachine("b", m.machines["b"].dir)
		m.expect("admin", "", "one two two")
		again := streamOf("b", "shop", "web")
		again.Labels = ""
		m.write("b", again, "one", "two", "two", "three") // read again from the kubelet's files
		time.Sleep(history.CopyEvery + time.Second)
		m.expect("admin", "", "one two two three")
		m.view.SetState("b", member.Dead)
		m.expect("admin", "", "one two two three -b")
	})
}

func TestEachSeesWhatHeMayAndAsksFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMesh(t)
		earlier, event := streamOf("a", "shop", "old"), record.Stream{Source: logsearch.Event, Namespace: "shop", NamespaceUID: "shop-now"}
		earlier.NamespaceUID = "shop-before"
		m.write("a", streamOf("a", "bank", "db"), "bank")
		m.write("a", earlier, "earlier")
		m.write("b", streamOf("b", "shop", "web"), "web0", "web1")
		m.write("a", event, "event")
		m.write("b", event, "event")
		time.Sleep(5 * time.Second)
		_, _ = m.machines["b"].audit.Write([]byte("audit\n"))
		time.Sleep(history.CopyEvery)
		for _, c := range [][3]string{
			{"admin", "", "bank earlier web0 event web1 audit"},
			{"nobody", "", ""},
			{"nobody", "namespace=shop", "Forbidden"},
			{"get pods/log:shop", "", "web0 web1"},
			{"get pods/log:shop", "namespace=bank", "Forbidden"},
			{"get pods/log:shop", "namespace=shop&source=event", "Forbidden"},
			{"get pods/log:shop:web", "namespace=shop&pod=web", "web0 web1"},
			{"get pods/log:shop:w*", "namespace=shop&pod=w*", "Forbidden"},
			{"get pods/log", "namespace=shop", "earlier web0 web1"},
			{"get pods/log", "source=audit", "Forbidden"},
			{"list events:shop", "", "event"},
			{logsearch.AuditPath, "", "audit"},
			{"admin", "limit=2", "web1 audit more"},
			{"admin", "pod=w*&container=app&node=b&words=web1", "web1"},
			{"admin", "selector=app.kubernetes.io/name+in+(db,old)", "bank earlier"},
			{"admin", "since=2000-01-01T00:00:01Z&until=2000-01-01T00:00:05Z", "web1"},
			{"admin", "selector=(", "Bad Request"},
			{"admin", "namspace=shop", "Bad Request"},
		} {
			m.expect(c[0], c[1], c[2])
		}
	})
}

// stuckWriter is a client that reads nothing.
type stuckWriter struct {
	http.ResponseWriter

	deadline time.Time
}

func (w *stuckWriter) SetWriteDeadline(at time.Time) error {
	w.deadline = at
	return nil
}

func (w *stuckWriter) Write([]byte) (int, error) {
	time.Sleep(time.Until(w.deadline))
	return 0, os.ErrDeadlineExceeded
}

func TestAUserWhoReadsNoAnswerHoldsUpOnlyHimselfAndNotForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMesh(t)
		m.write("a", streamOf("a", "shop", "web"), "line")
		ctx := request.WithUser(t.Context(), &user.DefaultInfo{Name: "get pods/log"})
		for range 8 {
			go m.searcher.ServeHTTP(&stuckWriter{ResponseWriter: httptest.NewRecorder()}, httptest.NewRequestWithContext(ctx, http.MethodGet, logsearch.Path, nil))
		}
		synctest.Wait()
		m.expect("admin", "", "line")
		m.expect("get pods/log", "", "Too Many Requests")
		time.Sleep(time.Minute)
		m.expect("get pods/log", "", "line")
	})
}

func TestThePanelsOfADashboardWaitWhileTheirQueueMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMesh(t)
		ctx := request.WithUser(t.Context(), &user.DefaultInfo{Name: "grafana"})
		codes := make(chan int)
		for range 10 {
			go func() {
				w := httptest.NewRecorder()
				m.searcher.ServeInTurn(w, httptest.NewRequestWithContext(ctx, http.MethodGet, logsearch.Path, nil), func() (any, error) {
					time.Sleep(3 * time.Second)
					return "lines", nil
				})
				codes <- w.Code
			}()
		}
		for range 10 {
			if code := <-codes; code != http.StatusOK {
				t.Errorf("a panel got %d", code)
			}
		}
	})
}

func encodeAnswer(raw []byte) []byte { return new(record.Codec).Compress([]byte{0, 0}, raw) }

func TestAWorkerIsBelievedOnlyAboutItsOwnContainers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMesh(t)
		var lies record.Batch
		for text, s := range map[string]record.Stream{
			"own": streamOf("w", "shop", "web"), "another's": streamOf("a", "shop", "web"),
			"audit": {Source: logsearch.Audit, Node: "w"}, "event": {Source: logsearch.Event, Node: "w"},
		} {
			lies.Add(record.Line{Stream: &s, Time: time.Now().UnixNano(), Text: []byte(text)})
		}
		serve := func(answer []byte, state member.State) {
			m.network.Serve("w", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(answer) }))
			m.view.Set(member.Peer{Name: "a", State: member.Alive}, member.Peer{Name: "w", Worker: true, State: state})
		}
		serve(encodeAnswer(lies.Marshal()), member.Alive)
		m.expect("admin", "", "own")
		m.expect("admin", "words=else", "")
		for _, at := range []time.Time{time.Unix(1, 0), time.Now().AddDate(1, 0, 0)} {
			lies.Add(record.Line{Stream: new(streamOf("w", "shop", "web")), Time: at.UnixNano(), Text: []byte("untimely")})
		}
		serve(encodeAnswer(lies.Marshal()), member.Alive)
		time.Sleep(history.CopyEvery + time.Second)
		serve(nil, member.Dead)
		m.expect("admin", "until=2100-01-01T00:00:00Z", "own -w")

		var bomb record.Batch
		for range history.MaxAnswer / record.MaxText {
			bomb.Add(record.Line{Stream: new(streamOf("w", "shop", "web")), Time: 2, Text: make([]byte, record.MaxText)})
		}
		serve(encodeAnswer(bomb.Marshal()), member.Alive)
		time.Sleep(history.CopyEvery)
		m.expect("admin", "", "own -w")
	})
}

func FuzzAnAnswerNeverPanics(f *testing.F) {
	f.Add(makeLines(streamOf("w", "shop", "web"), "one", "two").Marshal())
	searcher, codec := logs.NewSearcher(logs.SearcherConfig{}), &record.Codec{}
	f.Fuzz(func(_ *testing.T, data []byte) {
		_ = searcher.DecodeAnswer(data)
		_ = searcher.DecodeAnswer(codec.Compress([]byte{0, 0}, data))
	})
}
