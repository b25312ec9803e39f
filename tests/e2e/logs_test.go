package e2e_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/history"
)

// runTalker runs a pod on a peer that writes 300 lines, one of 40 KB and last words, and returns
// what `kubectl logs | grep -w fizz` prints.
func runTalker(t *testing.T, name, peer string) string {
	t.Helper()
	const script = `for i in $(seq 300); do [ $((i % 3)) = 0 ] && echo "$i fizz" || echo "$i fizzle"; done; echo fizz $(seq 8000); printf 'last fizz'`
	kubectl(t, "run", name, "--image=skein.dev/examples/busybox:1", "--restart=Never", "--labels=talker="+name,
		`--overrides={"spec":{"nodeName":"`+peer+`"}}`, "--", "sh", "-c", strings.ReplaceAll(script, "$", "$$"))
	t.Cleanup(func() { kubectl(t, "delete", "pod", name, "--ignore-not-found", "--wait=false") })
	kubectl(t, "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/"+name, "--timeout=60s")
	grep := exec.Command("grep", "-w", "fizz")
	grep.Stdin = strings.NewReader(skein(t, "logs", name))
	want, err := grep.Output()
	if err != nil || strings.Count(string(want), "\n") != 102 {
		t.Fatalf("grep: %v: %.200s", err, want)
	}
	return string(want)
}

// searchTalker compares what a search through a peer finds of a pod's lines.
func searchTalker(through, name, want string) error {
	got, err := trySkein("logs", "--context", through, "--search", "fizz", "-l", "talker="+name, "--prefix=false", "--timestamps=false")
	if err != nil || got != want {
		return fmt.Errorf("got %d lines, want %d: %w", strings.Count(got, "\n"), strings.Count(want, "\n"), err)
	}
	return nil
}

func TestLogsOfADeletedPodAreFoundThroughAnotherPeer(t *testing.T) {
	healthy(t)
	want := runTalker(t, "deleted", "p2")
	kubectl(t, "delete", "pod", "deleted")
	eventually(t, "its lines", 20*time.Second, func() error { return searchTalker("p1", "deleted", want) })
	eventually(t, "one event of its start", 20*time.Second, func() error {
		if got := skein(t, "logs", "--search", "Started", "deleted", "--source", "event"); strings.Count(got, "\n") != 1 {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

func TestLogsOfADeadPeerAreFoundThroughAnother(t *testing.T) {
	skipUnlessNightly(t)
	healthy(t)
	want := runTalker(t, "orphan", "p3")
	time.Sleep(2 * history.CopyEvery) // the promise is a minute
	skein(t, "lab", "kill", "p3")
	for _, through := range others("p3") {
		if err := searchTalker(through, "orphan", want); err != nil {
			t.Errorf("through %s: %v", through, err)
		}
	}
	restart(t, "p3")
	for _, through := range peers {
		if err := searchTalker(through, "orphan", want); err != nil {
			t.Errorf("when it is back, through %s: %v", through, err)
		}
	}
}
