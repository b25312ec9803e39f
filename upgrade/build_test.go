package upgrade_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"skein.dev/skein/upgrade"
)

// TestMain lets the tests' program be a skein that is asked for its version.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == "version" {
		switch filepath.Base(os.Args[0]) {
		case "fails":
			os.Stderr.WriteString("log\nskein: it has no luck\n")
			os.Exit(3)
		case "silent":
			os.Exit(0)
		}
		out := upgrade.Output{Version: "v2", Platform: runtime.GOOS + "/" + runtime.GOARCH, Data: upgrade.Data{FeatureLevel: 7}}
		if json.NewEncoder(os.Stdout).Encode(out) != nil {
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// copyProgram copies the tests' program to path, and lets change change it before.
func copyProgram(t *testing.T, path string, change func([]byte) []byte) {
	t.Helper()
	b, err := os.ReadFile("/proc/self/exe")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, change(b), 0o755); err != nil {
		t.Fatal(err)
	}
}

func TestOnlySkeinProgramsAreTaken(t *testing.T) {
	dir := t.TempDir()
	same := func(b []byte) []byte { return b }
	for name, c := range map[string]struct {
		change func([]byte) []byte
		want   string // of the error; empty: none
	}{
		"skein":  {same, ""},
		"script": {func([]byte) []byte { return []byte("#!/bin/sh\necho v2\n") }, "not a skein binary, or any other Linux executable"},
		"empty":  {func([]byte) []byte { return nil }, "not a skein binary"},
		"half":   {func(b []byte) []byte { return b[:len(b)/2] }, "binary"},
		"fails":  {same, "or a broken one: its version command failed with exit status 3: skein: it has no luck"},
		"silent": {same, `not a skein binary: its version command printed ""`},
		"other":  {func(b []byte) []byte { b[18], b[19] = 183, 0; return b }, ""}, // as its header has it, for arm64
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(dir, name)
			copyProgram(t, path, c.change)
			b, err := upgrade.InspectBuild(t.Context(), path)
			switch {
			case c.want == "" && err != nil, c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
				t.Errorf("got error %v, want %q", err, c.want)
			case name == "skein" && (b.Version != "v2" || b.FeatureLevel != 7):
				t.Errorf("got %+v", b)
			case name == "other" && (b.Platform != "linux/arm64" || b.Version != ""):
				t.Errorf("one for another machine was run, or not told: %+v", b)
			}
		})
	}
}
