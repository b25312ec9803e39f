package rules

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// startHook returns the URL of a server that answers with the status that judge gives for a path and
// a body, and a function that returns what judge has noted.
func startHook(t *testing.T, judge func(path string, body []byte) (note string, status int)) (string, func() []string) {
	t.Helper()
	var mu sync.Mutex
	var notes []string
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		note, status := judge(r.URL.Path, body)
		mu.Lock()
		defer mu.Unlock()
		notes = append(notes, note)
		w.WriteHeader(status)
	}))
	t.Cleanup(hook.Close)
	return hook.URL, func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(notes)
	}
}

func TestEachRuleHasAGroupKeyOfItsOwnThatOutlastsAChangedThreshold(t *testing.T) {
	at, heard := startHook(t, func(_ string, body []byte) (string, int) {
		var m message
		_ = json.Unmarshal(body, &m)
		return m.GroupKey, http.StatusOK
	})
	const rules = `{alert: A, expr: x > %s, labels: {severity: warning}}, {alert: A, expr: x > 0, labels: {severity: page}}, {alert: A, expr: x < 2, labels: {severity: page}}`
	synctest.Test(t, func(t *testing.T) {
		c := newConfig(t, fmt.Sprintf(`[{name: a, webhook: {url: %q}}]`, at))
		evaluateFor(t, c, readRules(t, "shop", fmt.Sprintf(rules, "0")), minInterval, always)
		evaluateFor(t, c, readRules(t, "bank", fmt.Sprintf(rules, "0")), minInterval, always)
		evaluateFor(t, c, readRules(t, "shop", fmt.Sprintf(rules, "0.5")), minInterval, always)
	})
	keys := heard()
	if len(keys) != 9 || len(slices.Compact(slices.Sorted(slices.Values(keys)))) != 6 || !slices.Equal(keys[:3], keys[6:]) {
		t.Errorf("got %q", keys)
	}
}

func TestAReceiverChoosesHowOftenItIsReminded(t *testing.T) {
	at, heard := startHook(t, func(path string, _ []byte) (string, int) { return path, http.StatusOK })
	synctest.Test(t, func(t *testing.T) {
		c := newConfig(t, fmt.Sprintf(`[{name: a, repeatInterval: 2m, webhook: {url: "%s/often"}}, {name: b, webhook: {url: "%[1]s/seldom"}}]`, at))
		evaluateFor(t, c, readRules(t, "shop", `{alert: Watchdog, expr: x}`), 5*time.Minute, always)
	})
	if diff := cmp.Diff([]string{"/often", "/seldom", "/often", "/often"}, heard()); diff != "" {
		t.Error(diff)
	}
}

func TestAMessageThatIsRefusedHoldsUpNoOtherRule(t *testing.T) {
	at, heard := startHook(t, func(_ string, body []byte) (string, int) {
		if strings.Contains(string(body), "Odd") {
			return "refused", http.StatusBadRequest
		}
		return "taken", http.StatusOK
	})
	synctest.Test(t, func(t *testing.T) {
		c := newConfig(t, fmt.Sprintf(`[{name: a, webhook: {url: %q}}]`, at))
		evaluateFor(t, c, readRules(t, "shop", `{alert: Odd, expr: x}, {alert: Plain, expr: x}`), minInterval, always)
	})
	if diff := cmp.Diff([]string{"refused", "taken"}, heard()); diff != "" {
		t.Error(diff)
	}
}

func TestAlertmanagerHearsOfAnAlertEachMinuteAndAtOnceOfItsEnd(t *testing.T) {
	at, heard := startHook(t, func(path string, body []byte) (string, int) {
		var all []struct {
			Labels           map[string]string
			StartsAt, EndsAt time.Time
		}
		if err := json.Unmarshal(body, &all); err != nil || len(all) != 1 {
			return string(body), http.StatusBadRequest
		}
		return fmt.Sprint(path, " ", all[0].Labels, " ", all[0].StartsAt.UTC().Format("04:05"), "-", all[0].EndsAt.UTC().Format("04:05")), http.StatusOK
	})
	synctest.Test(t, func(t *testing.T) {
		c := newConfig(t, fmt.Sprintf(`[{name: a, alertmanager: {url: "%s/prefix/"}}]`, at))
		evaluateFor(t, c, readRules(t, "shop", `{alert: A, expr: x > 0}`), 10*time.Minute, func(at time.Duration) float64 { return (150*time.Second - at).Seconds() })
	})
	const same = "/prefix/api/v2/alerts map[alertname:A namespace:shop] 00:00-"
	if diff := cmp.Diff([]string{same + "04:00", same + "05:00", same + "06:00", same + "02:30"}, heard()); diff != "" {
		t.Error(diff)
	}
}
