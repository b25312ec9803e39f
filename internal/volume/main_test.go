package volume_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"skein.dev/skein/internal/volume"
	"skein.dev/skein/internal/volume/copies"
	"skein.dev/skein/internal/volume/gate"
)

// The test binary is also the gates' program, and a daemon that attaches a writer and ends.
func TestMain(m *testing.M) {
	run := map[string]func(context.Context) error{"gate": volume.RunGate, "attach": attachFromStdin}[os.Args[len(os.Args)-1]]
	if run == nil {
		os.Setenv("GORACE", "halt_on_error=1 atexit_sleep_ms=0") // nobody reads a gate's log: a race must end it
		os.Exit(m.Run())
	}
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func newGateConfig(tb testing.TB) gate.Config {
	tb.Helper()
	program, err := os.Executable()
	must(tb, err)
	return gate.Config{Program: []string{program, "gate"}, Dir: tb.TempDir()}
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// patience bounds every wait for something that must happen.
const patience = time.Minute

func waitFor(tb testing.TB, what string, done func() bool) {
	tb.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			tb.Fatalf("waited in vain for %s", what)
		}
	}
}

func stopAtEnd(tb testing.TB, stop func(context.Context) error) {
	tb.Helper()
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), patience)
		defer cancel()
		if err := stop(ctx); err != nil {
			tb.Error(err)
		}
	})
}

const serverName = "machine.test"

// newCredentials returns a certificate that is its own authority.
func newCredentials(tb testing.TB) copies.Credentials {
	tb.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(tb, err)
	template := &x509.Certificate{DNSNames: []string{serverName}, NotAfter: time.Now().Add(24 * time.Hour)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(tb, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	must(tb, err)
	path := filepath.Join(tb.TempDir(), "credentials.pem")
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	must(tb, os.WriteFile(path, text, 0o600))
	return copies.Credentials{Certificate: path, Key: path, Authorities: path}
}

// testCopy is a copy with a running gate.
type testCopy struct {
	copies.Server
	cfg    copies.Config
	target copies.Target
}

// startCopy makes a thin copy in dir. With credentials it is reached over TLS, as on another machine.
func startCopy(tb testing.TB, dir string, size int64, credentials copies.Credentials) *testCopy {
	tb.Helper()
	stamp, err := copies.Create(dir, size, true)
	must(tb, err)
	c := &testCopy{cfg: copies.Config{Gate: newGateConfig(tb), Dir: dir, Thin: true, Credentials: credentials}, target: copies.Target{Stamp: stamp}}
	if credentials == (copies.Credentials{}) {
		c.target.GateDir = c.cfg.Gate.Dir
	} else {
		c.cfg.Listen, c.target.ServerName = "127.0.0.1:0", serverName
	}
	c.Server = copies.Open(c.cfg.Gate.Dir)
	stopAtEnd(tb, c.Stop)
	c.restart(tb)
	return c
}

func (c *testCopy) restart(tb testing.TB) {
	tb.Helper()
	must(tb, c.Stop(tb.Context()))
	_, err := copies.Start(tb.Context(), c.cfg)
	must(tb, err)
	status, err := c.Observe(tb.Context())
	must(tb, err)
	c.target.Address = status.Address
}

func (c *testCopy) path() string { return filepath.Join(c.cfg.Dir, copies.DataFile) }

func (c *testCopy) read(tb testing.TB) []byte {
	tb.Helper()
	data, err := os.ReadFile(c.path())
	must(tb, err)
	return data
}
