package shutdown

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/godbus/dbus/v5"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/lib/backoff"
)

// The names of logind on the system bus: org.freedesktop.login1(5).
const (
	logindName      = "org.freedesktop.login1"
	logindPath      = "/org/freedesktop/login1"
	logindInterface = "org.freedesktop.login1.Manager"
	shutdownSignal  = "PrepareForShutdown"
)

// DropInDir is where logind finds settings that last until the next boot.
const DropInDir = "/run/systemd/logind.conf.d"

// callTimeout bounds each call on the bus.
const callTimeout = 10 * time.Second

// Inhibitor holds logind's lock that delays a shutdown.
type Inhibitor struct {
	// Delay is the time for which the machine is to wait at most.
	Delay time.Duration
	// DropInDir gets the setting by which logind waits so long.
	DropInDir string
	// Begin is called when the machine is about to shut down, which waits until it returns.
	Begin func(context.Context)
	// Cancel is called when the shutdown has been called off.
	Cancel func()
	// Begun tells that an earlier Run has ended between Begin and Cancel.
	Begun bool
	// Warn is told if logind will not wait for the whole Delay.
	Warn func(error)
}

// Run holds the lock until ctx ends, or until the bus or logind fails it.
func (i Inhibitor) Run(ctx context.Context) error {
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return fmt.Errorf("connect to the system bus: %w", err)
	}
	defer bus.Close()
	signals := make(chan *dbus.Signal, 8)
	bus.Signal(signals)
	if err := bus.AddMatchSignalContext(ctx, dbus.WithMatchSender(logindName), dbus.WithMatchMember(shutdownSignal)); err != nil {
		return fmt.Errorf("listen to logind: %w", err)
	}
	var begun bool // a daemon may start in the middle of a shutdown
	if err := readProperty(ctx, bus, "PreparingForShutdown", &begun); err != nil {
		return err
	}
	if i.Begun && !begun {
		i.Cancel()
	}
	if err := i.raiseDelay(ctx, bus); err != nil {
		i.Warn(err)
	}
	for {
		if err := i.holdUntilShutdown(ctx, bus, signals, begun); err != nil {
			return err
		}
		if err := waitForSignal(ctx, bus, signals, false); err != nil {
			return err
		}
		i.Cancel()
		begun = false
	}
}

// holdUntilShutdown takes the lock, and gives it back when Begin has returned.
func (i Inhibitor) holdUntilShutdown(ctx context.Context, bus *dbus.Conn, signals <-chan *dbus.Signal, begun bool) error {
	if !begun { // else logind gives no lock
		var lock dbus.UnixFD
		err := callMethod(ctx, bus.Object(logindName, logindPath), logindInterface+".Inhibit", "shutdown", "skein", "pods need time to terminate", "delay").Store(&lock)
		if err != nil {
			return fmt.Errorf("take logind's inhibitor lock: %w", err)
		}
		defer syscall.Close(int(lock))
		if err := waitForSignal(ctx, bus, signals, true); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, i.Delay)
	defer cancel()
	i.Begin(ctx)
	return nil
}

// waitForSignal returns when logind says that a shutdown begins (true) or is called off.
func waitForSignal(ctx context.Context, bus *dbus.Conn, signals <-chan *dbus.Signal, begins bool) error {
	for s := range signals { // closed with the connection, which ends with ctx
		if s.Name != logindInterface+"."+shutdownSignal || len(s.Body) == 0 || s.Body[0] != begins {
			continue
		}
		// Any user can address a signal to this connection, past the match rule.
		var owner string
		if callMethod(ctx, bus.BusObject(), "org.freedesktop.DBus.GetNameOwner", logindName).Store(&owner) == nil && owner == s.Sender {
			return nil
		}
	}
	return errors.New("lost the connection to the system bus")
}

// raiseDelay has logind wait for as long as the Delay, if it would not.
func (i Inhibitor) raiseDelay(ctx context.Context, bus *dbus.Conn) error {
	var micros uint64
	suffices := func() bool {
		return readProperty(ctx, bus, "InhibitDelayMaxUSec", &micros) == nil && micros >= uint64(i.Delay.Microseconds())
	}
	if suffices() {
		return nil
	}
	// The last name counts, and Ubuntu's unattended-upgrades has a file without a number.
	path, text := filepath.Join(i.DropInDir, "zz-skein.conf"), fmt.Appendf(nil, "[Login]\nInhibitDelayMaxSec=%.0f\n", math.Ceil(i.Delay.Seconds()))
	if err := errors.Join(os.MkdirAll(i.DropInDir, 0o755), atomicfile.Write(path, text, 0o644)); err != nil {
		return fmt.Errorf("raise logind's InhibitDelayMaxSec: %w", err)
	}
	systemd := bus.Object("org.freedesktop.systemd1", "/org/freedesktop/systemd1")
	if err := callMethod(ctx, systemd, "org.freedesktop.systemd1.Manager.KillUnit", "systemd-logind.service", "main", int32(syscall.SIGHUP)).Err; err != nil {
		return fmt.Errorf("reload logind's settings: %w", err)
	}
	pause := backoff.New(50*time.Millisecond, 2*time.Second)
	for pause.Current() < 2*time.Second && pause.Wait(ctx) == nil {
		if suffices() {
			return nil
		}
	}
	return fmt.Errorf("logind waits only %v of %v, despite %s", time.Duration(micros)*time.Microsecond, i.Delay, path)
}

func callMethod(ctx context.Context, object dbus.BusObject, method string, args ...any) *dbus.Call {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return object.CallWithContext(ctx, method, 0, args...)
}

func readProperty(ctx context.Context, bus *dbus.Conn, name string, into any) error {
	if err := callMethod(ctx, bus.Object(logindName, logindPath), "org.freedesktop.DBus.Properties.Get", logindInterface, name).Store(into); err != nil {
		return fmt.Errorf("read logind's %s: %w", name, err)
	}
	return nil
}
