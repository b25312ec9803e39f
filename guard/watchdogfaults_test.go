package guard_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/guard"
	"skein.dev/skein/tests/disk"
)

// outlivesLease waits until the lease that there is now would have run out without a renewal.
func (o *otherPeer) outlivesLease(t *testing.T) {
	t.Helper()
	have := o.renewed.Load()
	waitUntil(t, "the lease is renewed for longer than it is valid", func() bool { return o.renewed.Load() >= have+8 })
}

func TestAGuardThatHangsEndsNoPod(t *testing.T) {
	b, other := newFencing(t)
	other.serve(t, b)
	at, pid := startPod(t, "db")
	first := b.startFencing(t)
	term := b.allow(t, "db", at).Term
	must(t, first.Process.Signal(unix.SIGSTOP))
	t.Cleanup(func() { _ = first.Process.Signal(unix.SIGCONT) })
	other.outlivesLease(t)
	r, err := guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{})
	if err != nil || r.Term != term || !alive(pid) {
		t.Errorf("got %+v, %v, want that the pod runs on under the lease of %v", r, err, term)
	}
}

func TestAFullStateDirectoryEndsNoPod(t *testing.T) {
	b, other := newFencing(t)
	disk.MountSmall(t, b.cfg.StateDir)
	other.serve(t, b)
	at, pid := startPod(t, "db")
	b.startFencing(t)
	term := b.allow(t, "db", at).Term
	disk.Fill(t, b.cfg.StateDir)
	other.outlivesLease(t)

	// Another container of it cannot start now, and the pod stays fenced.
	if _, err := guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{UID: "db", Allow: &guard.FencedPod{Name: "default/db", Cgroup: at}}); err == nil {
		t.Error("a container may start of which the next watchdog would not know")
	}
	r, err := guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{})
	if err != nil || r.Term != term || r.Pods["db"] != "default/db" || !alive(pid) {
		t.Errorf("got %+v, %v, want that the pod runs on under the lease of %v", r, err, term)
	}
	other.refuses.Store(true)
	gone(t, pid)
}

func TestAWatchdogTellsOfAsManyPodsAsAMachineHas(t *testing.T) {
	b, other := newFencing(t)
	other.serve(t, b)
	b.startFencing(t)
	const pods = 250
	for i := range pods {
		b.allow(t, fmt.Sprintf("%036d", i), "/skein-test-none/"+strings.Repeat("long", 20))
	}
	r, err := guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{})
	if err != nil || len(r.Pods) != pods {
		t.Errorf("it tells of %d pods, %v, want %d", len(r.Pods), err, pods)
	}
}

func TestAWatchdogThatHangsIsReplaced(t *testing.T) {
	b, other := newFencing(t)
	other.serve(t, b)
	at, _ := startPod(t, "db")
	b.startFencing(t)
	b.allow(t, "db", at)
	first := b.watchdogPID(t)
	must(t, unix.Kill(first, unix.SIGSTOP))
	t.Cleanup(func() { _ = unix.Kill(first, unix.SIGKILL) })
	b.until(t, "there is another watchdog", func(r guard.Report) bool {
		w := of(r, guard.Watchdog)
		return w.State == guard.Running && w.PID != first
	})
	if r := b.allow(t, "db", at); r.Pods["db"] != "default/db" {
		t.Errorf("got %+v, want that the pod is fenced again", r)
	}
}

// A write to a disk that hangs never returns, like one to a pipe that is full.
func TestALogThatHangsKeepsNoPodAlive(t *testing.T) {
	b, other := newFencing(t)
	other.serve(t, b)
	must(t, unix.Mkfifo(b.cfg.Watchdog.Log, 0o600))
	pipe, err := unix.Open(b.cfg.Watchdog.Log, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	must(t, err)
	t.Cleanup(func() { _ = unix.Close(pipe) })
	firstAt, first := startPod(t, "first")
	secondAt, second := startPod(t, "second")
	guardian := b.startFencing(t)
	b.allow(t, "first", firstAt)
	b.allow(t, "second", secondAt)
	for err == nil {
		_, err = unix.Write(pipe, []byte("x"))
	}
	must(t, guardian.Process.Signal(unix.SIGSTOP)) // its log is on the same disk
	t.Cleanup(func() { _ = guardian.Process.Signal(unix.SIGCONT) })
	other.refuses.Store(true)
	gone(t, first)
	gone(t, second)
	_, late := startPod(t, "first/late")
	gone(t, late)
}

func TestAWatchdogThatIsToldToEndOutlivesItsPods(t *testing.T) {
	b, other := newFencing(t)
	other.serve(t, b)
	at, pid := startPod(t, "db")
	first := b.startFencing(t)
	b.allow(t, "db", at)
	watchdog := b.watchdogPID(t)
	must(t, first.Process.Signal(unix.SIGTERM)) // it would start another
	_ = first.Wait()
	must(t, unix.Kill(watchdog, unix.SIGTERM))
	other.stillRenews(t)
	other.refuses.Store(true)
	gone(t, pid)
	gone(t, watchdog)
	b.spawn(t)
	b.until(t, "the next guard starts another", func(r guard.Report) bool { return of(r, guard.Watchdog).State == guard.Running })
}

// Both are one program, so that `pkill guard` hits both.
func TestAGuardThatWasKilledWithItsWatchdogIsMissedAtOnce(t *testing.T) {
	b, other := newFencing(t)
	other.serve(t, b)
	at, pid := startPod(t, "db")
	first := b.startFencing(t)
	b.allow(t, "db", at)
	must(t, first.Process.Kill())
	_ = first.Wait()
	must(t, unix.Kill(b.watchdogPID(t), unix.SIGKILL))
	other.refuses.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
	defer cancel()
	missed := false
	must(t, guard.Keep(ctx, b.cfg.StateDir, time.Hour, func() error { missed = true; cancel(); return nil }))
	if !missed {
		t.Error("nobody would end the pod for an hour")
	}
	b.spawn(t)
	gone(t, pid)
}

func TestKeysThatCannotBeReadEndNoPod(t *testing.T) {
	for _, disk := range []string{"fails", "hangs"} {
		t.Run("their disk "+disk, func(t *testing.T) {
			b, other := newFencing(t)
			other.serve(t, b)
			at, pid := startPod(t, "db")
			b.startFencing(t)
			term := b.allow(t, "db", at).Term
			must(t, os.Remove(b.cfg.Cert))
			if disk == "hangs" {
				must(t, unix.Mkfifo(b.cfg.Cert, 0o600))
			}
			other.outlivesLease(t)
			r, err := guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{})
			if err != nil || r.Term != term || !alive(pid) {
				t.Errorf("got %+v, %v, want that the pod runs on under the lease of %v", r, err, term)
			}
		})
	}
}
