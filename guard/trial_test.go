package guard_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"skein.dev/skein/guard"
)

// installProgram puts a copy of the tests' program at name in the bench's directory.
func (b *bench) installProgram(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile("/proc/self/exe")
	must(t, err)
	path := filepath.Join(b.dir, name)
	must(t, os.WriteFile(path, content, 0o755))
	return path
}

// newInstalled returns a bench whose daemon and containerd run a program of their own.
func newInstalled(t *testing.T) (b *bench, own string) {
	t.Helper()
	b = newBench(t)
	own = b.installProgram(t, "skein")
	b.cfg.Daemon.Path, b.cfg.Engine.Path = own, own
	b.cfg.Daemon.Env = []string{"BEHAVE=by-program", "STATE=" + b.cfg.StateDir}
	return b, own
}

// programOf returns the file from which a process of the report runs, "" if it has ended.
func programOf(r guard.Report, name string) string {
	path, err := os.Readlink(filepath.Join("/proc", itoa(of(r, name).PID), "exe"))
	if err != nil {
		return ""
	}
	return path
}

// allRun reports whether daemon and containerd run from the file.
func allRun(r guard.Report, program string) bool {
	return programOf(r, guard.Daemon) == program && programOf(r, guard.Engine) == program
}

func TestAProgramOnTrialThatFailsIsGivenUp(t *testing.T) {
	for name, c := range map[string]struct {
		within time.Duration
		reason string
	}{
		"ends":    {time.Minute, "keeps exiting (exit status 0)"},
		"refuses": {time.Minute, "skein: it refuses"},
		"hangs":   {time.Minute, "has not responded"},
		"unwell":  {time.Second, "was not healthy after 1s"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, own := newInstalled(t)
			if name == "hangs" { // the others may take long on a slow machine
				b.cfg.Beat = time.Second
			}
			b.start(t)
			next := b.installProgram(t, name)
			must(t, guard.TryProgram(t.Context(), b.cfg.StateDir, guard.Trial{Program: next, Previous: own + ".previous", Within: c.within}))
			r := b.until(t, "the program before runs again", func(r guard.Report) bool {
				return r.Trial != nil && r.Trial.Failure != "" && allRun(r, own)
			})
			if !strings.Contains(r.Trial.Failure, c.reason) {
				t.Errorf("reason %q, want %q", r.Trial.Failure, c.reason)
			}
			if err := guard.KeepProgram(t.Context(), b.cfg.StateDir); err == nil {
				t.Error("a program that was given up is kept")
			}
		})
	}
}

func TestAProgramOnTrialThatWorksIsKeptAndTheGuardReplaced(t *testing.T) {
	b, own := newInstalled(t)
	_, before := b.start(t)
	next := b.installProgram(t, "next")
	old, err := os.Stat(own)
	must(t, err)
	must(t, guard.TryProgram(t.Context(), b.cfg.StateDir, guard.Trial{Program: next, Previous: own + ".previous", Within: time.Minute}))
	if err := guard.TryProgram(t.Context(), b.cfg.StateDir, guard.Trial{Program: own, Within: time.Minute}); err == nil {
		t.Error("two programs are tried at a time")
	}
	tried := b.until(t, "the new program runs", func(r guard.Report) bool { return allRun(r, next) })
	must(t, guard.KeepProgram(t.Context(), b.cfg.StateDir))
	if previous, err := os.Stat(own + ".previous"); err != nil || !os.SameFile(old, previous) {
		t.Errorf("the program before is not kept: %v", err)
	}
	if got := programOf(tried, guard.Daemon); got != own {
		t.Errorf("the new program is at %s, want %s", got, own)
	}

	successor := b.installProgram(t, "guard-under-test")
	must(t, guard.ReplaceGuard(t.Context(), b.cfg.StateDir, successor))
	after := b.until(t, "another guard has adopted all", func(r guard.Report) bool {
		path, err := os.Readlink(filepath.Join("/proc", itoa(r.PID), "exe"))
		return err == nil && path == successor && of(r, guard.Daemon).Adopted && of(r, guard.Engine).Adopted
	})
	if after.PID != before.PID || after.Trial != nil {
		t.Errorf("guard %d, trial %+v, want guard %d still and no trial", after.PID, after.Trial, before.PID)
	}
	for _, name := range []string{guard.Daemon, guard.Engine} {
		if got, want := of(after, name).PID, of(tried, name).PID; got != want {
			t.Errorf("%s: process %d, want %d still", name, got, want)
		}
	}
	// It is the parent of what it has adopted, and so learns how that ends.
	must(t, unix.Kill(of(after, guard.Daemon).PID, unix.SIGKILL))
	b.until(t, "a killed daemon is started again", func(r guard.Report) bool {
		return of(r, guard.Daemon).LastExit == "signal: killed" && of(r, guard.Daemon).PID != 0
	})
}

// The machine, or the guard, may end while a program is tried: what has not proven itself is
// not started again.
func TestATrialEndsWithItsGuard(t *testing.T) {
	b, own := newInstalled(t)
	first, _ := b.start(t)
	next := b.installProgram(t, "next")
	must(t, guard.TryProgram(t.Context(), b.cfg.StateDir, guard.Trial{Program: next, Previous: own + ".previous", Within: time.Minute}))
	b.until(t, "the new program runs", func(r guard.Report) bool { return allRun(r, next) })
	must(t, first.Process.Kill())
	_ = first.Wait()
	_, r := b.start(t)
	for _, name := range []string{guard.Daemon, guard.Engine} {
		if got := programOf(r, name); got != own {
			t.Errorf("%s runs %s, want %s", name, got, own)
		}
	}
}

func TestOnlyTheProgramThatWasTriedIsKept(t *testing.T) {
	b, own := newInstalled(t)
	b.start(t)
	next := b.installProgram(t, "next")
	must(t, guard.TryProgram(t.Context(), b.cfg.StateDir, guard.Trial{Program: next, Previous: own + ".previous", Within: time.Minute}))
	b.until(t, "the new program runs", func(r guard.Report) bool { return allRun(r, next) })
	must(t, os.Rename(b.installProgram(t, "untried"), next))
	if err := guard.KeepProgram(t.Context(), b.cfg.StateDir); err == nil {
		t.Error("the machine would boot with a program that has never run")
	}
}
