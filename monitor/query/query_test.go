package query_test

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"skein.dev/skein/api/history/historytest"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/monitor/store"
)

// mesh has the full peers a and b and the worker w. Its tests run in fake time: queries have deadlines.
type mesh struct {
	historytest.Network
	view   *membertest.View
	stores map[member.Name]*store.Store
	api    http.Handler
}

func newMesh(t *testing.T) *mesh {
	t.Helper()
	m := &mesh{view: membertest.New(), stores: map[member.Name]*store.Store{}}
	m.view.Set(member.Peer{Name: "a", State: member.Alive}, member.Peer{Name: "b", State: member.Alive}, member.Peer{Name: "w", State: member.Alive, Worker: true})
	for _, p := range m.view.Peers() {
		m.stores[p.Name] = store.New(store.Config{Dir: t.TempDir(), Self: p.Name, IsFullPeer: func(member.Name) bool { return true }})
		m.Serve(p.Name, http.HandlerFunc(m.stores[p.Name].ServeSelect))
	}
	m.api = query.NewAPI(query.APIConfig{Engine: query.NewEngine(m.Mesh("a", m.view)), Authorize: func(_ *http.Request, namespace string) error {
		if namespace == "secret" {
			return errors.New("no")
		}
		return nil
	}})
	for node, namespace := range map[member.Name]string{"a": "shop", "b": "bank", "w": "shop"} {
		m.record(t, node, "hits", string(node), namespace)
	}
	return m
}

// record gives a machine a series with the values 0, 30 and 60 at these seconds after 1000.
func (m *mesh) record(t *testing.T, on member.Name, name, node, namespace string) {
	t.Helper()
	s, err := m.stores[on].AddSeries(labels.FromStrings("__name__", name, "node", node, "namespace", namespace), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, at := range []int64{0, 30, 60} {
		m.stores[on].Commit(1000*(1000+at), []store.Sample{{Series: s, Value: float64(at)}})
	}
}

type reply struct {
	code             int
	Data             json.RawMessage
	ErrorType, Error string
	Warnings         []string
}

// call sends parameters, written as in a URL but without escapes.
func (m *mesh) call(t *testing.T, method, call string) reply {
	t.Helper()
	path, parameters, _ := strings.Cut(call, "?")
	form := url.Values{}
	for pair := range strings.SplitSeq(parameters, "&") {
		name, value, _ := strings.Cut(pair, "=")
		form.Add(name, value)
	}
	r, w := httptest.NewRequest(method, path+"?"+form.Encode(), nil), httptest.NewRecorder()
	if method == http.MethodPost {
		r = httptest.NewRequest(method, path, strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	m.api.ServeHTTP(w, r)
	got := reply{code: w.Code}
	if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
		t.Fatalf("%s: %v in %s", call, err, w.Body)
	}
	return got
}

const shop = "/prometheus/namespaces/shop"

func vectorOf(value string) string {
	return `{"result":[{"metric":{},"value":[1060,"` + value + `"]}],"resultType":"vector"}`
}

func TestCallsAreAnsweredAsPrometheusAnswersThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		for call, want := range map[string]string{
			"/api/v1/query?query=sum(hits)&time=1060":                            vectorOf("180"),
			"/prometheus/api/v1/query?query=sum(hits)&time=1970-01-01T00:17:40Z": vectorOf("180"),
			"/api/v1/query?query=1+1&time=4.5":                                   `{"result":[4.5,"2"],"resultType":"scalar"}`,
			"/api/v1/format_query?query=sum(foo/bar)by(a)":                       `"sum by (a) (foo / bar)"`,
			"/api/v1/query?query=nothing":                                        `{"result":[],"resultType":"vector"}`,
			"/api/v1/query_range?query=sum(hits)&start=1000&end=1060&step=1m":    `{"resultType":"matrix","result":[{"metric":{},"values":[[1000,"0"],[1060,"180"]]}]}`,
			"/api/v1/query_range?query=nothing&start=1000&end=1060&step=15":      `{"resultType":"matrix","result":[]}`,
			`/api/v1/series?match[]=hits{node="b"}&match[]={namespace="bank"}`:   `[{"__name__":"hits","namespace":"bank","node":"b"}]`,
			"/api/v1/series?match[]=hits&start=2000":                             `[]`,
			"/api/v1/labels?":                                                    `["__name__","namespace","node"]`,
			"/api/v1/label/node/values?limit=2":                                  `["a","b"]`,
			`/api/v1/label/node/values?match[]={namespace="bank"}`:               `["b"]`,

			shop + "/api/v1/query?query=sum(hits)&time=1060":                                 vectorOf("120"),
			shop + `/api/v1/query?query=sum(hits{namespace="bank"} or vector(0))&time=1060`:  vectorOf("0"),
			shop + `/api/v1/query?query=count(max_over_time({node!=""}[5m:1m]))&time=1060`:   vectorOf("2"),
			shop + "/api/v1/label/namespace/values?":                                         `["shop"]`,
			shop + `/api/v1/series?match[]={namespace="bank"}&match[]={namespace=~"b.*|x+"}`: `[]`,
		} {
			for _, method := range []string{http.MethodGet, http.MethodPost} {
				if got := m.call(t, method, call); string(got.Data) != want {
					t.Errorf("%s %s:\ngot  %s %s\nwant %s", method, call, got.Data, got.Error, want)
				}
			}
		}
	})
}

func TestBadCallsAreRefusedWithTheirReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		doubling := "hits"
		for range 6 {
			doubling = `label_replace(` + doubling + `, "node", "$1$1", "node", "(.*)")`
		}
		for call, want := range map[string]string{
			"/prometheus/namespaces/secret/api/v1/labels?":                                      "403 forbidden",
			"/api/v1/format_query?query=sum(":                                                   "400 bad_data",
			"/api/v1/query?query=sum(":                                                          "400 bad_data",
			"/api/v1/query?query=1&time=noon":                                                   "400 bad_data",
			"/api/v1/query?query=" + doubling:                                                   "400 bad_data",
			"/api/v1/query_range?query=1&start=0&end=1000000&step=1":                            "400 bad_data",
			"/api/v1/query_range?query=1&start=0&end=1&step=0.00001":                            "400 bad_data",
			"/api/v1/query_range?query=1&start=2&end=1&step=1":                                  "400 bad_data",
			`/api/v1/query?query=label_replace(hits, "a", "b", "node", ("a{999}b{999}c{999}"))`: "400 bad_data",
			"/api/v1/series?":                                                                    "400 bad_data",
			`/api/v1/series?match[]={a=~"\\pL{990}"}`:                                            "400 bad_data",
			"/api/v1/query?query=hits + on() hits&time=1060":                                     "422 execution",
			"/api/v1/query?query=max_over_time(vector(1)[2d:1ms])":                               "400 bad_data",
			"/api/v1/query_range?query=max_over_time(hits[1s:1ms])&start=0&end=1000000&step=100": "400 bad_data",
		} {
			if got := m.call(t, http.MethodGet, call); fmt.Sprint(got.code, " ", got.ErrorType) != want {
				t.Errorf("%.80s: got %d %s %s, want %s", call, got.code, got.ErrorType, got.Error, want)
			}
		}
	})
}

func TestADeadPeerIsNamedAndItsCopyAnswersWithoutCountingTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		m.record(t, "a", "hits", "b", "bank") // as a copy has it
		const call = "/api/v1/query?query=sum(count_over_time(hits[5m]))&time=1060"
		if got := m.call(t, http.MethodGet, call); string(got.Data) != vectorOf("9") || len(got.Warnings) != 0 {
			t.Errorf("got %s %v", got.Data, got.Warnings)
		}
		m.view.SetState("b", member.Dead)
		if got := m.call(t, http.MethodGet, call); string(got.Data) != vectorOf("9") || len(got.Warnings) != 1 || !strings.Contains(got.Warnings[0], "b is dead") {
			t.Errorf("got %s %v", got.Data, got.Warnings)
		}
	})
}

func TestAWorkerIsBelievedOnlyAboutItselfAndWhatItWasAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		m.record(t, "w", "hits", "a", "other")
		m.record(t, "w", "hits", "w", "bank")
		m.record(t, "w", "misses", "w", "shop")
		m.Serve("w", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			m.stores["w"].ServeSelect(w, httptest.NewRequest(http.MethodPost, "/", strings.NewReader(`[{"MaxTime": 9999999}]`)))
		}))
		for call, want := range map[string]string{"": "4", shop: "2"} {
			if got := m.call(t, http.MethodGet, call+"/api/v1/query?query=count(hits)&time=1060"); string(got.Data) != vectorOf(want) {
				t.Errorf("%q: got %s %s, want %s", call, got.Data, got.Error, want)
			}
		}
	})
}

func TestAWorkerThatSendsRubbishOrFloodsFailsNoQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const series = "\x00\x02\x08__name__\x04hits\x04node\x01w"
		record := func(text string) string { return string(binary.AppendUvarint(nil, uint64(len(text)))) + text }
		for name, answer := range map[string]string{
			"a chunk that ends early": record(series+"\x00\x09x") + "\x00",
			"no end":                  record(series),
			"flood":                   record(series) + strings.Repeat(record(strings.Repeat("\x00", 32000)), 2200) + "\x00",
		} {
			m := newMesh(t)
			m.Serve("w", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, answer) }))
			got := m.call(t, http.MethodGet, "/api/v1/query?query=count(hits)&time=1060")
			if string(got.Data) != vectorOf("2") || name == "flood" && !strings.Contains(fmt.Sprint(got.Warnings), "MiB") {
				t.Errorf("%s: got %s %s %v", name, got.Data, got.Error, got.Warnings)
			}
		}
	})
}

// hanging never answers for one machine.
type hanging struct {
	next  http.RoundTripper
	host  string
	asked atomic.Int32
}

func (h *hanging) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != h.host {
		return h.next.RoundTrip(r)
	}
	h.asked.Add(1)
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestAWorkerThatHangsIsWaitedForOnceInAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		access, transport := m.Mesh("a", m.view), &hanging{next: m, host: "w"}
		access.Transport = transport
		engine := query.NewEngine(access)
		for i, want := range []int32{1, 1, 1, 2} {
			got, err := engine.Instant(t.Context(), "", "count(hits) + count(hits offset 1s)", time.Unix(1060, 0))
			if err != nil || len(got) != 1 || got[0].F != 4 || transport.asked.Load() != want {
				t.Errorf("query %d: got %v, %v after %d questions", i, got, err, transport.asked.Load())
			}
			time.Sleep(11 * time.Second)
		}
	})
}

func TestQueriesThatCouldNotBeStoppedAreRefusedAndUsualOnesAreNot(t *testing.T) {
	var pods []string
	for i := range 600 {
		pods = append(pods, fmt.Sprintf("web-%x", i*i*7919))
	}
	for expr, want := range map[string]string{
		`x{pod=~"(` + strings.Join(pods, "|") + `)", a!~"(?i)[a-z]+-\\pL*"}`:                                                           "",
		`label_replace(label_replace(x, "a", "$1-$2", "b", "(.*):(.*)"), "c", "$1", "a", "(.*)") * on (a) group_left (b, c) absent(y)`: "",
		`count_values("v", max_over_time(rate(x[5m])[2d:15s]))`:                                                                        "",

		`{a=~"\\pL{990}"}`: "too large",
		"{a!~ # comment\n`(?:" + strings.Repeat("ab", 1500) + "){1000}`}":                   "too large",
		"{" + strings.Repeat(`a=~".{999}",`, 100) + "}":                                     "too large",
		`{a=~"(?i)[B-\\x{1E942}]"}`:                                                         "beyond ASCII",
		strings.Repeat("label_join(", 200) + "x" + strings.Repeat(`,"b","","a")`, 200):      "labels that are too long",
		`last_over_time(count_values("v", vector(time()))[2000s:1s])`:                       "count_values",
		`max_over_time(quantile_over_time(0.5, sin(vector(time()))[99000s:1s])[99000s:1s])`: "this number of steps",
	} {
		if err := query.Check(expr); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.80s: got %v, want %q", expr, err, want)
		}
	}
}

func TestLongLabelsOfManySeriesAreNotMultiplied(t *testing.T) {
	m := newMesh(t)
	m.record(t, "a", "x", strings.Repeat("l", 4000), "shop")
	for i := range 1500 {
		m.record(t, "a", "x", fmt.Sprint(i), "shop")
	}
	got := m.call(t, http.MethodGet, shop+`/api/v1/query?time=1060&query=count(label_join(x, "b", ""`+strings.Repeat(`, "node"`, 100)+"))")
	if !strings.Contains(got.Error, query.ErrMemory.Error()) {
		t.Errorf("got %s %s", got.Data, got.Error)
	}
}

func TestAFullPeerThatHangsIsWaitedForOnceAndMissedOnlyWithoutACopy(t *testing.T) {
	for copies, want := range map[int]error{1: query.ErrPartial, 2: nil} {
		synctest.Test(t, func(t *testing.T) {
			m := newMesh(t)
			access, transport := m.Mesh("a", m.view), &hanging{next: m, host: "b"}
			access.Transport, access.Copies = transport, copies
			engine := query.NewEngine(access)
			for i, namespace := range []string{"shop", "shop", "", ""} { // no namespace decides for another
				_, err := engine.Instant(t.Context(), namespace, "hits", time.Unix(1060, 0))
				if !errors.Is(err, want) || int(transport.asked.Load()) != 1+i/2 {
					t.Errorf("%d copies, query %d: %v after %d questions", copies, i, err, transport.asked.Load())
				}
			}
		})
	}
}
