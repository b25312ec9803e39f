package compat_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// releases are the released commits, the oldest first. Each has its data in testdata; see record.sh.
var releases = []string{"6d565e0c"}

const root = "../.."

// run returns the standard output of a command that runs in the root of the module.
func run(t *testing.T, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.Stderr = root, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out)
}

// findProgram returns the path of what `make build` has made.
func findProgram(t *testing.T) string {
	t.Helper()
	path, err := filepath.Abs(root + "/bin/skein")
	if err == nil {
		_, err = os.Stat(path)
	}
	if err != nil {
		t.Skipf("run `make build images` first: %v", err)
	}
	return path
}
