package cli_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"skein.dev/skein/cli"
)

func TestMain(m *testing.M) {
	program := os.Args[0] // testscript cuts its directory off
	config := func() cli.Config {
		return cli.Config{
			Args:    os.Args[1:],
			Program: program,
			Streams: genericiooptions.IOStreams{In: os.Stdin, Out: os.Stdout, ErrOut: os.Stderr},
			Version: "v1.37.2+skein.test",
			Daemon:  func(context.Context, string) error { return nil },
		}
	}
	testscript.Main(m, map[string]func(){
		"skein":   func() { os.Exit(cli.Main(context.Background(), config())) },
		"kubectl": func() { os.Exit(cli.Kubectl(config())) },
	})
}

// TestCommands runs one script a command, its errors included. They have one
// peer to ask, which is only an API server; tests/e2e has whole ones.
func TestCommands(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("a peer needs root")
	}
	peer := startPeer(t)
	testscript.Run(t, testscript.Params{
		Dir: "testdata/script",
		Setup: func(e *testscript.Env) error {
			e.Setenv("KUBECONFIG", "")
			e.Setenv("HOME", e.WorkDir)
			for name, value := range peer {
				e.Setenv(name, value)
			}
			switch filepath.Base(e.WorkDir) {
			case "script-image":
				return setUpImages(t, e.WorkDir)
			case "script-snapshot":
				e.Setenv("STORE", serveBucket(t))
			case "script-ca": // it replaces the keys that all others use
				for name, value := range startPeer(t) {
					e.Setenv(name, value)
				}
			case "script-check":
				reference, err := filepath.Abs("../docs/reference/cli.md")
				e.Setenv("REFERENCE", reference)
				return err
			case "script-logs":
				e.Setenv("SEARCH", serveLogSearch(t))
			case "script-config":
				serveGuard(t, filepath.Join(e.WorkDir, "run"))
			}
			return nil
		},
	})
}
