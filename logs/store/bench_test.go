package store_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs/query"
	"skein.dev/skein/logs/record"
)

const (
	benchPods    = 100 // each writes a line a second
	benchSeconds = 24 * 3600
)

// writeDay appends lines of some 160 bytes, with three numbers each that hardly repeat.
func writeDay(f *fixture, begin time.Time) {
	random := rand.New(rand.NewPCG(1, 2))
	var streams []*record.Stream
	for pod := range benchPods {
		streams = append(streams, &record.Stream{
			Source: logsearch.Container, Namespace: fmt.Sprint("team-", pod%5), Pod: fmt.Sprint("web-5d8f7c9b4-", pod), Container: "app", Node: "p1", Output: "stdout",
			Labels: fmt.Sprintf("app=web-%d,pod-template-hash=5d8f7c9b4", pod%20),
		})
	}
	var text []byte
	for second := range benchSeconds {
		var lines record.Batch
		at := begin.Add(time.Duration(second) * time.Second)
		stamp := at.Format(time.RFC3339)
		for pod, stream := range streams {
			text = append(append(text[:0], stamp...), []string{` level=info msg="request served" status=200`, ` level=error msg="upstream timeout" status=504`}[random.IntN(20)/19]...)
			text = strconv.AppendUint(append(text, " method=GET path=/api/v1/orders/"...), random.Uint64N(1e7), 10)
			text = strconv.AppendUint(append(text, " trace="...), random.Uint64(), 16)
			text = strconv.AppendUint(append(text, " agent=Mozilla/5.0 micros="...), random.Uint64N(1e5), 10)
			if second == 60 && pod == 7 {
				text = append(text, " needle"...)
			}
			lines.Add(record.Line{Stream: stream, Time: at.UnixNano() + random.Int64N(1e9), ID: uint64(second * 200), Text: text})
		}
		must(f.tb, f.MakeRoom("p1"))
		f.Append("p1", &lines, nil)
	}
}

// BenchmarkADayOf100Pods searches 8.64 million lines: go test ./logs/store -run - -bench . -benchtime 3x
func BenchmarkADayOf100Pods(b *testing.B) {
	f, begin := start(b, 2<<30), time.Now().Add(-benchSeconds*time.Second)
	began := measureCPU(b)
	writeDay(f, begin)
	var size int64
	for _, path := range f.listFiles("*/*") {
		info, err := os.Stat(path)
		must(b, err)
		size += info.Size()
	}
	b.Logf("%d blocks of %d MB, made and written in %v of CPU", len(f.listFiles("*/*")), size/1e6, measureCPU(b)-began)
	for _, c := range []struct {
		name  string
		query query.Query
		lines int
	}{
		{"newest lines", query.Query{}, 1000},
		{"frequent word", query.Query{Words: "timeout"}, 1000},
		{"frequent word of one pod", query.Query{Words: "timeout", Pod: "web-5d8f7c9b4-7"}, 1000},
		{"word of one line", query.Query{Words: "needle"}, 1},
		{"word of one line by label", query.Query{Words: "needle", Selector: "app=web-7"}, 1},
		{"streams", query.Query{Kind: query.Streams, Until: time.Now().UnixNano()}, benchPods},
		{"part of a word in one namespace", query.Query{Words: "needl*", Namespace: "team-2"}, 1},
		{"frequent words that never meet", query.Query{Words: "timeout served"}, 0},
		{"line filter", query.Query{Filters: []query.Condition{{Value: "needle"}}}, 1},
		{"histogram", query.Query{Kind: query.Counts, Since: begin.UnixNano(), Until: begin.UnixNano() + benchSeconds*1e9, Step: 60e9}, benchSeconds / 60},
	} {
		b.Run(c.name, func(b *testing.B) {
			before := measureCPU(b)
			for b.Loop() {
				if got := len(f.search(c.query)); got != c.lines {
					b.Fatalf("got %d lines, want %d", got, c.lines)
				}
			}
			b.ReportMetric(float64((measureCPU(b)-before).Milliseconds())/float64(b.N), "cpu-ms/op")
		})
	}
}

func measureCPU(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
