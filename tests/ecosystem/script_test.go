package ecosystem

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

// TestScripts runs testdata/*.txt, one program or chart each. They share the
// mesh, and may kill its peers: run them one after the other.
func TestScripts(t *testing.T) {
	l := startLab(t)
	bin := t.TempDir()
	for name, program := range map[string]string{"kubectl": *skein, "skein": *skein, "helm": *helm} {
		if err := os.Symlink(program, filepath.Join(bin, name)); err != nil {
			t.Fatal(err)
		}
	}
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	t.Run("scripts", func(t *testing.T) { // which returns when all parallel ones have ended
		testscript.Run(t, testscript.Params{
			Dir: "testdata",
			Setup: func(e *testscript.Env) error {
				e.Setenv("PATH", bin+string(filepath.ListSeparator)+e.Getenv("PATH"))
				e.Setenv("HOME", e.WorkDir)
				e.Setenv("KUBECONFIG", l.kubeconfig)
				e.Setenv("LAB", l.dir)
				e.Setenv("HERE", here)
				return nil
			},
			Cmds: map[string]func(*testscript.TestScript, bool, []string){
				"eventually": runEventually, "capture": captureOutput, "module": findModule, "metrics": awaitMetrics,
			},
		})
	})
}

// patience is how long a script waits for anything: a loaded machine is slow.
const patience = 5 * time.Minute

// runEventually repeats a command until it succeeds and what it prints matches a
// pattern.
//
//	eventually PATTERN COMMAND [ARG...]
func runEventually(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: eventually PATTERN COMMAND [ARG...]")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for {
		out, errs, err := execute(ctx, ts, args[1:])
		if err == nil && want.MatchString(out) {
			return
		}
		select {
		case <-ctx.Done():
			ts.Fatalf("never came: %s: last was %v\n%s%s", args[0], err, out, errs)
		case <-time.After(time.Second):
		}
	}
}

// captureOutput gives a variable what a command prints.
//
//	capture VARIABLE COMMAND [ARG...]
func captureOutput(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: capture VARIABLE COMMAND [ARG...]")
	}
	out, errs, err := execute(context.Background(), ts, args[1:])
	if err != nil {
		ts.Fatalf("%s: %v: %s", strings.Join(args[1:], " "), err, errs)
	}
	ts.Setenv(args[0], strings.TrimSpace(out))
}

func execute(ctx context.Context, ts *testscript.TestScript, args []string) (string, string, error) {
	cmd := exec.CommandContext(ctx, "env", args...) // which looks the program up in the script's PATH
	cmd.Dir = ts.Getenv("WORK")
	for _, name := range []string{"PATH", "HOME", "KUBECONFIG", "LAB"} {
		cmd.Env = append(cmd.Env, name+"="+ts.Getenv(name))
	}
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	return out.String(), errs.String(), err
}

// findModule gives a variable the directory of a Go module's files, at the
// version that the module in DIR uses or at the one named.
//
//	module VARIABLE DIR PATH[@VERSION]
func findModule(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: module VARIABLE DIR PATH[@VERSION]")
	}
	cmd := exec.Command("go", "mod", "download", "-json", args[2])
	cmd.Dir = filepath.Join(ts.Getenv("HERE"), args[1])
	out, err := cmd.Output()
	if err != nil {
		ts.Fatalf("find module %s: %v: %s", args[2], err, out)
	}
	var m struct{ Dir string }
	ts.Check(json.Unmarshal(out, &m))
	ts.Setenv(args[0], m.Dir)
}
