package volume_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"skein.dev/skein/internal/volume/copies"
	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/qsd"
	"skein.dev/skein/internal/volume/writer"
)

// useBrokenEngine puts a program that only fails in the engine's place. Admissions need no more.
func useBrokenEngine(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "qemu-storage-daemon"), []byte("#!/bin/sh\nexit 1\n"), 0o700))
	t.Setenv("PATH", dir)
}

// expectAdmitted is for a Fence with that engine.
func expectAdmitted(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, copies.ErrNoEngine) {
		t.Fatalf("got %v, want ErrNoEngine", err)
	}
}

func TestAMissingEngineNamesItsPackage(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	_, copyErr := copies.Start(t.Context(), copies.Config{Gate: newGateConfig(t), Dir: t.TempDir()})
	_, writerErr := writer.Attach(t.Context(), writer.Config{Gate: newGateConfig(t), Copies: make([]writer.Copy, 1)})
	for _, err := range []error{copyErr, writerErr} {
		if !errors.Is(err, qsd.ErrMissing) || !strings.Contains(err.Error(), "qemu-system-common") {
			t.Errorf("got %v, want the package's name", err)
		}
	}
}

func TestAnOldEpochIsRefusedAlsoAfterACrash(t *testing.T) {
	useBrokenEngine(t)
	for _, credentials := range []copies.Credentials{{}, newCredentials(t)} {
		c := startCopy(t, t.TempDir(), 4096, credentials)
		expectAdmitted(t, copies.Fence(t.Context(), c.target, 7, credentials))
		for range 2 {
			if err := copies.Fence(t.Context(), c.target, 6, credentials); !errors.Is(err, copies.ErrOldEpoch) {
				t.Errorf("got %v, want ErrOldEpoch", err)
			}
			c.restart(t)
		}
		expectAdmitted(t, copies.Fence(t.Context(), c.target, 7, credentials))
	}
}

func TestAWrongCertificateOrStampChangesNothing(t *testing.T) {
	useBrokenEngine(t)
	ours, others := newCredentials(t), newCredentials(t)
	c := startCopy(t, t.TempDir(), 4096, ours)
	otherName, otherStamp := c.target, c.target
	otherName.ServerName, otherStamp.Stamp = "other.test", "other"
	for _, row := range []struct {
		name, want  string
		target      copies.Target
		credentials copies.Credentials
	}{
		{"the copy does not trust the writer", "", c.target, copies.Credentials{Certificate: others.Certificate, Key: others.Key, Authorities: ours.Authorities}},
		{"the writer does not trust the copy", "unknown authority", c.target, copies.Credentials{Certificate: ours.Certificate, Key: ours.Key, Authorities: others.Authorities}},
		{"another machine answers", "not other.test", otherName, ours},
		{"another copy answers", copies.ErrOtherCopy.Error(), otherStamp, ours},
		{"no certificate", "load the certificate", c.target, copies.Credentials{}},
	} {
		if err := copies.Fence(t.Context(), row.target, 9, row.credentials); err == nil || !strings.Contains(err.Error(), row.want) {
			t.Errorf("%s: got %v, want an error with %q", row.name, err, row.want)
		}
	}
	if record, err := copies.ReadRecord(c.cfg.Dir); err != nil || record.Epoch != 0 {
		t.Errorf("got %+v, %v, want epoch 0", record, err)
	}
	expectAdmitted(t, copies.Fence(t.Context(), c.target, 1, ours))
}

func TestACopyHasOneGate(t *testing.T) {
	useBrokenEngine(t)
	c := startCopy(t, t.TempDir(), 4096, copies.Credentials{})
	if _, err := copies.Start(t.Context(), c.cfg); !errors.Is(err, gate.ErrRunning) {
		t.Errorf("in the same directory: got %v, want ErrRunning", err)
	}
	second := c.cfg
	second.Gate = newGateConfig(t)
	server, err := copies.Start(t.Context(), second)
	stopAtEnd(t, server.Stop)
	if err == nil || !strings.Contains(err.Error(), gate.ErrRunning.Error()) {
		t.Errorf("in another directory: got %v, want that the copy is in use", err)
	}
	if _, err := copies.Create(c.cfg.Dir, 4096, true); !errors.Is(err, os.ErrExist) {
		t.Errorf("made again: got %v, want ErrExist", err)
	}
	must(t, c.Stop(t.Context()))
	if _, err := c.Observe(t.Context()); !errors.Is(err, gate.ErrNotRunning) {
		t.Errorf("stopped: got %v, want ErrNotRunning", err)
	}
}

func TestACopyThatHasLostItsEpochServesNobody(t *testing.T) {
	useBrokenEngine(t)
	c := startCopy(t, t.TempDir(), 4096, copies.Credentials{})
	must(t, os.Remove(filepath.Join(c.cfg.Dir, "epoch-0")))
	fenceErr := copies.Fence(t.Context(), c.target, 1, copies.Credentials{})
	must(t, c.Stop(t.Context()))
	_, startErr := copies.Start(t.Context(), c.cfg)
	for _, err := range []error{fenceErr, startErr} {
		if err == nil || !strings.Contains(err.Error(), "rebuild it") {
			t.Errorf("got %v, want the advice to rebuild it", err)
		}
	}
}

func TestAttachSaysWhyItFailedAndLeavesNoGate(t *testing.T) {
	useBrokenEngine(t)
	c := startCopy(t, t.TempDir(), 4096, copies.Credentials{})
	one := writer.Copy{Target: c.target}
	for want, attached := range map[string][]writer.Copy{"at least one copy": nil, "same copy twice": {one, one}, "engine does not serve": {one}} {
		cfg := writer.Config{Gate: newGateConfig(t), Copies: attached}
		if _, err := writer.Attach(t.Context(), cfg); err == nil || strings.Count(err.Error(), want) != 1 {
			t.Errorf("got %v, want %q once", err, want)
		}
		if _, err := writer.Open(cfg.Gate.Dir).Observe(t.Context()); !errors.Is(err, gate.ErrNotRunning) {
			t.Errorf("got %v, want ErrNotRunning", err)
		}
	}
}

func TestARefusalDoesNotTellTheStamp(t *testing.T) {
	useBrokenEngine(t)
	credentials := newCredentials(t)
	c := startCopy(t, t.TempDir(), 4096, credentials)
	wrong := c.target
	wrong.Stamp = "other"
	if err := copies.Fence(t.Context(), wrong, 1, credentials); !errors.Is(err, copies.ErrOtherCopy) || strings.Contains(err.Error(), string(c.target.Stamp)) {
		t.Errorf("got %v, want ErrOtherCopy without the copy's stamp", err)
	}
}

func TestAFenceTellsThatTheEngineIsBroken(t *testing.T) {
	useBrokenEngine(t)
	c := startCopy(t, t.TempDir(), 4096, copies.Credentials{})
	if err := copies.Fence(t.Context(), c.target, 1, copies.Credentials{}); !errors.Is(err, copies.ErrNoEngine) {
		t.Errorf("got %v, want ErrNoEngine", err)
	}
}

func TestACopyWithoutAllItsDataServesNobody(t *testing.T) {
	useBrokenEngine(t)
	for name, damage := range map[string]func(string) error{
		"deleted":   os.Remove,
		"unstamped": func(path string) error { return os.Remove(filepath.Join(filepath.Dir(path), "stamp")) },
		"truncated": func(path string) error { return os.Truncate(path, 4096) },
		"extended":  func(path string) error { return os.Truncate(path, 3*4096) },
	} {
		c := startCopy(t, t.TempDir(), 2*4096, copies.Credentials{})
		must(t, damage(c.path()))
		_, readErr := copies.ReadStamp(c.cfg.Dir)
		for _, err := range []error{readErr, copies.Fence(t.Context(), c.target, 1, copies.Credentials{})} {
			if !errors.Is(err, copies.ErrDamaged) {
				t.Errorf("%s: got %v, want ErrDamaged", name, err)
			}
		}
	}
}

func TestStopEndsAGateThatTakesNoMoreCalls(t *testing.T) {
	useBrokenEngine(t)
	c := startCopy(t, t.TempDir(), 4096, copies.Credentials{})
	pid, err := gate.FindPID(c.cfg.Gate.Dir)
	must(t, err)
	process, err := os.FindProcess(pid)
	must(t, err)
	must(t, process.Signal(syscall.SIGSTOP))
	defer func() { _ = process.Kill() }() // if Stop could not
	for range 1 << 16 {                   // until its backlog is full
		conn, err := gate.Dial(t.Context(), c.cfg.Gate.Dir, "control.sock")
		if err != nil {
			break
		}
		must(t, conn.Close())
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must(t, c.Stop(ctx))
}
