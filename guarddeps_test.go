package skein_test

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The guard runs as root for as long as the machine does, and fences pods when the daemon cannot.
// A new dependency of it should be seen in review.
func TestTheGuardDependsOnTheListedPackages(t *testing.T) {
	const file = "cmd/guard/deps.txt"
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{if not .Standard}}{{.ImportPath}}{{end}}", "./cmd/guard")
	list.Env, list.Stderr = append(os.Environ(), "GOOS=linux", "GOARCH=amd64", "CGO_ENABLED=0"), t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	listed, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	got := slices.Sorted(strings.FieldsSeq(string(out)))
	if diff := cmp.Diff(strings.Fields(string(listed)), got); diff != "" {
		t.Errorf("if this change is wanted, make it in %s too (-listed +imported):\n%s", file, diff)
	}
}
