package daemon

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"skein.dev/skein/engine/programs"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
)

func TestTheGuardIsToldWhereTheIncarnationIs(t *testing.T) {
	dir, err := os.MkdirTemp("", "sk-") //nolint:usetesting // the engine's sockets need a short path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	c := DefaultConfig()
	c.DataDir, c.StateDir = filepath.Join(dir, "d"), filepath.Join(dir, "s")
	c.RuntimeEndpoint = "unix:///run/other.sock" // no containerd of ours to configure
	l, err := Prepare(t.Context(), c, "/bin/true")
	if errors.Is(err, programs.ErrNotBuilt) {
		t.Skip(err) // `make programs` has not run
	}
	if err != nil {
		t.Fatal(err)
	}
	if want := filepath.Join(c.StateDir, datadir.IncarnationFile); l.Config.Incarnation != want {
		t.Errorf("guard reads the incarnation from %q, want %q, where the daemon writes it", l.Config.Incarnation, want)
	}
}

func TestADataDirectoryThatWasOpenToAllIsMadePrivate(t *testing.T) {
	dir, err := os.MkdirTemp("", "sk-") //nolint:usetesting // sockets need a short path
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	c := DefaultConfig()
	c.Name, c.DataDir, c.StateDir, c.Kubeconfig, c.Engine = "p", filepath.Join(dir, "data"), filepath.Join(dir, "run"), filepath.Join(dir, "kubeconfig.yaml"), NoEngine
	c.Addresses, c.Port = []netip.Addr{netip.MustParseAddr("127.0.0.4")}, findFreePort(t)
	c.GuardPort = findFreePort(t)
	check := func(when string) {
		t.Helper()
		i, err := os.Stat(c.DataDir)
		if err != nil || i.Mode().Perm() != 0o700 {
			t.Errorf("%s: %v, %v; want 0700", when, i.Mode(), err)
		}
	}
	open := func() {
		t.Helper()
		if err := os.MkdirAll(c.DataDir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(c.DataDir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	open()
	keyring, err := identity.NewKeyring(time.Now())
	if err == nil {
		err = config.DescribeMachine(c).Keys().Create(keyring) // an earlier call was killed
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := Create(t.Context(), c, time.Now()); err != nil {
		t.Fatal(err)
	}
	check("made")
	open()
	if _, err := Prepare(t.Context(), c, "/bin/true"); err != nil {
		t.Fatal(err)
	}
	check("started")
}

// findFreePort returns a port that no address of the machine uses.
func findFreePort(t *testing.T) int {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", ":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return int(netip.MustParseAddrPort(l.Addr().String()).Port())
}
