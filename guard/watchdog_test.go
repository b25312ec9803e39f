package guard_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/api/fencing"
	"skein.dev/skein/api/member"
	"skein.dev/skein/guard"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
)

// otherPeer is another machine's daemon, which renews leases while it may.
type otherPeer struct {
	refuses atomic.Bool
	renewed atomic.Int64
}

// serve answers at a port of its own, and tells the watchdog of b about it.
func (o *otherPeer) serve(t *testing.T, b *bench) {
	t.Helper()
	keys, err := identity.NewKeyring(time.Now())
	must(t, err)
	issue := func(name string) (tls.Certificate, identity.Pair) {
		pair, err := keys.Issue(identity.UsePeer, identity.Machine{
			Name: member.Name(name), ServerID: member.ServerID("srv-" + name), Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")},
		}, time.Now())
		must(t, err)
		cert, err := pair.TLS()
		must(t, err)
		return cert, pair
	}
	mesh := link.Mesh{Cluster: "c", Incarnation: "i"}
	cert, pair := issue("other")
	port, err := link.Open(t.Context(), link.Config{
		Address: "127.0.0.1:0", Protocols: []link.Protocol{link.Lease},
		Credentials: link.Credentials{
			Self: "srv-other", Mesh: func() link.Mesh { return mesh }, Certificate: func() (*tls.Certificate, error) { return &cert, nil },
			Roots: func() *x509.CertPool { return keys.Pool(identity.Peers) },
		},
	})
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	all.Go(func() { _ = port.Run(ctx) })
	all.Go(func() { o.answer(ctx, &all, port) })
	t.Cleanup(func() { cancel(); all.Wait() })

	_, own := issue("this")
	must(t, os.WriteFile(b.cfg.Cert, own.Chain, 0o600))
	must(t, os.WriteFile(b.cfg.Key, own.Key, 0o600))
	must(t, os.WriteFile(b.cfg.Pool, keys.CAPEM(identity.Peers), 0o600))
	fingerprint, err := pair.Fingerprint()
	must(t, err)
	must(t, os.MkdirAll(b.cfg.StateDir, 0o700))
	must(t, guard.LeasePeers{
		LeaseTime: 3 * time.Second, Self: "srv-this", Mesh: mesh,
		Peers: []guard.LeasePeer{
			{ServerID: "srv-this", Address: "127.0.0.1:1", Fingerprint: "nobody is there"},
			{ServerID: "srv-other", Address: port.Addr().String(), Fingerprint: fingerprint},
		},
	}.Save(b.cfg.StateDir))
}

func (o *otherPeer) answer(ctx context.Context, all *sync.WaitGroup, port *link.Port) {
	for {
		conn, err := port.Listener(link.Lease).Accept()
		if err != nil {
			return
		}
		all.Go(func() {
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
			for in, out := json.NewDecoder(conn), json.NewEncoder(conn); ; {
				var question fencing.Request
				a := fencing.Answer{Renewed: !o.refuses.Load(), Reason: "a test wants it so"}
				if in.Decode(&question) != nil || out.Encode(a) != nil {
					return
				}
				if a.Renewed {
					o.renewed.Add(1)
				}
			}
		})
	}
}

// stillRenews waits for two more renewals.
func (o *otherPeer) stillRenews(t *testing.T) {
	t.Helper()
	have := o.renewed.Load()
	waitUntil(t, "the lease is renewed", func() bool { return o.renewed.Load() >= have+2 })
}

func waitUntil(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(40 * time.Second); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("never came true: %s", what)
		}
	}
}

// startPod runs a process in a cgroup of its own, as a container does.
func startPod(t *testing.T, name string) (path string, pid int) {
	t.Helper()
	path = "/skein-test-" + itoa(os.Getpid()) + "/" + name
	cmd := exec.Command("sleep", "1000")
	must(t, cmd.Start())
	mounts, err := filepath.Glob("/sys/fs/cgroup/*/cgroup.procs")
	must(t, err)
	var joined []string
	for _, m := range append(mounts, "/sys/fs/cgroup/cgroup.procs") { // not all of them take processes
		dir := filepath.Join(filepath.Dir(m), path)
		if os.MkdirAll(dir, 0o755) == nil && os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(itoa(cmd.Process.Pid)), 0) == nil {
			joined = append(joined, dir)
		} else {
			_ = os.Remove(dir)
			_ = os.Remove(filepath.Dir(dir))
		}
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-ended
		for _, dir := range joined {
			_ = os.Remove(dir)
			_ = os.Remove(filepath.Dir(dir))
		}
	})
	if len(joined) == 0 {
		t.Skip("cgroups cannot be made here")
	}
	return path, cmd.Process.Pid
}

// allow has a container of the pod allowed to start, as the kubelet does.
func (b *bench) allow(t *testing.T, uid, path string) guard.WatchdogReport {
	t.Helper()
	var r guard.WatchdogReport
	waitUntil(t, "pod "+uid+" may run", func() bool {
		_, err := b.ask(guard.StartWatchdog)
		if err == nil {
			r, err = guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{UID: uid, Allow: &guard.FencedPod{Name: "default/" + uid, Cgroup: path}})
		}
		return err == nil
	})
	return r
}

// watchdogPID returns the watchdog's process, as the guard has written it down.
func (b *bench) watchdogPID(t *testing.T) int {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(b.cfg.StateDir, "guard-processes.json"))
	must(t, err)
	var record struct{ Processes map[string]struct{ PID int } }
	must(t, json.Unmarshal(raw, &record))
	return record.Processes[guard.Watchdog].PID
}

// newFencing returns a bench whose guard has a watchdog, and the peer that renews its leases.
func newFencing(t *testing.T) (*bench, *otherPeer) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("cgroups need root")
	}
	b, other := newBench(t), &otherPeer{}
	b.cfg.Engine = nil
	b.cfg.Watchdog = &guard.Command{Path: b.cfg.Daemon.Path, Argv: []string{"guard-under-test", guard.WatchdogArg, filepath.Join(b.dir, "guard.json")}, Env: []string{"GORACE=atexit_sleep_ms=0"}, Log: filepath.Join(b.dir, "watchdog.log")}
	return b, other
}

// startFencing starts the first guard.
func (b *bench) startFencing(t *testing.T) *exec.Cmd {
	t.Helper()
	first := b.spawn(t)
	b.until(t, "the daemon runs", func(r guard.Report) bool { return r.Daemon == guard.Running })
	t.Cleanup(func() {
		if _, err := b.ask(guard.StopAll); err == nil {
			must(t, guard.Wait(context.Background(), b.cfg.StateDir))
		}
		must(t, unix.Kill(b.watchdogPID(t), unix.SIGKILL)) // it outlives its guard
	})
	return first
}

func TestPodsThatMustNotRunTwiceEndWithTheirLeaseAlone(t *testing.T) {
	b, other := newFencing(t)
	other.serve(t, b)
	fencedAt, fenced := startPod(t, "db")
	_, free := startPod(t, "web")
	first := b.startFencing(t)
	term := b.allow(t, "db", fencedAt).Term

	// Neither a guard nor a daemon is needed for the pods to run on.
	report, err := b.ask(guard.Look)
	must(t, err)
	must(t, first.Process.Kill())
	_ = first.Wait()
	must(t, unix.Kill(of(report, guard.Daemon).PID, unix.SIGKILL))
	other.stillRenews(t)

	// A watchdog that was killed is replaced by the next guard, under the same lease.
	second := b.spawn(t)
	b.until(t, "the watchdog is adopted", func(r guard.Report) bool { return of(r, guard.Watchdog).PID == of(report, guard.Watchdog).PID })
	must(t, unix.Kill(of(report, guard.Watchdog).PID, unix.SIGKILL))
	other.stillRenews(t)
	if r := b.allow(t, "db", fencedAt); r.Term != term || !alive(fenced) {
		t.Fatalf("the pod runs %t, under the lease of %v, want %v", alive(fenced), r.Term, term)
	}

	// Without a renewal it ends, with no guard to see to it.
	must(t, second.Process.Kill())
	_ = second.Wait()
	other.refuses.Store(true)
	gone(t, fenced)
	if !alive(free) {
		t.Error("a pod was killed that may run twice")
	}
	r, err := guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{})
	must(t, err)
	if r.Term != 0 || r.Ended == nil || !slices.Equal(r.Ended.Pods, []string{"default/db"}) {
		t.Errorf("got %+v, want that default/db was ended", r)
	}

	// What a runtime still starts there is killed too; and nothing may start.
	_, late := startPod(t, "db/late")
	gone(t, late)
	_, err = guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{UID: "db", Allow: &guard.FencedPod{Name: "default/db", Cgroup: fencedAt}})
	if !errors.Is(err, guard.ErrNoLease) {
		t.Errorf("got %v, want that the pod may not run", err)
	}

	// The machine is back: the pod may run again, under another term.
	other.refuses.Store(false)
	b.spawn(t)
	b.until(t, "the daemon runs", func(r guard.Report) bool { return r.Daemon == guard.Running })
	if r := b.allow(t, "db", fencedAt); r.Term == term || r.Term == 0 {
		t.Errorf("the lease has the term %v, as before", r.Term)
	}
	_, err = guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{UID: "db"})
	must(t, err)
	if r, err := guard.AskWatchdog(t.Context(), b.cfg.StateDir, guard.WatchdogRequest{}); err != nil || len(r.Pods) > 0 {
		t.Errorf("got %+v, %v, want that the pod is free", r, err)
	}
}
