package forward_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	logspb "go.opentelemetry.io/proto/otlp/logs/v1"
	"google.golang.org/protobuf/proto"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/metrics"
	"skein.dev/skein/logs/forward"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

func TestEveryLineIsTakenOrCountedAsDropped(t *testing.T) {
	var status, taken atomic.Int32
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var data logspb.LogsData
		if body, _ := io.ReadAll(r.Body); status.Load() == http.StatusOK && proto.Unmarshal(body, &data) == nil {
			taken.Add(int32(len(data.ResourceLogs[0].ScopeLogs[0].LogRecords)))
		}
		w.Header().Set("Connection", "close") // the reader of an idle connection would stop the fake time
		w.WriteHeader(int(status.Load()))
	}))
	defer receiver.Close()
	synctest.Test(t, func(t *testing.T) {
		log, health := slog.New(slog.DiscardHandler), new(forward.Health)
		s, err := store.Open(store.Config{Dir: t.TempDir(), Self: "p1", MaxBytes: 8 << 20, Retention: time.Hour, Log: log})
		must(t, err)
		f := forward.Open(forward.Config{Target: forward.Target{URL: receiver.URL}, Self: "p1", Store: s, SendsEvents: func() bool { return false }, Health: health, Log: log})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { f.Run(ctx) })
		running.Go(func() { s.Run(ctx) })
		step := func(code int32, lines int, wait time.Duration, want ...string) {
			t.Helper()
			status.Store(code)
			var batch record.Batch
			stream := &record.Stream{Source: logsearch.Container, Namespace: "shop", Pod: "web", Container: "app", Node: "p1", Output: "stdout"}
			for range lines {
				batch.Add(record.Line{Stream: stream, Time: time.Now().UnixNano(), Text: []byte("line")})
			}
			s.Append("p1", &batch, nil)
			time.Sleep(wait)
			synctest.Wait()
			w := httptest.NewRecorder()
			metrics.NewHandler(metrics.Group{health}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			got := fmt.Sprint(w.Body, "taken ", taken.Load(), " warnings ", health.ListWarnings(time.Now()))
			for _, want := range want {
				if !strings.Contains(got, want) {
					t.Errorf("after %d: no %q in %s", code, want, got)
				}
			}
		}
		step(http.StatusOK, 1, time.Hour, "taken 1 warnings []")
		step(http.StatusBadRequest, 2, time.Minute, `{reason="rejected"} 2`, "failing 0", "has dropped lines")
		step(http.StatusUnauthorized, 4, 30*time.Minute, "failing 1", "[logs-forward has been failing since ")
		step(http.StatusUnauthorized, 8, 3*time.Hour, `{reason="expired"} 0`)
		step(http.StatusOK, 16, time.Minute, `{reason="expired"} 8`, "failing 0", "taken 21 warnings [logs-forward has dropped lines")
		step(http.StatusOK, 32, time.Hour, `{reason="expired"} 8`, "taken 53 warnings []")
	})
}
