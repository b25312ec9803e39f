//go:build linux && vagrant

package vagrant_test

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// patience bounds the wait for one condition. Emulated guests on a busy machine are very slow.
const patience = 20 * time.Minute

// shell runs scripts in a copy of the repository's files, from which the test may delete the binary.
// The command skein is a client on the host, because starting one in a guest takes many seconds.
type shell struct{ *testing.T }

func (s shell) try(script string, show io.Writer) (string, error) {
	s.Helper()
	sandbox := os.Getenv("SANDBOX")
	if sandbox == "" {
		s.Fatal("this test needs the libvirt of sandbox.sh: run `make test-vagrant`")
	}
	repo, err := filepath.Abs("../..")
	if err != nil {
		s.Fatal(err)
	}
	const prelude = `mkdir -p "$SANDBOX/project"; cd "$SANDBOX/project"; PATH=$SANDBOX/bin:$PATH; `
	var out strings.Builder
	cmd := exec.CommandContext(s.Context(), "bash", "-ec", prelude+script)
	cmd.Env = append(os.Environ(), "REPO="+repo, "KUBECONFIG="+sandbox+"/kubeconfig", "HOME="+sandbox, "SKEIN_CPUS=1")
	cmd.Stdout = io.MultiWriter(&out, show)
	cmd.Stderr = cmd.Stdout
	err = cmd.Run()
	return strings.TrimSpace(out.String()), err
}

// run shows a script and its output, and fails the test if the script fails.
func (s shell) run(script string) string {
	s.Helper()
	s.Logf("$ %s", script)
	out, err := s.try(script, s.Output())
	if err != nil {
		s.Fatal(err)
	}
	return out
}

// refuses fails the test unless the script fails with the message.
func (s shell) refuses(script, message string) {
	s.Helper()
	s.Logf("$ %s", script)
	if out, err := s.try(script, s.Output()); err == nil || !strings.Contains(out, message) {
		s.Fatalf("got %v, want a failure that says %q", err, message)
	}
}

// await repeats a script until it succeeds, and shows its last output.
func (s shell) await(script string) {
	s.Helper()
	s.Logf("$ until %s", script)
	deadline := time.Now().Add(patience)
	for {
		out, err := s.try(script, io.Discard)
		if err == nil {
			s.Log("\n" + out)
			return
		}
		if time.Now().After(deadline) {
			s.Fatalf("%v after %v:\n%s", err, patience, out)
		}
		time.Sleep(10 * time.Second)
	}
}
