package firewall_test

import (
	"bufio"
	"context"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"skein.dev/skein/api/sleep"
)

// needProgram skips the test unless it may take a while and the program is installed.
func needProgram(t *testing.T, name string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil || os.Getenv("NIGHTLY") == "" {
		t.Skipf("it needs NIGHTLY=1 and %s", name)
	}
}

// withCopyOf returns the beginning of a shell command that sees a copy in place of a directory, so
// that the machine's own firewall is not configured.
func withCopyOf(t *testing.T, dir string) string {
	t.Helper()
	own := filepath.Join(t.TempDir(), "etc")
	if err := os.CopyFS(own, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return `unshare --mount sh -ec 'mount --bind ` + own + ` ` + dir + `; mount -t tmpfs none /run; exec "$@"' - `
}

func TestUfwKeepsWorkingAndLetsTheClusterPass(t *testing.T) {
	needProgram(t, "ufw")
	m := newMachine(t)
	k, private := m.writeServices(t), withCopyOf(t, "/etc/ufw")
	m.deliverLikeIPVS(t)
	var advice string
	for _, verb := range []string{"--force enable", "reload"} {
		m.shell(t, private+"ufw "+verb)
		advice = mustSync(t, k, "ufw").AllowCommand(netip.MustParsePrefix("192.168.7.3/32"), m.cfg.Ports...)
		m.wantOpenForCluster(t)
		m.wantIPVSReached(t)
		if got := m.shell(t, private+"ufw status; iptables -S"); !strings.Contains(got, "Status: active") || strings.Count(got, "skein") != 2 {
			t.Errorf("after ufw %s:\n%s", verb, got)
		}
	}
	m.shell(t, "iptables-save | iptables-restore")
	m.shell(t, private+advice)
	if err := connect(t.Context(), m.stranger, "", "192.168.7.1:6443", 20*time.Second); err != nil {
		t.Errorf("the advice has not opened the port: %v", err)
	}
	if err := k.Clean(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := m.shell(t, "iptables -S; ip6tables -S"); strings.Contains(got, "skein") {
		t.Errorf("rules are left:\n%s", got)
	}
}

// start runs a command on the host until the test ends, and returns a reader of its output.
func (m *machine) start(t *testing.T, command string) *bufio.Reader {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", "exec "+command)
	cmd.Stderr, cmd.Cancel = os.Stderr, func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	m.host.Do(t, cmd.Start)
	t.Cleanup(func() { _ = cmd.Wait() })
	return bufio.NewReader(out)
}

func TestFirewalldLetsTheClusterPassAlsoAfterAReload(t *testing.T) {
	needProgram(t, "firewalld")
	m := newMachine(t)
	m.acceptsDNAT = true
	bus, err := m.start(t, "dbus-daemon --session --nofork --print-address --address=unix:path="+filepath.Join(t.TempDir(), "bus")).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", strings.TrimSpace(bus))
	m.start(t, withCopyOf(t, "/etc/firewalld")+"firewalld --nofork --nopid --log-target console")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for exec.CommandContext(ctx, "firewall-cmd", "--state").Run() != nil {
		if err := sleep.For(ctx, 200*time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
	k := m.writeServices(t)
	m.deliverLikeIPVS(t)
	before := m.shell(t, "firewall-cmd --list-all-zones")
	if connect(ctx, m.pod, "", "10.96.0.10:53", 300*time.Millisecond) == nil {
		t.Fatal("the firewall drops nothing")
	}
	for range 2 {
		m.shell(t, "firewall-cmd --reload")
		mustSync(t, k, "firewalld")
		mustSync(t, k, "firewalld") // firewalld refuses what it has already
		m.wantOpenForCluster(t)
		m.wantIPVSReached(t)
	}
	m.shell(t, "firewall-cmd --zone=trusted --add-port=5432/tcp")
	found := mustSync(t, k, "firewalld")
	if err := connect(t.Context(), m.pod, "", "192.168.7.1:5432", 20*time.Second); err != nil {
		t.Errorf("a pod does not reach a port that was opened for it: %v", err)
	}
	m.shell(t, "firewall-cmd --zone=trusted --remove-port=5432/tcp; nft list table ip skein-firewall")
	if err := k.Clean(t.Context()); err != nil {
		t.Fatal(err)
	}
	if after := m.shell(t, "firewall-cmd --list-all-zones"); after != before {
		t.Errorf("Clean has left\n%s\nin place of\n%s", after, before)
	}
	m.shell(t, found.AllowCommand(netip.MustParsePrefix("192.168.7.3/32"), m.cfg.Ports...))
	if err := connect(t.Context(), m.stranger, "", "192.168.7.1:6443", 20*time.Second); err != nil {
		t.Errorf("the advice has not opened the port: %v", err)
	}
}
