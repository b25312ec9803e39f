package store_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs/query"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

type fixture struct {
	*store.Store

	tb   testing.TB
	cfg  store.Config
	stop func()
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func start(tb testing.TB, maxBytes int64) *fixture {
	tb.Helper()
	f := &fixture{tb: tb, cfg: store.Config{Dir: tb.TempDir(), Self: "p1", MaxBytes: maxBytes, Retention: 24 * time.Hour, Log: slog.New(slog.DiscardHandler)}}
	f.open()
	tb.Cleanup(func() { f.stop() })
	return f
}

func (f *fixture) open() {
	s, err := store.Open(f.cfg)
	must(f.tb, err)
	ctx, cancel := context.WithCancel(f.tb.Context())
	done := make(chan struct{})
	go func() { defer close(done); s.Run(ctx) }()
	f.Store, f.stop = s, func() { cancel(); <-done }
}

func (f *fixture) restart() { f.stop(); f.open() }

// write appends lines of a pod, a millisecond after those before; the mark has the last.
func (f *fixture) write(pod string, texts ...string) {
	time.Sleep(time.Millisecond)
	must(f.tb, f.MakeRoom("p1"))
	var lines record.Batch
	stream := &record.Stream{Source: logsearch.Container, Namespace: "ns", Pod: pod, Container: pod, Node: "p1"}
	for i, text := range texts {
		lines.Add(record.Line{Stream: stream, Time: time.Now().UnixNano(), ID: uint64(i), Text: []byte(text)})
	}
	f.Append("p1", &lines, store.Marks{"last": fmt.Sprintf("%.10s", texts[len(texts)-1])})
}

func listTexts(lines *record.Batch) (texts []string) {
	for l := range lines.Lines() {
		texts = append(texts, string(l.Text))
	}
	return texts
}

func (f *fixture) search(q query.Query) []string {
	if q.Kind == "" {
		q.Kind, q.Until, q.Limit = query.Lines, math.MaxInt64, logsearch.DefaultLimit
	}
	q.Grants = map[logsearch.Source]query.Grant{logsearch.Container: {All: true}}
	plan, err := query.Compile(q)
	must(f.tb, err)
	result := plan.NewResult()
	must(f.tb, f.Search(f.tb.Context(), plan, result))
	lines, _ := result.Finish()
	return listTexts(lines)
}

func (f *fixture) expect(q query.Query, want ...string) {
	f.tb.Helper()
	if got := f.search(q); !slices.Equal(got, want) {
		f.tb.Errorf("%+v: got %.40q, want %q", q, got, want)
	}
}

func (f *fixture) listFiles(pattern string) []string {
	files, err := filepath.Glob(filepath.Join(f.cfg.Dir, pattern))
	must(f.tb, err)
	return files
}

func TestLinesAreFoundInMemoryAndOnDiskAndWrittenSeldom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<20)
		time.Sleep(5 * time.Hour)
		if f.restart(); len(f.listFiles("*")) > 0 {
			t.Errorf("an idle store wrote %q", f.listFiles("*"))
		}
		for i := range 25 {
			f.write([]string{"a", "b"}[i%2], fmt.Sprintf("line %d", i))
			time.Sleep(time.Minute)
		}
		if got := len(f.listFiles("p1/*")); got != 2 {
			t.Errorf("got %d blocks of 25 minutes, want 2", got)
		}
		for range 2 {
			f.expect(query.Query{Words: "LINE 3"}, "line 3")
			f.expect(query.Query{Words: "2*", Pod: "a"}, "line 2", "line 20", "line 22", "line 24")
			f.expect(query.Query{Kind: query.Lines, Until: math.MaxInt64, Limit: 2}, "line 23", "line 24")
			f.expect(query.Query{Kind: query.Lines, Until: math.MaxInt64, Limit: 2, Oldest: true}, "line 0", "line 1")
			f.restart()
		}
	})
}

func TestAfterACrashTheMarkIsThatOfTheLastLineOnDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<20)
		f.write("a", "saved")
		f.FlushSoon()
		synctest.Wait()
		f.write("a", "lost")
		f.FlushSoon() // not before 30 s have passed
		synctest.Wait()
		after, err := store.Open(f.cfg)
		must(t, err)
		if got := after.Mark("p1", "last"); got != "saved" || f.Mark("p1", "last") != "lost" {
			t.Errorf("got %q", got)
		}
	})
}

func TestDamageLosesOnlyItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<20)
		f.write("a", "first a")
		f.write("b", "first b")
		f.restart()
		path := f.listFiles("p1/*")[0]
		whole, err := os.ReadFile(path)
		must(t, err)
		f.write("a", "first again")
		f.restart()
		outcomes := map[int]bool{}
		for at := 0; at < len(whole); at += 3 {
			flipped := slices.Clone(whole)
			flipped[at] ^= 0x55
			for _, damaged := range [][]byte{flipped, whole[:at]} {
				must(t, os.WriteFile(path, damaged, 0o600))
				f.restart()
				got := f.search(query.Query{Words: "first"})
				outcomes[len(got)] = true
				if !slices.Contains(got, "first again") || slices.ContainsFunc(got, func(s string) bool { return s != "first a" && s != "first b" && s != "first again" }) {
					t.Fatalf("byte %d: got %q", at, got)
				}
			}
		}
		if len(outcomes) != 3 {
			t.Errorf("got %v lines; want that damage takes the block, a chunk, or only the filters", outcomes)
		}
		must(t, os.WriteFile(filepath.Join(f.cfg.Dir, "marks"), []byte("rubbish"), 0o600))
		f.restart()
		f.expect(query.Query{Words: "again"}, "first again")
	})
}

func makeNoise(lines int) (texts []string) {
	for range lines {
		text := make([]byte, 32<<10)
		_, _ = rand.Read(text)
		for i := range text {
			text[i] |= 0x80 // no words, which would make the test slow
		}
		texts = append(texts, string(text))
	}
	return texts
}

func TestAFloodPushesOutOnlyItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<20)
		noise := makeNoise(17)
		for i := range 4 {
			f.write("quiet", fmt.Sprint("line ", i))
			f.write("loud", noise...)
			f.restart()
		}
		f.expect(query.Query{Pod: "quiet"}, "line 0", "line 1", "line 2", "line 3")
		if got := len(f.listFiles("p1_*/*")); got == 0 || got > 2 {
			t.Errorf("got %d blocks of the flood", got)
		}
	})
}

func TestAFloodOfManyStreamsPushesOutNothingOfOthers(t *testing.T) {
	for _, source := range []logsearch.Source{logsearch.Container, logsearch.Event} {
		synctest.Test(t, func(t *testing.T) {
			f := start(t, 1<<20)
			f.write("quiet", "kept")
			for range 3 {
				f.restart()
				time.Sleep(time.Second)
				var lines record.Batch
				for i, text := range makeNoise(17) {
					stream := &record.Stream{Source: source, Namespace: "other", Pod: fmt.Sprint("pod", i)}
					if source == logsearch.Event { // a worker may write them anywhere
						stream.Namespace = stream.Pod
					}
					lines.Add(record.Line{Stream: stream, Time: time.Now().UnixNano(), Text: []byte(text)})
				}
				f.Append("p1", &lines, nil)
			}
			f.restart()
			f.expect(query.Query{Pod: "quiet"}, "kept")
		})
	}
}

func TestABadSectorDoesNotStopTheCursor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<20)
		f.write("a", "lost")
		f.restart()
		path := f.listFiles("p1/*")[0]
		must(t, os.Remove(path))
		must(t, os.Symlink("/proc/self/mem", path)) // its first page gives EIO
		f.write("a", "next")
		page, err := f.ReadFrom(0, math.MaxInt64)
		must(t, err)
		if got := listTexts(page.Lines); !slices.Equal(got, []string{"next"}) {
			t.Errorf("got %q", got)
		}
	})
}

func TestADiskThatTakesNothingIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<30)
		obstacle := filepath.Join(f.cfg.Dir, "p1")
		must(t, os.WriteFile(obstacle, nil, 0o600))
		f.write("quiet", "kept")
		f.write("loud", slices.Repeat([]string{string(make([]byte, record.MaxText))}, 32)...)
		if f.MakeRoom("p1") == nil {
			t.Error("there is room")
		}
		f.expect(query.Query{Pod: "quiet"}, "kept")
		must(t, os.Remove(obstacle))
		time.Sleep(time.Minute)
		f.write("quiet", "next")
		f.restart()
		f.expect(query.Query{Pod: "quiet"}, "kept", "next")
		if got := len(f.listFiles("*/*")); got != 3 {
			t.Errorf("got %d blocks, want 3: none of the write that failed", got)
		}
	})
}

func TestOldLinesGoByTwoHoursAnHourWhateverTheClockSays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<20)
		for _, text := range []string{"a", "b", "c"} {
			f.write("pod", text)
			time.Sleep(3 * time.Hour)
		}
		f.stop()
		time.Sleep(1000 * time.Hour)
		f.open()
		time.Sleep(90 * time.Minute)
		f.expect(query.Query{}, "b", "c")
		f.write("pod", "new")
		time.Sleep(20 * time.Hour)
		f.expect(query.Query{}, "new")
	})
}

func TestACursorGetsEachLineOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<30)
		var cursor uint64
		expect := func(backlog int64, want ...string) {
			t.Helper()
			page, err := f.ReadFrom(cursor, backlog)
			must(t, err)
			if cursor = page.Next; !slices.Equal(listTexts(page.Lines), want) {
				t.Errorf("got %q, want %q", listTexts(page.Lines), want)
			}
		}
		f.write("a", "1")
		expect(math.MaxInt64, "1")
		expect(math.MaxInt64)
		f.write("a", "2")
		f.restart()
		f.write("a", "3")
		expect(math.MaxInt64, "2", "3")
		for _, text := range []string{"4", "5", "6"} {
			f.write("a", text)
			f.restart()
		}
		expect(1, "6")
		cursor = math.MaxUint64
		f.write("a", "7")
		expect(math.MaxInt64, "7")
	})
}

// listEscaped returns lines whose words are not those that a person sees, and one that is plain.
func listEscaped() []string {
	return []string{`{"msg":"failed\nTimeout"}`, `{"msg":"\u001b[31mERROR\u001b[0m: Gr\u00f6\u00dfe"}`, "\x1b[Kmatch\x1b[0m: grep", "plain timeout"}
}

func (f *fixture) expectEscaped() {
	f.tb.Helper()
	lines := listEscaped()
	f.expect(query.Query{Words: "timeout"}, lines[0], lines[3])
	f.expect(query.Query{Words: "ntimeout"}, lines[0])
	f.expect(query.Query{Words: "error größe"}, lines[1])
	f.expect(query.Query{Words: "match"}, lines[2])
	f.expect(query.Query{Words: "*öß*"}, lines[1])
	f.expect(query.Query{Words: "absent"})
	f.expect(query.Query{Filters: []query.Condition{{Value: "match: grep"}}}, lines[2])
}

func TestStoredLinesAreFoundAsTheyAreShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<20)
		for i, text := range listEscaped() {
			f.write(fmt.Sprint("pod", i), text) // a chunk each
		}
		f.restart()
		f.expectEscaped()
	})
}

// The block in testdata has the same lines, and filters with only the words that are written.
func TestLinesThatAnEarlierVersionStoredAreFoundAsTheyAreShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, 1<<20)
		f.stop()
		must(t, os.CopyFS(f.cfg.Dir, os.DirFS("testdata/written-words")))
		f.open()
		f.expectEscaped()
		plan, err := query.Compile(query.Query{
			Kind: query.Counts, Until: math.MaxInt64, Step: math.MaxInt64, Words: "timeout", Grants: map[logsearch.Source]query.Grant{logsearch.Container: {All: true}},
		})
		must(t, err)
		result := plan.NewResult()
		must(t, f.Search(t.Context(), plan, result))
		counts, _ := result.Finish()
		if got := slices.Collect(counts.Lines()); len(got) != 1 || got[0].ID != 2 {
			t.Errorf("want each of two lines counted once: %+v", got)
		}
	})
}
