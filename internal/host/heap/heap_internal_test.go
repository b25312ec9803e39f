package heap

import (
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestTheHeapGrowsAtWorkAndShrinksAtRest(t *testing.T) {
	t.Parallel()
	p := heapPacer{atRest: true}
	type said struct {
		Percent int
		Ended   bool
	}
	for i, step := range []struct {
		between          time.Duration
		allocated, alive uint64 // MiB
		want             said
	}{
		{2 * time.Minute, 1, 32, said{percentAtRest, false}},   // nothing happens
		{10 * time.Second, 13, 32, said{percentAtRest, false}}, // a little happens
		{time.Second, 13, 32, said{200, false}},                // work begins
		{time.Second, 128, 80, said{160, false}},
		{10 * time.Second, 1, 64, said{200, false}},   // a lull is no rest
		{resting, 1000, 2000, said{100, false}},       // a large heap is seldom collected at work too
		{resting, 1, 2000, said{percentAtRest, true}}, // the work has ended
		{2 * time.Minute, 1, 2000, said{percentAtRest, false}},
	} {
		var got said
		got.Percent, got.Ended = p.judgeInterval(step.between, step.allocated<<20, step.alive<<20)
		if d := cmp.Diff(step.want, got); d != "" {
			t.Errorf("step %d, %v after the last: (-want +got)\n%s", i, step.between, d)
		}
	}
}

func TestOnlyPagesThatTheFileHasAsWellAreGivenBack(t *testing.T) {
	t.Parallel()
	const smaps = `00400000-03b48000 r-xp 00000000 fe:00 123                        /opt/my skein
Rss:               12000 kB
Anonymous:             0 kB
VmFlags: rd ex mr mw me
03b48000-087f3000 r--p 03748000 fe:00 123                        /opt/my skein
Anonymous:             0 kB
087f3000-087f4000 r--p 083f3000 fe:00 123                        /opt/my skein
Anonymous:             4 kB
087f4000-08975000 rw-p 083f4000 fe:00 123                        /opt/my skein
Anonymous:             0 kB
08975000-0a9d3000 rw-p 00000000 00:00 0
Anonymous:             0 kB
7f7b5c000000-7f7b5c021000 r--p 00000000 fe:00 9                  /opt/other
Anonymous:             0 kB
7ffd1c5f4000-7ffd1c615000 rw-p 00000000 00:00 0                  [stack]
Anonymous:             0 kB
`
	want := []addressRange{{0x400000, 0x3b48000}, {0x3b48000, 0x87f3000}}
	if d := cmp.Diff(want, programPages(smaps, "/opt/my skein"), cmp.AllowUnexported(addressRange{})); d != "" {
		t.Errorf("pages to give back (-want +got)\n%s", d)
	}
}

func TestAProgramGoesOnWithoutThePagesItGaveBack(t *testing.T) {
	t.Parallel()
	raw, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Skip("no /proc here:", err)
	}
	exe, err := os.Readlink("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	if len(programPages(string(raw), exe)) == 0 {
		t.Fatalf("no pages of %s found in:\n%s", exe, raw)
	}
	releaseMemory(t.Context(), slog.New(slog.DiscardHandler))
}

func TestACollectionIsNoticed(t *testing.T) {
	t.Parallel()
	for range 3 {
		c := nextCollection()
		releaseMemory(t.Context(), slog.New(slog.DiscardHandler)) // collects
		select {
		case <-c:
		case <-time.After(time.Minute):
			t.Fatal("the collection was not noticed within a minute")
		}
	}
}
