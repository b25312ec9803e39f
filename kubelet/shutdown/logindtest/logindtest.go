// Package logindtest runs a real dbus-daemon with a stand-in for systemd's logind on it.
//
// Its invariant: as with logind, a lock is a pipe, held until its holder closes it.
package logindtest

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/godbus/dbus/v5"
)

// Logind is the stand-in. It waits five seconds for locks, until a drop-in says otherwise.
type Logind struct {
	// DropInDir has the settings that it reads when systemd signals it.
	DropInDir string

	t         *testing.T
	bus       *dbus.Conn
	locks     chan [2]*os.File
	delay     atomic.Uint64
	preparing atomic.Bool
}

const (
	path    = "/org/freedesktop/login1"
	manager = "org.freedesktop.login1.Manager"
	config  = `<busconfig><listen>unix:tmpdir=/tmp</listen><policy context="default">
<allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>`
)

// Start makes a bus of its own this process's system bus, until the test ends.
func Start(t *testing.T) *Logind {
	t.Helper()
	l := &Logind{DropInDir: t.TempDir(), t: t, locks: make(chan [2]*os.File, 8)}
	l.delay.Store(5e6)
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", startBus(t))
	l.bus = l.connect()
	l.check(l.bus.ExportMethodTable(map[string]any{"Inhibit": l.giveLock}, path, manager))
	l.check(l.bus.ExportMethodTable(map[string]any{"Get": l.readProperty}, path, "org.freedesktop.DBus.Properties"))
	l.check(l.bus.ExportMethodTable(map[string]any{"KillUnit": l.readDropIns}, "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"))
	for _, name := range []string{"org.freedesktop.login1", "org.freedesktop.systemd1"} {
		_, err := l.bus.RequestName(name, 0)
		l.check(err)
	}
	return l
}

func startBus(t *testing.T) (address string) {
	t.Helper()
	if _, err := exec.LookPath("dbus-daemon"); err != nil {
		t.Skip("it needs dbus-daemon")
	}
	file := filepath.Join(t.TempDir(), "bus.conf")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "dbus-daemon", "--nofork", "--print-address", "--config-file", file, "--address", "unix:abstract="+filepath.Dir(file))
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		t.Cleanup(func() { _ = cmd.Wait() }) // it was killed
		address, err = bufio.NewReader(out).ReadString('\n')
	}
	if err != nil {
		t.Fatalf("start dbus-daemon: %v", err)
	}
	return strings.TrimSpace(address)
}

func (l *Logind) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *Logind) connect() *dbus.Conn {
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(l.t.Context()))
	l.check(err)
	return bus
}

func (l *Logind) giveLock(what, _, _, mode string) (dbus.UnixFD, *dbus.Error) {
	r, w, err := os.Pipe()
	if err != nil || what != "shutdown" || mode != "delay" || l.preparing.Load() {
		return 0, dbus.MakeFailedError(os.ErrInvalid)
	}
	l.locks <- [2]*os.File{r, w}
	return dbus.UnixFD(w.Fd()), nil
}

func (l *Logind) readProperty(_, name string) (dbus.Variant, *dbus.Error) {
	if name == "PreparingForShutdown" {
		return dbus.MakeVariant(l.preparing.Load()), nil
	}
	return dbus.MakeVariant(l.delay.Load()), nil
}

func (l *Logind) readDropIns(_, _ string, _ int32) *dbus.Error {
	files, _ := filepath.Glob(filepath.Join(l.DropInDir, "*.conf")) // the pattern is right
	for _, file := range files {
		text, _ := os.ReadFile(file) // then it sets nothing
		if m := regexp.MustCompile(`(?m)^\[Login\]\nInhibitDelayMaxSec=(\d+)$`).FindSubmatch(text); m != nil {
			seconds, _ := strconv.ParseUint(string(m[1]), 10, 64) // digits
			l.delay.Store(seconds * 1e6)
		}
	}
	return nil
}

// DelaySeconds returns for how long it waits for locks.
func (l *Logind) DelaySeconds() uint64 { return l.delay.Load() / 1e6 }

// WaitForLock returns when somebody has taken a lock. waitForRelease returns when it has
// been given back; it may be called once the holder is known to have got it.
func (l *Logind) WaitForLock() (waitForRelease func()) {
	pipe := <-l.locks
	return func() {
		l.check(pipe[1].Close())
		_, err := io.ReadAll(pipe[0])
		l.check(err)
		l.check(pipe[0].Close())
	}
}

// Announce says that a shutdown begins, or is called off.
func (l *Logind) Announce(begins bool) {
	l.preparing.Store(begins)
	l.check(l.bus.Emit(path, manager+".PrepareForShutdown", begins))
}

// Forge has a stranger send each client the signal that a shutdown begins.
func (l *Logind) Forge() {
	stranger := l.connect()
	var names []string
	l.check(stranger.BusObject().Call("org.freedesktop.DBus.ListNames", 0).Store(&names))
	for _, name := range names {
		l.check(stranger.Send(&dbus.Message{Type: dbus.TypeSignal, Body: []any{true}, Headers: map[dbus.HeaderField]dbus.Variant{
			dbus.FieldDestination: dbus.MakeVariant(name), dbus.FieldPath: dbus.MakeVariant(dbus.ObjectPath(path)),
			dbus.FieldInterface: dbus.MakeVariant(manager), dbus.FieldMember: dbus.MakeVariant("PrepareForShutdown"),
			dbus.FieldSignature: dbus.MakeVariant(dbus.SignatureOf(true)),
		}}, nil).Err)
	}
	l.check(stranger.BusObject().Call("org.freedesktop.DBus.GetId", 0).Err) // they have been passed on
}
