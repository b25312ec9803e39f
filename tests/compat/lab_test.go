package compat_test

import (
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"
)

// lab is a cluster on this machine that ends with its test.
type lab struct {
	t            *testing.T
	program, dir string
}

func startLab(t *testing.T, program string, flags ...string) lab {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("a lab needs root")
	}
	dir, err := os.MkdirTemp("", "skein-compat-") //nolint:usetesting // a test's own directory is too long a path for a socket
	if err != nil {
		t.Fatal(err)
	}
	l := lab{t, program, dir}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(run(t, "sh", "-c", `tail -n 30 "$0"/*/skein.log; true`, dir))
		}
		l.run("down")
		_ = os.RemoveAll(dir)
	})
	l.run(append([]string{"up", "--images", "build/images"}, flags...)...)
	return l
}

// describeCommand returns the command line of `skein lab ARGS`.
func (l lab) describeCommand(args ...string) []string {
	return slices.Concat([]string{l.program, "lab", "--lab-dir", l.dir}, args)
}

func (l lab) run(args ...string) string {
	l.t.Helper()
	return run(l.t, l.describeCommand(args...)...)
}

// runSkein runs a command on the first peer.
func (l lab) runSkein(args ...string) string {
	l.t.Helper()
	return l.run(append([]string{"exec", "p1", "--", "skein"}, args...)...)
}

// awaitSkein repeats a command on the first peer until it succeeds.
func (l lab) awaitSkein(args ...string) string {
	l.t.Helper()
	command := l.describeCommand(append([]string{"exec", "p1", "--", "skein"}, args...)...)
	for end := time.Now().Add(3 * time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
		if out, err := exec.Command(command[0], command[1:]...).Output(); err == nil {
			return string(out)
		}
	}
	return l.runSkein(args...)
}
