package volume_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/internal/volume/copies"
	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/writer"
)

func TestAKilledWriterLosesNoAcknowledgedWrite(t *testing.T) {
	needEngine(t)
	for name, signal := range map[string]func(testing.TB, gate.Config, syscall.Signal){"gate": signalGate, "engine": signalEngine} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, t.TempDir(), t.TempDir(), t.TempDir()).attach(t)
			l := startLoad(t, r.device, volumeSize)
			signalEngine(t, r.copies[2].cfg.Gate, syscall.SIGSTOP) // so the kill meets a write that only two copies have
			time.Sleep(100 * time.Millisecond)                     // for a write to reach the stopped engine
			signal(t, r.cfg.Gate, syscall.SIGKILL)
			if err := l.wait(t); !errors.Is(err, syscall.EIO) {
				t.Errorf("got %v, want EIO", err)
			}
			for _, c := range r.copies {
				r.fence(t, c, 2)
				l.expectIn(t, c)
			}
			waitFor(t, "the gate's end", func() bool { _, err := r.Observe(t.Context()); return errors.Is(err, gate.ErrNotRunning) })

			must(t, r.Stop(t.Context()))
			r.cfg.Epoch, r.cfg.Copies = 3, r.cfg.Copies[2:]
			r.attach(t)
			r.beginCatchUp(t, r.copies[0], writer.CatchUp{Whole: true})
			r.beginCatchUp(t, r.copies[1], writer.CatchUp{Whole: true})
			r.waitForState(t, r.copies[0], writer.Attached)
			r.waitForState(t, r.copies[1], writer.Attached)
			r.closeAndCompare(t)
			l.expectIn(t, r.copies[0])
		})
	}
}

func TestWritesWaitForAFailedCopyUntilItIsDropped(t *testing.T) {
	needEngine(t)
	faults := map[string]struct {
		reason string
		cause  func(testing.TB, *testCopy)
	}{
		"hangs":           {"no answer", func(tb testing.TB, c *testCopy) { tb.Helper(); signalEngine(tb, c.cfg.Gate, syscall.SIGSTOP) }},
		"loses engine":    {"connection lost", func(tb testing.TB, c *testCopy) { tb.Helper(); signalEngine(tb, c.cfg.Gate, syscall.SIGKILL) }},
		"loses gate":      {"connection lost", func(tb testing.TB, c *testCopy) { tb.Helper(); must(tb, c.Stop(tb.Context())) }},
		"has a full disk": {"no space left", fillDisk},
	}
	for name, fault := range faults {
		for victim, where := range []string{"the local copy ", "the other copy "} {
			t.Run(where+name, func(t *testing.T) {
				dirs := []string{t.TempDir(), t.TempDir()}
				dirs[victim] = mountTemporary(t, "tmpfs", "tmpfs", "size=4m")
				r := newRig(t, dirs...)
				r.cfg.Silence, r.cfg.Checkpoint = 2*time.Second, time.Hour
				r.attach(t)
				c, data := r.copies[victim], fill(7, 1<<20)
				fault.cause(t, c)
				write := beginWrite(r.device, 1<<20, data)
				if got := r.waitForState(t, c, writer.Failed); !strings.Contains(got.Reason, fault.reason) {
					t.Errorf("got the reason %q, want %q", got.Reason, fault.reason)
				}
				expectWaiting(t, write)
				r.drop(t, c)
				must(t, await(t, write))
				startLoad(t, r.device, 1<<20).stop(t)

				_ = os.Remove(filepath.Join(c.cfg.Dir, "ballast")) // of one fault only
				c.restart(t)
				r.beginCatchUp(t, c, writer.CatchUp{})
				r.waitForState(t, c, writer.Attached)
				r.closeAndCompare(t)
				if !bytes.Equal(c.read(t)[1<<20:2<<20], data) {
					t.Error("the copy lacks the write that was in flight")
				}
			})
		}
	}
}

func fillDisk(tb testing.TB, c *testCopy) {
	tb.Helper()
	if err := os.WriteFile(filepath.Join(c.cfg.Dir, "ballast"), make([]byte, 8<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		tb.Fatalf("got %v, want a full disk", err)
	}
}

func TestANewerEpochCutsAWriterThatIsConnected(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), mountTemporary(t, "tmpfs", "tmpfs", "size=4m")).attach(t)
	fillDisk(t, r.copies[1]) // it must not prevent fencing
	signalGate(t, r.cfg.Gate, syscall.SIGSTOP)
	write := beginWrite(r.device, 0, fill(7, blockSize))
	for _, c := range r.copies {
		r.fence(t, c, 2)
	}
	signalGate(t, r.cfg.Gate, syscall.SIGCONT)
	r.waitForState(t, r.copies[0], writer.Failed)
	r.waitForState(t, r.copies[1], writer.Failed)

	r.drop(t, r.copies[1])
	r.beginCatchUp(t, r.copies[1], writer.CatchUp{})
	if got := r.waitForState(t, r.copies[1], writer.Dropped); !strings.Contains(got.Reason, copies.ErrOldEpoch.Error()) {
		t.Errorf("got the reason %q, want the old epoch", got.Reason)
	}
	expectWaiting(t, write)
	must(t, r.Stop(t.Context()))
	if await(t, write) == nil {
		t.Error("the old writer's write succeeded")
	}
	if _, err := writer.Attach(t.Context(), r.cfg); err == nil || !strings.Contains(err.Error(), copies.ErrOldEpoch.Error()) {
		t.Errorf("got %v, want the old epoch refused", err)
	}
	for _, c := range r.copies {
		if !bytes.Equal(c.read(t), make([]byte, volumeSize)) {
			t.Error("the old writer has changed a copy")
		}
	}
}

func TestIOGoesOnWithoutTheProcessThatStartedIt(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir())
	settings, err := json.Marshal(r.cfg)
	must(t, err)
	daemon := exec.Command(r.cfg.Gate.Program[0], "attach")
	daemon.Stdin = bytes.NewReader(settings)
	if out, err := daemon.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	device, err := r.Device(t.Context())
	must(t, err)
	l := startLoad(t, device, volumeSize)

	r.Writer = writer.Open(r.cfg.Gate.Dir)
	if got, err := r.Device(t.Context()); got != device {
		t.Errorf("got the device %q, %v, want %s", got, err, device)
	}
	if got, err := copies.Open(r.copies[1].cfg.Gate.Dir).Observe(t.Context()); err != nil || !got.Connected || got.Epoch != 1 {
		t.Errorf("got %+v, %v, want a writer of epoch 1", got, err)
	}
	r.drop(t, r.copies[0])
	l.expectProgress(t)
	r.beginCatchUp(t, r.copies[0], writer.CatchUp{})
	r.waitForState(t, r.copies[0], writer.Attached)
	l.stop(t)
	r.closeAndCompare(t)
}

func TestCloseWaitsForAFailedCopyUntilItIsDropped(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir()).attach(t)
	must(t, await(t, beginWrite(r.device, 0, fill(7, blockSize))))
	must(t, r.copies[1].Stop(t.Context()))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for range 2 { // by the one loop that must also drop the copy
		must(t, r.Close(ctx))
	}
	r.waitForState(t, r.copies[1], writer.Failed)
	time.Sleep(500 * time.Millisecond) // a close that does not wait would end meanwhile
	if status, err := r.Observe(ctx); err != nil || !status.Closing || status.Closed {
		t.Errorf("got %+v, %v, want Closing and not Closed", status, err)
	}
	if _, err := r.Device(ctx); err == nil {
		t.Error("a closing writer has a device")
	}
	r.drop(t, r.copies[1])
	r.close(t)
}

func TestDeviceEndsWithItsContextWhileACopyHasFailed(t *testing.T) {
	needEngine(t)
	for name, goOn := range map[string]func(testing.TB, *rig){
		"and comes after a drop": func(tb testing.TB, r *rig) {
			tb.Helper()
			r.drop(tb, r.copies[1])
			device, err := r.Device(tb.Context())
			must(tb, err)
			must(tb, await(tb, beginWrite(device, 0, fill(8, blockSize))))
		},
		"and a stop leaves none": func(tb testing.TB, r *rig) {
			tb.Helper()
			ctx, cancel := context.WithTimeout(tb.Context(), patience)
			defer cancel()
			before := countOrphanLoops()
			must(tb, r.Stop(ctx))
			waitFor(tb, "the device to go", func() bool { return countOrphanLoops() <= before })
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, t.TempDir(), t.TempDir())
			_, err := writer.Attach(t.Context(), r.cfg)
			must(t, err)
			must(t, r.copies[1].Stop(t.Context()))
			r.waitForState(t, r.copies[1], writer.Failed)

			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			done := make(chan error, 1)
			go func() { _, err := r.Device(ctx); done <- err }()
			if err := await(t, done); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v, want a device or the context's end", err)
			}
			goOn(t, r)
		})
	}
}

// countOrphanLoops counts the loop devices on a file that was a mount of its own, and is unmounted.
func countOrphanLoops() (n int) {
	settings, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, setting := range settings {
		if name, _ := os.ReadFile(setting); string(name) == "/\n" {
			n++
		}
	}
	return n
}

func TestAFenceTellsThatAThinCopyHasNoRoom(t *testing.T) {
	needEngine(t)
	r := newRig(t, mountTemporary(t, "tmpfs", "tmpfs", "size=4m"), mountTemporary(t, "tmpfs", "tmpfs", "size=40m"))
	fillDisk(t, r.copies[0])
	if err := copies.Fence(t.Context(), r.copies[0].target, 1, r.cfg.Credentials); !errors.Is(err, copies.ErrNoRoom) {
		t.Errorf("got %v, want ErrNoRoom", err)
	}
	must(t, copies.Fence(t.Context(), r.copies[1].target, 1, r.cfg.Credentials))
}

// Without serializeRequests the engine mixes up their data.
func TestConcurrentWritesKeepTheirData(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir()).attach(t)
	var want []byte
	var writes []<-chan error
	for i := range 64 {
		data := fill(uint64(i+1), 64<<10)
		writes = append(writes, beginWrite(r.device, int64(len(want)), data))
		want = append(want, data...)
	}
	for _, write := range writes {
		must(t, await(t, write))
	}
	r.closeAndCompare(t)
	if !bytes.HasPrefix(r.copies[0].read(t), want) {
		t.Error("the copies do not have what was written")
	}
}

// File systems rely on it. An engine may refuse to punch a hole, but must not ignore it.
func TestZeroedRangesReadAsZeros(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir()).attach(t)
	for _, mode := range []uint32{unix.FALLOC_FL_ZERO_RANGE, unix.FALLOC_FL_PUNCH_HOLE} {
		must(t, await(t, beginWrite(r.device, 0, fill(7, 4<<20))))
		err := withDirect(r.device, blockSize, func(f *os.File, _ []byte) error {
			return unix.Fallocate(int(f.Fd()), mode|unix.FALLOC_FL_KEEP_SIZE, 0, 4<<20)
		})
		if mode == unix.FALLOC_FL_PUNCH_HOLE && errors.Is(err, unix.EOPNOTSUPP) {
			continue
		}
		must(t, err)
		for _, c := range r.copies {
			if !bytes.Equal(c.read(t), make([]byte, volumeSize)) {
				t.Errorf("mode %#x has left data", mode)
			}
		}
	}
}

func TestAFileSystemMovesToTheOtherCopy(t *testing.T) {
	needEngine(t)
	r := newRig(t, t.TempDir(), t.TempDir()).attach(t)
	runProgram(t, "mkfs.ext4", "-q", r.device)
	dir, want := mountTemporary(t, r.device, "ext4", ""), fill(7, 3<<20)
	must(t, os.WriteFile(filepath.Join(dir, "file"), want, 0o600))
	if err := r.Close(t.Context()); err == nil || !strings.Contains(err.Error(), "must be unmounted") {
		t.Errorf("closed while mounted: got %v, want a refusal", err)
	}
	must(t, syscall.Unmount(dir, 0))
	r.closeAndCompare(t)
	if status, err := r.Observe(t.Context()); err != nil || !status.Closed {
		t.Errorf("got %+v, %v, want Closed", status, err)
	}
	must(t, r.Stop(t.Context()))

	r.cfg.Epoch, r.cfg.Copies = 2, r.cfg.Copies[1:]
	dir = mountTemporary(t, r.attach(t).device, "ext4", "")
	if got, err := os.ReadFile(filepath.Join(dir, "file")); !bytes.Equal(got, want) {
		t.Errorf("the file has changed: %v", err)
	}
}
