package volume_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"skein.dev/skein/internal/volume/gate"
)

// BenchmarkBesideALocalVolume compares a volume with two copies with a file on a loop device. Both
// have ext4, and take turns. An iteration is one turn of each; the ratio is the median of all.
func BenchmarkBesideALocalVolume(b *testing.B) {
	needEngine(b)
	r := newRig(b, b.TempDir(), b.TempDir()).attach(b)
	local, replicated := makeWorkFile(b, attachLocalVolume(b)), makeWorkFile(b, r.device)
	for _, w := range []workload{
		{"read-4k", 4 << 10, 1, readAt},
		{"read-4k-8-clients", 4 << 10, 8, readAt},
		{"read-1m", 1 << 20, 1, readAt},
		{"synced-write-4k", 4 << 10, 1, writeSynced},
		{"synced-write-1m", 1 << 20, 1, writeSynced},
	} {
		b.Run(w.name, func(b *testing.B) {
			var rates, ratios, typical []float64
			for b.Loop() {
				rate, latency := w.measure(b, local)
				ourRate, ourLatency := w.measure(b, replicated)
				rates, ratios, typical = append(rates, rate), append(ratios, ourRate/rate), append(typical, latency/ourLatency)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(findMedian(rates), "local/s")
			b.ReportMetric(findMedian(ratios), "ratio")
			b.ReportMetric(slices.Min(ratios), "ratio-min")
			b.ReportMetric(slices.Max(ratios), "ratio-max")
			b.ReportMetric(findMedian(typical), "ratio-p50") // of the median latencies, which other load disturbs less
		})
	}
	b.Run("memory", func(b *testing.B) {
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(measureMemory(b, r.cfg.Gate)+measureMemory(b, r.copies[0].cfg.Gate), "MiB-with-writer")
		b.ReportMetric(measureMemory(b, r.copies[1].cfg.Gate), "MiB-copy-only")
	})
}

const workFileSize = 16 << 20

type workload struct {
	name          string
	size, clients int
	do            func(f *os.File, buffer []byte, offset int64) error
}

func readAt(f *os.File, buffer []byte, offset int64) error {
	_, err := f.ReadAt(buffer, offset)
	return err
}

func writeSynced(f *os.File, buffer []byte, offset int64) error {
	if _, err := f.WriteAt(buffer, offset); err != nil {
		return err
	}
	return syscall.Fdatasync(int(f.Fd()))
}

func findMedian(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// measure returns the operations a second and their median latency, at random offsets with direct I/O.
func (w workload) measure(b *testing.B, path string) (rate, latency float64) {
	b.Helper()
	start, results := time.Now(), make(chan []float64)
	for range w.clients {
		go func() {
			var latencies []float64
			err := withDirect(path, w.size, func(f *os.File, buffer []byte) (err error) {
				copy(buffer, fill(7, w.size))
				for err == nil && (latencies == nil || time.Since(start) < 250*time.Millisecond) {
					began := time.Now()
					err = w.do(f, buffer, int64(rand.N(workFileSize/w.size)*w.size))
					latencies = append(latencies, time.Since(began).Seconds())
				}
				return err
			})
			if err != nil {
				b.Error(err)
			}
			results <- latencies
		}()
	}
	var all []float64
	for range w.clients {
		all = append(all, <-results...)
	}
	if b.Failed() {
		b.FailNow()
	}
	return float64(len(all)) / time.Since(start).Seconds(), findMedian(all)
}

// attachLocalVolume makes a device as package localdisk does.
func attachLocalVolume(b *testing.B) string {
	b.Helper()
	image := filepath.Join(b.TempDir(), "image")
	runProgram(b, "truncate", "-s", fmt.Sprint(volumeSize), image)
	device := runProgram(b, "losetup", "--find", "--show", "--direct-io=on", "--sector-size=512", image)
	b.Cleanup(func() { runProgram(b, "losetup", "--detach", device) })
	return device
}

func makeWorkFile(b *testing.B, device string) string {
	b.Helper()
	runProgram(b, "mkfs.ext4", "-q", "-b", "4096", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", device)
	path := filepath.Join(mountTemporary(b, device, "ext4", ""), "file")
	runProgram(b, "dd", "if=/dev/urandom", "of="+path, fmt.Sprint("bs=", workFileSize), "count=1", "iflag=fullblock", "conv=fsync")
	return path
}

func runProgram(tb testing.TB, program string, args ...string) string {
	tb.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		tb.Fatalf("%s: %v: %s", program, err, out)
	}
	return strings.TrimSpace(string(out))
}

// measureMemory returns the anonymous memory of a gate and its engine in MiB. Their code is shared by all volumes.
func measureMemory(b *testing.B, cfg gate.Config) (total float64) {
	b.Helper()
	gatePID, enginePID := findProcesses(b, cfg)
	for _, pid := range []int{gatePID, enginePID} {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		must(b, err)
		_, value, _ := strings.Cut(string(status), "RssAnon:")
		var kib float64
		_, err = fmt.Sscan(value, &kib)
		must(b, err)
		total += kib / 1024
	}
	return total
}
