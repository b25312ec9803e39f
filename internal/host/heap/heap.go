package heap

import (
	"context"
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/sleep"
)

// trimAfter is when a peer that has started is at rest.
const trimAfter = 15 * time.Second

// How much the heap may grow, in percent of what is alive, before it is collected. At rest little is allocated, so
// collecting early costs nothing and keeps a peer small. At work a large heap may double, and a small one
// treble, by roomAtWork at most. With more, what stays would be strewn over pages that cannot be given back.
const (
	percentAtRest  = 40
	percentStarted = 100
	roomAtWork     = 128 << 20
)

// To allocate more bytes a second than workingRate is work; less than restingRate, for as long as resting, is rest.
const (
	workingRate, restingRate = 8 << 20, 2 << 20
	resting                  = 20 * time.Second
)

// heapPacer tells work from rest by how fast memory is allocated.
type heapPacer struct{ atRest bool }

// judgeInterval returns the percentage for a heap of which so many bytes are alive, after a time in which so many
// were allocated; and whether work has just ended, so that what it took can be given back.
func (p *heapPacer) judgeInterval(took time.Duration, allocated, alive uint64) (percent int, ended bool) {
	rate := float64(allocated) / took.Seconds()
	ended = !p.atRest && took >= resting && rate < restingRate
	if p.atRest = ended || p.atRest && rate <= workingRate; p.atRest {
		return percentAtRest, ended
	}
	return max(percentStarted, int(100*roomAtWork/max(alive, roomAtWork/2))), false
}

// readHeap returns how many bytes were ever allocated, and how many the last collection has found alive.
func readHeap() (allocated, alive uint64) {
	all := []runtimemetrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	runtimemetrics.Read(all)
	return all[0].Value.Uint64(), all[1].Value.Uint64()
}

// KeepSmall keeps an idle peer small: it gives back to the system what starting
// took, and after each spell of work what the work took, and lets the heap
// grow only while there is work. It costs nothing between collections. With
// GOGC set it leaves the heap's growth alone. rest is called when work has ended, to
// free what only work needs.
func KeepSmall(log *slog.Logger, rest func()) func(context.Context) error {
	return func(ctx context.Context) error {
		if sleep.For(ctx, trimAfter) != nil {
			return nil
		}
		rest()
		releaseMemory(ctx, log)
		if os.Getenv("GOGC") != "" {
			<-ctx.Done()
			return nil
		}
		p := heapPacer{atRest: true}
		debug.SetGCPercent(percentAtRest)
		defer debug.SetGCPercent(percentStarted)
		for last := time.Now(); ; last = time.Now() {
			before, _ := readHeap()
			var lull <-chan time.Time // Go itself would collect only after two minutes
			if !p.atRest {
				lull = time.After(resting)
			}
			select {
			case <-ctx.Done():
				return nil
			case <-nextCollection():
			case <-lull:
			}
			allocated, alive := readHeap()
			percent, ended := p.judgeInterval(time.Since(last), allocated-before, alive)
			debug.SetGCPercent(percent)
			if ended {
				rest()
				releaseMemory(ctx, log)
			}
		}
	}
}

// nextCollection returns a channel that is closed by the next collection.
func nextCollection() <-chan struct{} {
	c := make(chan struct{})
	sentinel := new([64]byte) // too large to share a block with others that live
	runtime.AddCleanup(sentinel, func(c chan struct{}) { close(c) }, c)
	return c
}

// releaseMemory gives back unused memory of the heap, which the collector would keep
// for the next burst, and the pages of the program that are not in use: what
// starting ran is most of them, and it does not run again.
func releaseMemory(ctx context.Context, log *slog.Logger) {
	debug.FreeOSMemory()
	maps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		log.DebugContext(ctx, "cannot read own memory map", "err", err)
		return
	}
	exe, err := os.Readlink("/proc/self/exe")
	if err != nil {
		log.DebugContext(ctx, "cannot find own binary", "err", err)
		return
	}
	for _, r := range programPages(string(maps), exe) {
		// They are read again from the file, or its cache, when they are needed.
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, r.from, r.to-r.from, unix.MADV_DONTNEED); errno != 0 {
			log.DebugContext(ctx, "cannot release the binary's pages", "err", errno)
		}
	}
}

// addressRange is a range of addresses.
type addressRange struct{ from, to uintptr }

// programPages finds, in the text of /proc/PID/smaps, what of the program at
// exe is mapped, can only be read and never was written: there the file has
// all that memory has. Where the loader has put addresses in (RELRO), a range
// is read-only too, but has pages of its own, and without them the program
// would jump to nowhere.
func programPages(smaps, exe string) []addressRange {
	var out []addressRange
	var at addressRange // the range that the lines speak of, empty if it is none of ours
	for line := range strings.Lines(smaps) {
		fields := strings.Fields(line)
		switch {
		case len(fields) >= 6 && strings.Contains(fields[0], "-"):
			at = addressRange{}
			if strings.Join(fields[5:], " ") == exe && !strings.Contains(fields[1], "w") {
				at = parseRange(fields[0])
			}
		case len(fields) >= 5 && strings.Contains(fields[0], "-"):
			at = addressRange{} // of no file
		case len(fields) == 3 && fields[0] == "Anonymous:" && fields[1] == "0" && at != (addressRange{}):
			out = append(out, at)
		}
	}
	return out
}

// parseRange reads "from-to" in hexadecimal; what is no range is empty.
func parseRange(text string) addressRange {
	from, to, _ := strings.Cut(text, "-")
	a, err := strconv.ParseUint(from, 16, 64)
	b, err2 := strconv.ParseUint(to, 16, 64)
	if err != nil || err2 != nil || a >= b {
		return addressRange{}
	}
	return addressRange{uintptr(a), uintptr(b)}
}
