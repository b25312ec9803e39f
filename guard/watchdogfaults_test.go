package guard_test

import (
	"fmt"
	"strings"
	"testing"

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
