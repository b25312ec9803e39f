//go:build linux

package vm

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"skein.dev/skein/api/sleep"
)

// Spec describes a guest. The zero value is a stock server for amd64 with one processor.
type Spec struct {
	System   System
	Name     string // its host name; empty means guest1, guest2 and so on
	Memory   int    // MiB; 0 means 2048
	Files    Files
	UserData string // for cloud-init
	Kernel   string // more arguments of the kernel
	// VolatileCache has the disk lose what the guest has not flushed when the power is cut.
	VolatileCache bool
	// SharedClock gives the guest its network's clock, which runs at a quarter of the speed of this machine's.
	// Guests of one cluster need it. Otherwise a guest's clock counts a nanosecond for each instruction while
	// it works: to itself it is a machine of ordinary speed however slow the emulator is.
	SharedClock bool
}

// Machine is a guest. Its methods fail the test when they fail, and it ends with the test.
type Machine struct {
	Spec
	Address string // 10.77.0.1 for the first of a network, and so on

	tb        testing.TB
	network   *Network
	system    string // the directory of its kernel
	dir       string // of its own files
	tap, mac  string
	qemu      *process
	processes []*process // all that it has while it is on, in the order of their start
}

// bootTime is many times what a boot takes on a machine that is not busy.
const bootTime = 30 * time.Minute

// Boot makes a guest and returns when it has started.
func (n *Network) Boot(tb testing.TB, s Spec) *Machine {
	tb.Helper()
	n.machines++
	s.Name = cmp.Or(s.Name, fmt.Sprint("guest", n.machines))
	m := &Machine{
		Spec: s, Address: fmt.Sprint("10.77.0.", n.machines), tb: tb, network: n, system: s.System.build(tb),
		tap: fmt.Sprint("tap", n.machines), mac: fmt.Sprintf("52:54:00:77:00:%02x", n.machines),
	}
	m.dir = Shell(tb, "mktemp -d -t skein-vm-XXXXXX") // a test's own directory is too long a path for a socket
	tb.Cleanup(func() {
		if tb.Failed() {
			m.awaitInspection()
		}
		m.CutPower()
		_ = os.RemoveAll(m.dir)
	})
	key := Shell(tb, `ip -n $1 tuntap add $2 mode tap; ip -n $1 link set $2 up master lan
		cp --sparse=always "$3/disk.img" "$4"; ssh-keygen -q -t ed25519 -N '' -f "$4/key"; cat "$4/key.pub"`, n.namespace, m.tap, m.system, m.dir)
	files := m.describeSeed(key)
	maps.Copy(files, s.Files)
	files.addTo(tb, m.path("disk.img"))
	m.PowerOn()
	return m
}

func (m *Machine) path(name string) string { return filepath.Join(m.dir, name) }

// PowerOn boots a machine that is off, and waits until systemd has started all that it starts.
func (m *Machine) PowerOn() {
	m.tb.Helper()
	begin := time.Now()
	Shell(m.tb, `rm -f "$1"/*.sock`, m.dir)
	if m.VolatileCache {
		m.awaitSocket("disk.sock", m.start(m.describeCache()))
	}
	m.qemu = m.start(m.describeQEMU())
	for !m.awaitSocket("ssh.sock", m.start(append(m.SSH("-M", "-N"), m.Address))) {
		if m.qemu.hasEnded() || time.Since(begin) > bootTime || sleep.For(m.tb.Context(), 5*time.Second) != nil {
			m.tb.Fatalf("%s has not started:\n%s", m.Name, Shell(m.tb, `tail -n 50 "$1"/*.log`, m.dir))
		}
	}
	state, _ := m.Try("systemctl is-system-running --wait || systemctl --failed --no-legend") // the test decides what matters
	m.tb.Logf("%s has booted in %v: %s", m.Name, time.Since(begin).Round(time.Second), state)
}

// CutPower ends the machine at once, if it is on.
func (m *Machine) CutPower() {
	for _, p := range m.processes {
		p.kill()
	}
	for _, p := range m.processes {
		<-p.ended
	}
	m.processes = nil
}

// Reboot has systemd shut the machine down, and boots it again.
func (m *Machine) Reboot() {
	m.tb.Helper()
	_, _ = m.Try("systemctl reboot") // it may not live to answer
	select {
	case <-m.qemu.ended:
	case <-time.After(bootTime):
		m.tb.Fatalf("%s has not shut down", m.Name)
	}
	m.CutPower()
	m.PowerOn()
}

// awaitInspection keeps the guest of a failed test, if $SKEIN_VM_KEEP asks for that, until a file is removed.
func (m *Machine) awaitInspection() {
	if os.Getenv("SKEIN_VM_KEEP") == "" {
		return
	}
	m.tb.Logf("log in with `ssh -S %s guest`, and remove %s when you are done", m.path("ssh.sock"), m.path("keep"))
	Shell(m.tb, `touch "$1"; while [ -e "$1" ]; do sleep 1; done`, m.path("keep"))
}

// process is a program of this machine that belongs to a guest.
type process struct {
	kill  context.CancelFunc
	ended chan struct{}
}

func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

func (m *Machine) start(args []string) *process {
	m.tb.Helper()
	log, err := os.OpenFile(m.path("host.log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		m.tb.Fatal(err)
	}
	defer log.Close()
	ctx, kill := context.WithCancel(context.WithoutCancel(m.tb.Context())) // a cleanup may still ask the guest
	p := &process{kill: kill, ended: make(chan struct{})}
	cmd := m.network.Command(ctx, args...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		m.tb.Fatal(err)
	}
	go func() {
		defer close(p.ended)
		_ = cmd.Wait()
	}()
	m.processes = append(m.processes, p)
	return p
}

// awaitSocket reports whether p has made the socket before it has ended.
func (m *Machine) awaitSocket(name string, p *process) bool {
	for {
		if _, err := os.Stat(m.path(name)); err == nil {
			return true
		}
		if p.hasEnded() || sleep.For(m.tb.Context(), 100*time.Millisecond) != nil {
			return false
		}
	}
}
