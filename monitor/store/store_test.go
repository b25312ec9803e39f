package store_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"skein.dev/skein/api/member"
	"skein.dev/skein/monitor/store"
)

func newStore(dir string, self member.Name) *store.Store {
	return store.New(store.Config{Dir: dir, Self: self, IsFullPeer: func(n member.Name) bool { return n != "worker" }})
}

// run runs s until stop is called, or the test ends.
func run(tb testing.TB, s *store.Store) (stop func()) {
	tb.Helper()
	ctx, cancel := context.WithCancel(tb.Context())
	done := make(chan struct{})
	go func() { defer close(done); s.Run(ctx) }()
	stop = func() { cancel(); <-done }
	tb.Cleanup(stop)
	return stop
}

func addSeries(tb testing.TB, s *store.Store, quota *store.Quota, name string, pairs ...string) *store.Series {
	tb.Helper()
	series, err := s.AddSeries(labels.FromStrings(append(pairs, "__name__", name)...), quota)
	if err != nil {
		tb.Fatal(err)
	}
	return series
}

func commitNow(s *store.Store, series *store.Series, v float64) {
	s.Commit(time.Now().UnixMilli(), []store.Sample{{Series: series, Value: v}})
}

func post(h http.HandlerFunc, body []byte) *bytes.Buffer {
	w := httptest.NewRecorder()
	h(w, httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(body)))
	return w.Body
}

// read returns the values of a metric's series, or of all, in the order of their times.
func read(tb testing.TB, s *store.Store, name string) map[string][]float64 {
	tb.Helper()
	sel := store.Selector{MinTime: math.MinInt64, MaxTime: math.MaxInt64}
	if name != "" {
		sel.Matchers = append(sel.Matchers, labels.MustNewMatcher(labels.MatchEqual, "__name__", name))
	}
	question, _ := json.Marshal([]store.Selector{sel})
	found, err := store.ReadAnswer(post(s.ServeSelect, question), 1, func(int) error { return nil })
	if err != nil {
		tb.Fatal(err)
	}
	all := map[string][]float64{}
	for _, f := range found[0] {
		var samples [][2]float64
		for _, c := range f.Chunks {
			for it := c.Iterator(nil); it.Next() != chunkenc.ValNone; {
				t, v := it.At()
				samples = append(samples, [2]float64{float64(t), v})
			}
		}
		slices.SortFunc(samples, func(a, b [2]float64) int { return int(a[0] - b[0]) })
		for _, sample := range slices.CompactFunc(samples, func(a, b [2]float64) bool { return a[0] == b[0] }) {
			all[f.Labels.String()] = append(all[f.Labels.String()], sample[1])
		}
	}
	return all
}

// fetch brings a copy up to date and returns the bytes that took.
func fetch(tb testing.TB, holder, source *store.Store, name member.Name) (size int) {
	tb.Helper()
	for more := true; more; {
		answer := post(source.ServeCopy, holder.Cursor(name)).Bytes()
		var err error
		if more, err = holder.Receive(name, answer); err != nil {
			tb.Fatal(err)
		}
		size += len(answer)
	}
	return size
}

func listBlocks(dir string) (paths []string, size int64) {
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			info, _ := d.Info()
			paths, size = append(paths, path), size+info.Size()
		}
		return nil
	})
	return paths, size
}

func count(n int) (values []float64) {
	for i := range n {
		values = append(values, float64(i))
	}
	return values
}

func TestSamplesOutliveARestartAndGoWithTheirAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := newStore(dir, "a")
		stop, series := run(t, s), addSeries(t, s, nil, "x")
		for _, v := range count(140) {
			commitNow(s, series, v)
			time.Sleep(30 * time.Second)
		}
		if blocks, _ := listBlocks(dir); len(blocks) != 2 {
			t.Errorf("70 minutes gave the blocks %v, want two", blocks)
		}
		stop()
		s = newStore(dir, "a")
		if diff := cmp.Diff(map[string][]float64{`{__name__="x"}`: count(140)}, read(t, s, "x")); diff != "" {
			t.Error(diff)
		}
		run(t, s)
		time.Sleep(store.DefaultRetention + time.Hour)
		if blocks, _ := listBlocks(dir); len(blocks) != 0 {
			t.Errorf("blocks after their time: %v", blocks)
		}
	})
}

func TestACopyHasAllThroughWritesAndRestartsOfItsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		holder, source := newStore(t.TempDir(), "a"), newStore(t.TempDir(), "b")
		run(t, holder)
		time.Sleep(7 * time.Minute) // they write at different times
		want := map[string][]float64{}
		for life := range 2 {
			run(t, source)
			long := strings.Repeat("l", 500)
			steady, rare := addSeries(t, source, nil, "steady", "l", long), addSeries(t, source, nil, "rare")
			for i := range 300 {
				v := float64(300*life + i)
				commitNow(source, steady, v)
				want[`{__name__="steady", l="`+long+`"}`] = append(want[`{__name__="steady", l="`+long+`"}`], v)
				if i%130 == 0 { // it leaves both heads meanwhile
					commitNow(source, rare, v)
					want[`{__name__="rare"}`] = append(want[`{__name__="rare"}`], v)
				}
				time.Sleep(20 * time.Second)
				if size := fetch(t, holder, source, "b"); life == 0 && i == 5 && size > 50 {
					t.Errorf("one sample takes %d bytes", size)
				}
			}
			source = newStore(t.TempDir(), "b") // its head and its disk are lost
		}
		if diff := cmp.Diff(want, read(t, holder, "")); diff != "" {
			t.Error(diff)
		}
	})
}

func TestALargeHeadIsCopiedInParts(t *testing.T) {
	holder, source := newStore(t.TempDir(), "a"), newStore(t.TempDir(), "b")
	for i := range 1500 {
		commitNow(source, addSeries(t, source, nil, "x", "l", fmt.Sprint(i, strings.Repeat("l", 3000))), 1)
	}
	if more, err := holder.Receive("b", post(source.ServeCopy, holder.Cursor("b")).Bytes()); !more || err != nil {
		t.Fatalf("more %v, err %v", more, err)
	}
	fetch(t, holder, source, "b")
	if got := len(read(t, holder, "x")); got != 1500 {
		t.Errorf("%d series", got)
	}
}

func TestTheCopyOfAWorkerIsOnlyAboutIt(t *testing.T) {
	holder, source := newStore(t.TempDir(), "a"), newStore(t.TempDir(), "worker")
	for _, node := range []string{"worker", "a"} {
		commitNow(source, addSeries(t, source, nil, "x", "node", node), 1)
	}
	commitNow(source, addSeries(t, source, nil, "x"), 1)
	fetch(t, holder, source, "worker")
	if diff := cmp.Diff(map[string][]float64{`{__name__="x", node="worker"}`: {1}}, read(t, holder, "")); diff != "" {
		t.Error(diff)
	}
}

func TestTheCopyOfAWorkerHasNoFarTimesAndAShareOfAnAnswer(t *testing.T) {
	holder, source := newStore(t.TempDir(), "a"), newStore(t.TempDir(), "worker")
	series := addSeries(t, source, nil, "x", "node", "worker")
	for i, at := range []int64{1, time.Now().UnixMilli(), 1 << 49} {
		source.Commit(at, []store.Sample{{Series: series, Value: float64(i)}})
	}
	for i := range 2500 {
		commitNow(source, addSeries(t, source, nil, "y", "node", "worker", "l", fmt.Sprint(i, strings.Repeat("l", 4000))), 1)
	}
	fetch(t, holder, source, "worker")
	if diff := cmp.Diff(map[string][]float64{`{__name__="x", node="worker"}`: {1}}, read(t, holder, "x")); diff != "" {
		t.Error(diff)
	}
	question, _ := json.Marshal([]store.Selector{{MaxTime: math.MaxInt64}})
	if size := post(holder.ServeSelect, question).Len(); size > store.MaxAnswer/8 {
		t.Errorf("the answer has %d bytes", size)
	}
}

func TestTheCopyOfAMachineThatHasStartedAnewIsWrittenSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		holder, source := newStore(dir, "a"), newStore(t.TempDir(), "b")
		run(t, holder)
		commitNow(source, addSeries(t, source, nil, "x"), 1)
		fetch(t, holder, source, "b")
		source = newStore(t.TempDir(), "b")
		for range 20 {
			time.Sleep(20 * time.Second)
			fetch(t, holder, source, "b")
		}
		if blocks, _ := listBlocks(dir); len(blocks) != 1 {
			t.Errorf("blocks: %v, want one", blocks)
		}
	})
}

// stuckWriter takes nothing until its test ends.
type stuckWriter struct {
	http.ResponseWriter
	done <-chan struct{}
}

func (w stuckWriter) Write([]byte) (int, error) { <-w.done; return 0, fs.ErrClosed }

func TestUsersAndTenantsCannotTakeTheTurnsOfTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t.TempDir(), "a")
		for i := range 10 {
			question, _ := json.Marshal([]store.Selector{{Asker: []store.Asker{store.User, store.Tenant}[i%2]}})
			go s.ServeSelect(stuckWriter{httptest.NewRecorder(), t.Context().Done()}, httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(question)))
		}
		synctest.Wait()
		question, _ := json.Marshal([]store.Selector{{Asker: store.Cluster}})
		if post(s.ServeSelect, question).Len() == 0 {
			t.Error("no answer")
		}
	})
}

func TestAMachineThatFloodsItsCopyIsCutOff(t *testing.T) {
	holder := newStore(t.TempDir(), "a")
	for i := range 63 { // they share the memory
		holder.Cursor(member.Name(fmt.Sprint(i)))
	}
	source := newStore(t.TempDir(), "b")
	for i := range 1000 {
		commitNow(source, addSeries(t, source, nil, "x", "l", fmt.Sprint(i, strings.Repeat("l", 3000))), 1)
	}
	_, err := holder.Receive("b", post(source.ServeCopy, holder.Cursor("b")).Bytes())
	if got := len(read(t, holder, "x")); err == nil || got > 650 {
		t.Errorf("%d series of 3 KB in a share of 2 MiB, err %v", got, err)
	}
}

func TestSeriesThatHaveEndedGiveTheirQuotaBackOnceWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, parent := newStore(t.TempDir(), "a"), &store.Quota{Limit: 2}
		run(t, s)
		commitNow(s, addSeries(t, s, &store.Quota{Limit: 5, Parent: parent}, "long", "l", strings.Repeat("l", 600)), 1)
		other := &store.Quota{Limit: 5, Parent: parent}
		if _, err := s.AddSeries(labels.FromStrings("__name__", "y"), other); !errors.Is(err, store.ErrQuota) {
			t.Errorf("beyond the parent's limit: %v", err)
		}
		time.Sleep(32 * time.Minute)
		addSeries(t, s, other, "y")
	})
}

func TestRecordingGoesOnWhenTheClockIsSetBack(t *testing.T) {
	holder, s := newStore(t.TempDir(), "b"), newStore(t.TempDir(), "a")
	series, now := addSeries(t, s, nil, "x"), time.Now()
	for i, at := range []time.Duration{365 * 24 * time.Hour, 0, time.Minute, time.Minute - time.Second} { // the last is taken for a repetition
		s.Commit(now.Add(at).UnixMilli(), []store.Sample{{Series: series, Value: float64(i)}})
		fetch(t, holder, s, "a")
	}
	for _, s := range []*store.Store{s, holder} {
		if diff := cmp.Diff(map[string][]float64{`{__name__="x"}`: {1, 2, 0}}, read(t, s, "x")); diff != "" {
			t.Error(diff)
		}
	}
}

func TestADiskThatFailsCostsOnlyWhatIsOldAndIsTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		obstacle := filepath.Join(dir, "a")
		if err := os.WriteFile(obstacle, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		s := newStore(dir, "a")
		stop, series := run(t, s), addSeries(t, s, nil, "x")
		for _, v := range count(200) {
			commitNow(s, series, v)
			time.Sleep(time.Minute)
		}
		if err := os.Remove(obstacle); err != nil {
			t.Fatal(err)
		}
		stop()
		if got := read(t, newStore(dir, "a"), "x")[`{__name__="x"}`]; len(got) < 30 || len(got) > 61 || got[len(got)-1] != 199 {
			t.Errorf("got %v, want the last 30 to 60 minutes", got)
		}
	})
}

func TestADamagedBlockLosesOnlyThePageThatIsHit(t *testing.T) {
	dir := t.TempDir()
	s := newStore(dir, "a")
	for i := range 60 {
		commitNow(s, addSeries(t, s, nil, fmt.Sprintf("m%02d", i), "l", strings.Repeat("l", 3000)), 1)
	}
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	blocks, _ := listBlocks(dir)
	whole, _ := os.ReadFile(blocks[0])
	readWith := func(data []byte) int {
		if err := os.WriteFile(blocks[0], data, 0o600); err != nil {
			t.Fatal(err)
		}
		return len(read(t, newStore(dir, "a"), ""))
	}
	for at := 0; at < len(whole); at += 1 + at/8 {
		damaged := slices.Clone(whole)
		damaged[at] ^= 0x55
		if got := readWith(damaged); got == 60 || at > 100 && got < 38 {
			t.Errorf("byte %d is wrong: %d of 60 series in three pages are read", at, got)
		}
		readWith(whole[:at])
	}
}

func FuzzAnswersOfOtherMachinesNeverPanic(f *testing.F) {
	source := newStore(f.TempDir(), "worker")
	commitNow(source, addSeries(f, source, nil, "x", "node", "worker"), 1.5)
	f.Add(post(source.ServeCopy, make([]byte, 5)).Bytes())
	f.Add(post(source.ServeSelect, []byte(`[{"MaxTime": 9999999999999}]`)).Bytes())
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, answer []byte) {
		holder := newStore(dir, "a")
		_, _ = holder.Receive("worker", answer)
		read(t, holder, "")
		post(source.ServeCopy, answer)
		found, _ := store.ReadAnswer(bytes.NewReader(answer), 1, func(int) error { return nil })
		for _, f := range slices.Concat(found...) {
			for _, c := range f.Chunks {
				c.IsValid()
			}
		}
	})
}

// BenchmarkBusyPeer records half an hour of 5,000 series on two peers, one of which copies the
// other. A third of the series change with every sample.
func BenchmarkBusyPeer(b *testing.B) {
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	for b.Loop() {
		before, dir, wire := heap(), b.TempDir(), 0
		stores, samples := []*store.Store{newStore(dir, "a"), newStore(b.TempDir(), "b")}, make([][]store.Sample, 2)
		for n, s := range stores {
			for i := range 5000 {
				samples[n] = append(samples[n], store.Sample{Series: addSeries(b, s, nil, fmt.Sprint("http_requests_total_", i%50), "job", "kubernetes-pods", "node", fmt.Sprint(n),
					"namespace", "shop", "pod", fmt.Sprintf("web-5d9c7b7f6-%05x", i/50*7919), "instance", fmt.Sprintf("10.244.1.%d:8080", i/50), "container", "web", "code", "200")})
			}
		}
		for round := range 60 {
			for n, s := range stores {
				for i := 0; i < 5000; i += 3 {
					samples[n][i].Value += float64(rand.IntN(1000)) / []float64{1, 1000}[i%2]
				}
				s.Commit(time.Now().Truncate(time.Hour).UnixMilli()+int64(round)*30_000, samples[n])
			}
			wire += fetch(b, stores[0], stores[1], "b")
		}
		stores[1], samples[1] = nil, nil
		b.ReportMetric((heap()-before)/(1<<20), "MiB-heap")
		if err := stores[0].Flush(); err != nil {
			b.Fatal(err)
		}
		_, size := listBlocks(dir)
		b.ReportMetric(2*float64(size)/1e6, "MB-written/h")
		b.ReportMetric(2*float64(wire)/1e6, "MB-copied/h")
	}
}
