package volume_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"skein.dev/skein/internal/volume/copies"
	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/writer"
)

const (
	volumeSize = 32 << 20
	blockSize  = 4096
)

// rig is a volume on the real engine. Its first copy is local, the others are reached over TLS.
type rig struct {
	writer.Writer
	cfg    writer.Config
	copies []*testCopy
	device string
}

// newRig starts a copy in each directory.
func newRig(tb testing.TB, dirs ...string) *rig {
	tb.Helper()
	r := &rig{cfg: writer.Config{Gate: newGateConfig(tb), Epoch: 1, Credentials: newCredentials(tb)}}
	credentials := copies.Credentials{}
	for _, dir := range dirs {
		c := startCopy(tb, dir, volumeSize, credentials)
		r.copies, r.cfg.Copies = append(r.copies, c), append(r.cfg.Copies, writer.Copy{Target: c.target})
		credentials = r.cfg.Credentials
	}
	r.Writer = writer.Open(r.cfg.Gate.Dir)
	stopAtEnd(tb, r.Stop)
	return r
}

func needEngine(tb testing.TB) {
	tb.Helper()
	if os.Getenv("NIGHTLY") == "" || os.Geteuid() != 0 {
		tb.Skip("it needs root and the engine: make test-volumes")
	}
}

func (r *rig) attach(tb testing.TB) *rig {
	tb.Helper()
	_, err := writer.Attach(tb.Context(), r.cfg)
	must(tb, err)
	r.device, err = r.Device(tb.Context())
	must(tb, err)
	return r
}

func attachFromStdin(ctx context.Context) error {
	var cfg writer.Config
	if err := json.NewDecoder(os.Stdin).Decode(&cfg); err != nil {
		return err
	}
	w, err := writer.Attach(ctx, cfg)
	if err == nil {
		_, err = w.Device(ctx)
	}
	return err
}

func (r *rig) observeCopy(tb testing.TB, c *testCopy) writer.CopyStatus {
	tb.Helper()
	status, err := r.Observe(tb.Context())
	must(tb, err)
	for _, s := range status.Copies {
		if s.Stamp == c.target.Stamp {
			return s
		}
	}
	return writer.CopyStatus{}
}

func (r *rig) waitForState(tb testing.TB, c *testCopy, want writer.State) (s writer.CopyStatus) {
	tb.Helper()
	waitFor(tb, "the state "+string(want), func() bool {
		s = r.observeCopy(tb, c)
		if s.State == writer.Dropped && want != writer.Dropped {
			tb.Fatalf("got %+v, want %s", s, want)
		}
		return s.State == want
	})
	return s
}

func (r *rig) drop(tb testing.TB, c *testCopy) {
	tb.Helper()
	must(tb, r.Drop(tb.Context(), r.observeCopy(tb, c).Copy))
}

func (r *rig) beginCatchUp(tb testing.TB, c *testCopy, how writer.CatchUp) {
	tb.Helper()
	how.Copy = writer.Copy{Target: c.target, Attempt: r.observeCopy(tb, c).Attempt + 1}
	must(tb, r.CatchUp(tb.Context(), how))
}

func (r *rig) fence(tb testing.TB, c *testCopy, epoch uint64) {
	tb.Helper()
	if err := copies.Fence(tb.Context(), c.target, epoch, r.cfg.Credentials); !errors.Is(err, copies.ErrNoRoom) {
		must(tb, err)
	}
}

func (r *rig) close(tb testing.TB) {
	tb.Helper()
	must(tb, r.Close(tb.Context()))
	waitFor(tb, "the writer to close", func() bool {
		status, err := r.Observe(tb.Context())
		must(tb, err)
		return status.Closed
	})
}

// closeAndCompare closes the writer, and expects all copies to be equal.
func (r *rig) closeAndCompare(tb testing.TB) {
	tb.Helper()
	r.close(tb)
	want := r.copies[0].read(tb)
	for i, c := range r.copies[1:] {
		if !bytes.Equal(c.read(tb), want) {
			tb.Errorf("copy %d differs from the first", i+1)
		}
	}
}

// findProcesses returns the ids of a gate and its engine.
func findProcesses(tb testing.TB, cfg gate.Config) (gatePID, enginePID int) {
	tb.Helper()
	gatePID, err := gate.FindPID(cfg.Dir)
	must(tb, err)
	lists, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", gatePID))
	must(tb, err)
	for _, list := range lists {
		text, _ := os.ReadFile(list)
		if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
			return gatePID, pid
		}
	}
	tb.Fatalf("the gate in %s has no engine", cfg.Dir)
	return 0, 0
}

func signalGate(tb testing.TB, cfg gate.Config, signal syscall.Signal) {
	tb.Helper()
	pid, _ := findProcesses(tb, cfg)
	must(tb, syscall.Kill(pid, signal))
}

func signalEngine(tb testing.TB, cfg gate.Config, signal syscall.Signal) {
	tb.Helper()
	_, pid := findProcesses(tb, cfg)
	must(tb, syscall.Kill(pid, signal))
}

// mountTemporary mounts a file system on a new directory until the test ends.
func mountTemporary(tb testing.TB, source, kind, options string) string {
	tb.Helper()
	dir := tb.TempDir()
	must(tb, syscall.Mount(source, dir, kind, 0, options))
	tb.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // the test may have done it
	return dir
}

// withDirect calls use with the device and an aligned buffer, past the kernel's cache.
func withDirect(device string, size int, use func(*os.File, []byte) error) error {
	buffer, err := syscall.Mmap(-1, 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(device, os.O_RDWR|syscall.O_DIRECT, 0)
	if err == nil {
		err = errors.Join(use(f, buffer), f.Close())
	}
	return errors.Join(err, syscall.Munmap(buffer))
}

// beginWrite writes without a flush, and sends the result.
func beginWrite(device string, offset int64, data []byte) <-chan error {
	done := make(chan error, 1)
	go func() {
		done <- withDirect(device, len(data), func(f *os.File, buffer []byte) error {
			copy(buffer, data)
			_, err := f.WriteAt(buffer, offset)
			return err
		})
	}()
	return done
}

func await(tb testing.TB, done <-chan error) error {
	tb.Helper()
	select {
	case err := <-done:
		return err
	case <-time.After(patience):
		tb.Fatal("it still waits")
		return nil
	}
}

func expectWaiting(tb testing.TB, done <-chan error) {
	tb.Helper()
	select {
	case err := <-done:
		tb.Fatalf("it ended with the error %v, want it to wait", err)
	case <-time.After(500 * time.Millisecond):
	}
}

func fill(value uint64, size int) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, value), size/8)
}

// load has four clients write, sync and read back random blocks, each its own.
type load struct {
	acked    []uint64 // the last value of each block that was acknowledged; values only grow
	count    atomic.Int64
	stopping atomic.Bool
	clients  sync.WaitGroup
	errs     [4]error
}

// startLoad works on the first size bytes of the device.
func startLoad(tb testing.TB, device string, size int) *load {
	tb.Helper()
	l := &load{acked: make([]uint64, size/blockSize)}
	tb.Cleanup(func() { l.stopping.Store(true) })
	for client := range l.errs {
		l.clients.Go(func() {
			l.errs[client] = withDirect(device, blockSize, func(f *os.File, buffer []byte) error { return l.runClient(client, f, buffer) })
		})
	}
	l.expectProgress(tb)
	return l
}

func (l *load) runClient(client int, f *os.File, buffer []byte) error {
	for value := uint64(1 + client); !l.stopping.Load(); value += uint64(len(l.errs)) {
		block := rand.N(len(l.acked)/len(l.errs))*len(l.errs) + client
		if _, err := f.ReadAt(buffer, int64(block*blockSize)); err != nil {
			return err
		}
		if want := l.acked[block]; want != 0 && !bytes.Equal(buffer, fill(want, blockSize)) {
			return fmt.Errorf("block %d reads as %x, want %x", block, buffer[:8], want)
		}
		copy(buffer, fill(value, blockSize))
		if _, err := f.WriteAt(buffer, int64(block*blockSize)); err != nil {
			return err
		}
		l.acked[block] = value
		if err := f.Sync(); err != nil {
			return err
		}
		l.count.Add(1)
	}
	return nil
}

func (l *load) expectProgress(tb testing.TB) {
	tb.Helper()
	want := l.count.Load() + 40
	waitFor(tb, "writes", func() bool { return l.count.Load() >= want })
}

// wait returns the clients' errors when they have ended.
func (l *load) wait(tb testing.TB) error {
	tb.Helper()
	done := make(chan error, 1)
	go func() {
		l.clients.Wait()
		done <- errors.Join(l.errs[:]...)
	}()
	return await(tb, done)
}

func (l *load) stop(tb testing.TB) {
	tb.Helper()
	l.stopping.Store(true)
	must(tb, l.wait(tb))
}

// expectIn looks for every acknowledged write, or a later one, in a copy's file.
func (l *load) expectIn(tb testing.TB, c *testCopy) {
	tb.Helper()
	data := c.read(tb)
	for block, want := range l.acked {
		if got := binary.BigEndian.Uint64(data[block*blockSize:]); got < want {
			tb.Fatalf("block %d has write %d, and %d was acknowledged", block, got, want)
		}
	}
}
