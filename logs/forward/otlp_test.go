package forward_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	logspb "go.opentelemetry.io/proto/otlp/logs/v1"
	"google.golang.org/protobuf/proto"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs/forward"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

// forwardBacklog forwards texts for an hour of fake time to a receiver that answers by the number of
// the request and its texts. It returns the second at which each request was due, and the warnings.
func forwardBacklog(t *testing.T, texts []string, answer func(w http.ResponseWriter, request int, texts []string)) (seconds []int, log string) {
	t.Helper()
	var mu sync.Mutex
	requests := 0
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var data logspb.LogsData
		body, _ := io.ReadAll(r.Body)
		if err := proto.Unmarshal(body, &data); err != nil {
			t.Error(err)
		}
		var got []string
		for _, l := range data.ResourceLogs[0].ScopeLogs[0].LogRecords {
			got = append(got, l.Body.GetStringValue())
		}
		w.Header().Set("Connection", "close") // the reader of an idle connection would stop the fake time
		w.Header().Set("Content-Type", "application/x-protobuf")
		mu.Lock()
		defer mu.Unlock()
		requests++
		answer(w, requests, got)
	}))
	defer receiver.Close()
	var warnings strings.Builder
	synctest.Test(t, func(t *testing.T) {
		s, err := store.Open(store.Config{Dir: t.TempDir(), Self: "p1", MaxBytes: 8 << 20, Log: slog.New(slog.DiscardHandler)})
		must(t, err)
		f := forward.Open(forward.Config{
			Target: forward.Target{URL: receiver.URL}, Self: "p1", Store: s, SendsEvents: func() bool { return false },
			Log: slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn})),
		})
		var lines record.Batch
		for _, text := range texts {
			lines.Add(record.Line{Stream: &record.Stream{Source: logsearch.Container}, Text: []byte(text)})
		}
		s.Append("p1", &lines, nil)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { f.Run(ctx) })
		for second := range 3600 {
			synctest.Wait()
			mu.Lock()
			seconds = append(seconds, slices.Repeat([]int{second}, requests-len(seconds))...)
			mu.Unlock()
			time.Sleep(time.Second)
		}
		cancel()
		running.Wait()
	})
	receiver.Close() // its handlers have ended
	return seconds, warnings.String()
}

func TestOTLPGoesOnWithThePartThatARateLimitHasRefused(t *testing.T) {
	var want, taken []string
	for i := range 30 {
		want = append(want, fmt.Sprintf("%050000d", i))
	}
	forwardBacklog(t, want, func(w http.ResponseWriter, request int, texts []string) {
		if request%3 == 0 {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		taken = append(taken, texts...)
	})
	if !slices.Equal(taken, want) {
		t.Errorf("%d lines were taken, want each of %d once", len(taken), len(want))
	}
}

func TestOTLPWaitsForAsLongAsRetryAfterSays(t *testing.T) {
	after := []string{"20", "Sat, 01 Jan 2000 00:02:00 GMT", "99999999999999", "soon"} // fake time begins with that day
	seconds, _ := forwardBacklog(t, []string{"x"}, func(w http.ResponseWriter, request int, _ []string) {
		if request <= len(after) {
			w.Header().Set("Retry-After", after[request-1])
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	// "soon" is no valid value, so the last pause is the backoff's: 8 s, less up to a quarter of jitter.
	if want := []int{0, 20, 120, 720}; len(seconds) != 5 || !slices.Equal(seconds[:4], want) || seconds[4] < 726 || seconds[4] > 728 {
		t.Errorf("requests after %v s, want %v and one after 726 to 728 s", seconds, want)
	}
}

func TestOTLPReportsAPartialSuccessAndDoesNotRepeatIt(t *testing.T) {
	seconds, log := forwardBacklog(t, []string{"a", "b", "c"}, func(w http.ResponseWriter, _ int, _ []string) {
		_, _ = io.WriteString(w, "\x0a\x0b\x08\x02\x12\x07too old") // by hand, after logs_service.proto
	})
	if len(seconds) != 1 || !strings.Contains(log, "lines=2") || !strings.Contains(log, "too old") {
		t.Errorf("%d requests, and the log: %s", len(seconds), log)
	}
}

func TestOTLPLosesOnlyTheLineThatIsTooLarge(t *testing.T) {
	var taken []string
	_, log := forwardBacklog(t, []string{"a", "b", "huge", "c", "d"}, func(w http.ResponseWriter, _ int, texts []string) {
		if slices.Contains(texts, "huge") {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			_, _ = io.WriteString(w, "\x08\x08\x12\x07too big") // a google.rpc.Status
			return
		}
		taken = append(taken, texts...)
	})
	if got := strings.Join(taken, ""); got != "abcd" || !strings.Contains(log, "lines=1") || !strings.Contains(log, `\"too big\"`) {
		t.Errorf("took %q, and the log: %s", got, log)
	}
}

func TestOTLPDoesNotTakeAWebPageForAReceipt(t *testing.T) {
	seconds, log := forwardBacklog(t, []string{"a"}, func(w http.ResponseWriter, request int, _ []string) {
		if request == 1 {
			w.Header().Set("Content-Type", "text/html; charset=utf-8")
			_, _ = io.WriteString(w, "<html>Sign in")
		}
	})
	if len(seconds) != 2 || !strings.Contains(log, "web page") {
		t.Errorf("%d requests, and the log: %s", len(seconds), log)
	}
}
