package rules

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/textproto"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/prometheus/model/labels"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/component"
	"skein.dev/skein/api/history/historytest"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/monitor/query"
	"skein.dev/skein/monitor/store"
)

func readRules(t *testing.T, namespace, rules string) *object {
	t.Helper()
	u := &unstructured.Unstructured{}
	text := fmt.Sprintf("{apiVersion: x/v1, kind: PrometheusRule, metadata: {namespace: %s, name: r}, spec: {groups: [{name: g, rules: [%s]}]}}", namespace, rules)
	if err := yaml.Unmarshal([]byte(text), u); err != nil {
		t.Fatal(err)
	}
	return readObject(u)
}

// newConfig returns that of a peer whose API has a Secret with these receivers.
func newConfig(t *testing.T, receivers string) *Config {
	t.Helper()
	s, network := store.New(store.Config{Dir: t.TempDir(), Self: "a"}), &historytest.Network{}
	network.Serve("a", http.HandlerFunc(s.ServeSelect))
	network.Serve("api", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(corev1.Secret{Data: map[string][]byte{receiversKey: []byte(receivers)}})
	}))
	client, err := kubernetes.NewForConfig(&rest.Config{Host: "http://api", Transport: network, QPS: -1})
	if err != nil {
		t.Fatal(err)
	}
	return &Config{Kit: component.Kit{Client: client, Recorder: events.NewFakeRecorder(100)}, Store: s, Engine: query.NewEngine(network.Mesh("a", membertest.New("a")))}
}

// evaluateFor has a new runner evaluate an object for some time, while each namespace has a series x.
func evaluateFor(t *testing.T, c *Config, o *object, d time.Duration, x func(time.Duration) float64) {
	t.Helper()
	r := &runner{
		cfg: c, namespace: o.ref.Namespace, quota: &store.Quota{Limit: 100}, objects: []*object{o},
		states: map[string]*ruleState{}, dueAt: map[string]time.Time{}, notifier: notifier{kit: c.Kit},
	}
	for at := time.Duration(0); at < d; at += minInterval {
		for _, namespace := range []string{"shop", "bank"} {
			s, _ := c.Store.AddSeries(labels.FromStrings(nameLabel, "x", "namespace", namespace), nil)
			c.Store.Commit(time.Now().UnixMilli(), []store.Sample{{Series: s, Value: x(at)}})
		}
		r.evaluateDue(t.Context())
		time.Sleep(minInterval)
	}
}

func always(time.Duration) float64 { return 1 }

func wantSeries(t *testing.T, c *Config, expr, want string) {
	t.Helper()
	found, err := c.Engine.Instant(t.Context(), "", expr, time.Now())
	got := ""
	for _, s := range found {
		got += fmt.Sprint(s.Metric, " ", s.F)
	}
	if got != want || err != nil {
		t.Errorf("%s: got %s %v, want %s", expr, got, err, want)
	}
}

func TestATenantsRulesReadAndWriteOnlyItsNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newConfig(t, "")
		evaluateFor(t, c, readRules(t, "shop", `{record: mine, expr: sum(x), labels: {namespace: bank}}`), time.Minute, always)
		evaluateFor(t, c, readRules(t, "monitoring", `{record: all, expr: sum(x)}, {record: twice, expr: 2 * all}`), minInterval, always)
		wantSeries(t, c, "mine", `{__name__="mine", namespace="shop"} 1`)
		wantSeries(t, c, "twice", `{__name__="twice"} 4`)
	})
}

func TestRulesThatCannotBeUsedAreNamed(t *testing.T) {
	for rule, want := range map[string]string{
		`{alert: A, expr: 1, annotations: {s: '{{ $labels.pod }} {{ $value | humanize }} {{ printf "%.2f" $value }}'}}`: "",
		`{alert: A, expr: 1, annotations: {s: '{{ range 99999999999 }}{{ end }}'}}`:                                     "can only show",
		`{alert: A, expr: 1, annotations: {s: '{{ printf "%999999f" $value }}'}}`:                                       "can only show",
		`{alert: A, expr: "sum("}`:                            "parse error",
		`{expr: x, record: ` + strings.Repeat("r", 300) + `}`: "a name is longer",
		`{expr: x}`: "either record or alert",
		strings.Repeat(`{record: r, expr: x},`, maxRulesOfTenant+1): "may have at most 100 rules",
	} {
		_, remarks := admitObjects([]*object{readRules(t, "shop", rule)})
		if got := fmt.Sprint(remarks); !strings.Contains(got, want) || want == "" && len(remarks) > 0 {
			t.Errorf("%.80s: got %s, want %q", rule, got, want)
		}
	}
}

const tooMany = `{alert: Many, expr: x > 0, for: 2m, labels: {severity: page}, annotations: {summary: "{{ $labels.namespace }} has {{ $value }}"}}`

func TestAWebhookHearsOnceOfAnAlertAndOfItsEndEvenAfterAFailure(t *testing.T) {
	var mu sync.Mutex
	var got []string
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var m message
		_ = json.NewDecoder(r.Body).Decode(&m)
		mu.Lock()
		defer mu.Unlock()
		if got = append(got, fmt.Sprint(r.URL.Path, " ", m.Status, " ", m.CommonAnnotations["summary"], " since ", m.Alerts[0].StartsAt.UTC().Format(time.TimeOnly))); len(got) == 1 {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	defer hook.Close()
	synctest.Test(t, func(t *testing.T) {
		c := newConfig(t, fmt.Sprintf(`[{name: a, match: {severity: page}, webhook: {url: "%s/a"}}, {name: b, match: {severity: info}, webhook: {url: "%[1]s/b"}}]`, hook.URL))
		evaluateFor(t, c, readRules(t, "shop", tooMany), 15*time.Minute, func(at time.Duration) float64 {
			if at < time.Minute || at >= 2*time.Minute && at < 10*time.Minute { // the first is too short
				return 3
			}
			return 0
		})
		wantSeries(t, c, "ALERTS", "")
		if told := c.Kit.Recorder.(*events.FakeRecorder).Events; len(told) != 1 || strings.Contains(<-told, hook.URL) {
			t.Error("want one event about the failure, without the URL")
		}
	})
	mu.Lock()
	defer mu.Unlock()
	const rest = " shop has 3 since 00:04:00"
	if diff := cmp.Diff([]string{"/a firing" + rest, "/a firing" + rest, "/a resolved" + rest}, got); diff != "" {
		t.Error(diff)
	}
}

func TestThePeerThatTakesOverGoesOnCounting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, o := newConfig(t, ""), readRules(t, "shop", tooMany)
		evaluateFor(t, c, o, 90*time.Second, always)
		wantSeries(t, c, "count by (alertstate) (ALERTS)", `{alertstate="pending"} 1`)
		evaluateFor(t, c, o, time.Minute, always)
		wantSeries(t, c, `count(ALERTS{alertstate="firing"})`, `{} 1`)
	})
}

func TestMailIsSentOnlyWithTLSUnlessThatIsWaived(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	mails := make(chan string, 2)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			c := textproto.NewConn(conn)
			for reply := "220 here"; c.PrintfLine("%s", reply) == nil; {
				line, err := c.ReadLine()
				if reply = "250 ok"; err != nil {
					break
				} else if line == "STARTTLS" {
					reply = "502 no"
				} else if line == "DATA" && c.PrintfLine("354 go on") == nil {
					text, _ := io.ReadAll(c.DotReader())
					mails <- string(text)
				}
			}
			_ = c.Close()
		}
	}()
	m := newTestMessage("Many\r\nBcc: x")
	e := &email{Smarthost: l.Addr().String(), From: "mesh@example.com", To: []string{"ops@example.com"}}
	if err := e.sendMessage(t.Context(), m); err == nil || len(mails) > 0 {
		t.Fatalf("without TLS: %v", err)
	}
	e.RequireTLS = new(false)
	if err := e.sendMessage(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	if mail := <-mails; !strings.Contains(mail, "FIRING:1") || !strings.Contains(mail, "pod: web") || strings.Contains(mail, "\nBcc") {
		t.Error(mail)
	}
}

func TestNothingIsKeptOfAnObjectWithTooManyRules(t *testing.T) {
	if o := readRules(t, "shop", strings.Repeat(`{record: r, expr: x},`, maxRulesOfTenant+1)); len(o.groups) > 0 {
		t.Errorf("%d rules are kept", len(o.groups[0].Rules))
	}
}

func TestAPeerThatIsCutOffRecordsNothingAndEndsNoAlert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, network, view := newConfig(t, ""), &historytest.Network{}, membertest.New("a", "b", "c")
		view.SetState("b", member.Dead)
		view.SetState("c", member.Dead)
		network.Serve("a", http.HandlerFunc(c.Store.ServeSelect))
		whole := c.Engine
		c.Engine = query.NewEngine(network.Mesh("a", view))
		evaluateFor(t, c, readRules(t, "shop", `{record: r, expr: sum(x)}, {alert: A, expr: x > 0}`), 2*time.Minute, func(at time.Duration) float64 {
			return (time.Minute - at).Seconds()
		})
		c.Engine = whole
		wantSeries(t, c, "r", "")
		wantSeries(t, c, "count(ALERTS)", "{} 1")
	})
}
