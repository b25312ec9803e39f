package e2e_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/api/status"
)

// renameVersion writes a copy of the lab's program to path that differs only in its version.
func renameVersion(t *testing.T, path string) (before, after string) {
	t.Helper()
	program, err := os.ReadFile(lab.bin)
	if err != nil {
		t.Fatal(err)
	}
	before = strings.Fields(skein(t, "version"))[1]
	after = before[:len(before)-1] + "X"
	if !bytes.Contains(program, []byte(before)) {
		t.Fatalf("%s is not in the program", before)
	}
	if err := os.WriteFile(path, bytes.ReplaceAll(program, []byte(before), []byte(after)), 0o755); err != nil {
		t.Fatal(err)
	}
	return before, after
}

// What a program that does not work costs is tested with the guard (TestAProgramOnTrial...).
func TestAnUpgradeLosesNoRequestAndNoContainer(t *testing.T) {
	skipUnlessNightly(t)
	healthy(t)
	next := filepath.Join(t.TempDir(), "skein")
	before, after := renameVersion(t, next)
	if got := version(t); got != before {
		t.Fatalf("the peers run %s, want %s", got, before)
	}
	pause := filepath.Join(ofLab(t, peers[0]).Dir, "programs", "pause") // of the small programs, it is the only one that is another
	if err := os.Remove(pause); err != nil {
		t.Fatal(err)
	}
	checkAnswers := startAskers(t)
	t.Cleanup(func() {
		if t.Failed() {
			dump() // the guard says why a peer has gone back
		}
	})
	leads := leader(t)
	var steps []struct{ Peer, Outcome string }
	if err := json.Unmarshal([]byte(skein(t, "upgrade", "--binary", next, "--soak", "1s", "-o", "json")), &steps); err != nil {
		t.Fatal(err)
	}
	if last := len(peers) - 1; len(steps) != len(peers) || steps[last].Peer != leads || steps[last].Outcome != "upgraded" {
		t.Errorf("steps %+v, want one for each peer, that of %s last", steps, leads)
	}
	healthy(t)
	if got := version(t); got != after {
		t.Errorf("the peers run %s, want %s", got, after)
	}
	checkAnswers()
	eventually(t, "the small programs are those of the new version", time.Minute, func() error {
		_, err := os.Stat(pause)
		return err
	})
}

// version returns that of all peers, or all of them if they differ.
func version(t *testing.T) string {
	t.Helper()
	var m status.Mesh
	out, _ := trySkein("status", "-o", "json") // fails while a peer has a trouble
	if err := json.Unmarshal([]byte(out), &m); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, p := range m.Peers {
		seen[p.Version] = true
	}
	if len(seen) == 1 {
		return m.Peers[0].Version
	}
	return fmt.Sprint(seen)
}
