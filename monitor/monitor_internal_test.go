package monitor

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"

	"skein.dev/skein/api/history/historytest"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/member/membertest"
	"skein.dev/skein/monitor/store"
)

func TestWhatBuiltInMetricsReadIsRecordedOnce(t *testing.T) {
	for _, name := range []string{"skein_ingress_backend_active_requests", "skein_ingress_backend_requests_total", "nginx_ingress_controller_requests"} {
		ingress, api := prometheus.NewGauge(prometheus.GaugeOpts{Name: name}), prometheus.NewRegistry()
		api.MustRegister(ingress)
		var got strings.Builder
		for _, source := range (&Parts{API: api, Ingress: ingress}).listSources() {
			if err := source.Read(t.Context(), &got); err != nil {
				t.Fatal(err)
			}
		}
		if strings.Count(got.String(), name+" 0") != 1 {
			t.Errorf("%s: got %q", name, got.String())
		}
	}
}

func TestTheFirstPeerThatIsFitEvaluatesRules(t *testing.T) {
	network, view := &historytest.Network{}, membertest.New("a", "b", "c", "d")
	recorders := map[member.Name]*Recorder{}
	for _, name := range []member.Name{"b", "c", "d"} { // a has no node API yet
		r := &Recorder{mesh: network.Mesh(name, view)}
		r.isRunning.Store(true)
		network.Serve(name, http.HandlerFunc(r.serveFit))
		recorders[name] = r
	}
	recorders["b"].checkClock = func() error { return errors.New("it is ahead") }
	for name, r := range recorders {
		if got := r.evaluatesRules(t.Context()); got != (name == "c") {
			t.Errorf("%s evaluates: %v", name, got)
		}
	}
}

func TestAnAutoscalerGetsNoLargeResult(t *testing.T) {
	s, network := store.New(store.Config{Dir: t.TempDir(), Self: "a"}), &historytest.Network{}
	network.Serve("a", http.HandlerFunc(s.ServeSelect))
	for i := range 600 {
		series, err := s.AddSeries(labels.FromStrings("__name__", "x", "l", fmt.Sprint(i, strings.Repeat("l", 4000))), nil)
		if err != nil {
			t.Fatal(err)
		}
		s.Commit(time.Now().UnixMilli(), []store.Sample{{Series: series, Value: 1}})
	}
	if got, err := NewAPI(network.Mesh("a", membertest.New("a")), nil).Query(t.Context(), "", "x"); err == nil {
		t.Errorf("got %d series", len(got))
	}
}

func TestTheConfigurationNamesTheIntervals(t *testing.T) {
	api, w := NewAPI((&historytest.Network{}).Mesh("a", membertest.New("a")), func(*http.Request, string) error { return nil }), httptest.NewRecorder()
	api.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/api/v1/status/config", nil))
	if want := `{"status":"success","data":{"yaml":"global:\n  scrape_interval: 30s\n  scrape_timeout: 10s\n  evaluation_interval: 30s\n"}}`; strings.TrimSpace(w.Body.String()) != want {
		t.Errorf("got %s, want %s", w.Body, want)
	}
}
