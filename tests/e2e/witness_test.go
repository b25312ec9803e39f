package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"skein.dev/skein/guard"
)

func skipUnlessNightly(t *testing.T) {
	t.Helper()
	if os.Getenv("NIGHTLY") == "" {
		t.Skip("it takes a minute: `make nightly` runs it")
	}
}

// emptyThird takes p3 out of the mesh and removes its data.
func emptyThird(t *testing.T) labPeer {
	t.Helper()
	healthy(t)
	p := ofLab(t, "p3")
	skein(t, "lab", "exec", "p3", "--", lab.bin, "reset", "--yes", "--data-dir", p.Dir)
	return p
}

func TestOfTwoPeersWithAWitnessEitherTakesOverADatabase(t *testing.T) {
	skipUnlessNightly(t)
	third := emptyThird(t)
	t.Cleanup(func() {
		skein(t, joinArgs(t, third, "p1")...)
		healthy(t)
	})
	witness := command("lab", "exec", "p3", "--", lab.bin, "witness", ofLab(t, "p1").Address, "--name", "pi",
		"--token-file", tokenFile(t, skein(t, "token", "create", "--witness")), "--data-dir", filepath.Join(lab.dir, "witness"))
	if err := witness.Start(); err != nil {
		t.Fatal(err)
	}
	tolerant := func() error {
		_, err := trySkein("status")
		if m, merr := meshStatus(t.Context(), client(t, "p1")); merr != nil || m.Tolerates != 1 {
			return errors.Join(err, merr, errors.New("no peer may be lost"))
		}
		return err
	}
	eventually(t, "three votes", time.Minute, tolerant)
	t.Log(skein(t, "status"))
	beats, lost := startWriter(t, "") // it is fenced by default
	for round := range 2 {
		left := map[string]string{"p1": "p2", "p2": "p1"}[lost]
		skein(t, "lab", "cut", lost)
		took := eventually(t, "the database runs on "+left, 2*time.Minute, func() error {
			node, err := writerNode(t, left)
			if err == nil && node != left {
				err = fmt.Errorf("it is still on %s", node)
			}
			return err
		})
		t.Logf("Ready on %s %v after the cut", left, took.Round(100*time.Millisecond))
		skein(t, "lab", "heal")
		eventually(t, "three votes again", 2*time.Minute, tolerant)
		if n := countTurns(t, beats); n != round+1 {
			t.Errorf("the writer changed %d times in %d losses: two wrote at the same time", n, round+1)
		}
		lost = left
	}
	skein(t, "remove", "pi")
	if exit, ok := errors.AsType[*exec.ExitError](witness.Wait()); !ok || exit.ExitCode() != guard.ExitConfig {
		t.Errorf("the witness that was removed has ended with %v", exit)
	}
}

func TestAMeshWithEnoughFullPeersMakesAWorker(t *testing.T) {
	skipUnlessNightly(t)
	third := emptyThird(t)
	skein(t, "setting", "change", "full-peers", "2")
	t.Cleanup(func() { skein(t, "setting", "change", "full-peers", "20") })
	join := command(joinArgs(t, third, "p1")...)
	join.Stdout, join.Stderr = nil, nil
	if said, err := join.CombinedOutput(); err != nil || !strings.Contains(string(said), "this machine joins as a worker") {
		t.Fatalf("%v: %s", err, said)
	}
	if got := skein(t, "status", "p3", "-o", "json"); !strings.Contains(got, `"worker": true`) {
		t.Errorf("p3 is no worker: %s", got)
	}
	skein(t, "lab", "exec", "p3", "--", lab.bin, "promote", "--token-file", tokenFile(t, skein(t, "token", "create")), "--data-dir", third.Dir)
	healthy(t)
}
