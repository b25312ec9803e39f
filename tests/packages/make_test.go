package packages_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// runMake runs make in the project's root. The tests in this file need no machine of their own.
func runMake(t *testing.T, env []string, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "make", append([]string{"--no-print-directory", "-C", "../.."}, args...)...)
	cmd.Env = append(append(os.Environ(), "MAKEFLAGS=", "RUNC_LINK=static"), env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestMakeUpStopsBeforeItCompiles(t *testing.T) {
	const (
		noLibraries = `echo "${1#-print-file-name=}"`
		noStatic    = `case $1 in *seccomp.a) echo libseccomp.a ;; *) echo /usr/lib/found ;; esac`
	)
	for _, c := range []struct{ name, system, tool, script, want string }{
		{"macOS", "debian", "uname", "echo Darwin", "only on Linux, and this is Darwin"},
		{"no root", "debian", "id", "echo 1000", "make up needs root"},
		{"full disk", "debian", "df", "echo /dev/sda1 9000000 8897600 102400 99% /", "on /, which has 100 MiB free"},
		{"old Go", "debian", "go", "echo go1.9.7", "go1.9.7 is too old"},
		{"Fedora", "fedora", "gcc", noLibraries, "dnf install glibc-static libseccomp-devel libseccomp-static"},
		{"Arch", "arch", "gcc", noLibraries, "pacman -S --needed glibc libseccomp"},
		{"Arch with all its packages", "arch", "gcc", noStatic, "add RUNC_LINK=dynamic"},
		{"another system", "gentoo", "gcc", noLibraries, "provide: libc.a libseccomp.a"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			files := map[string]string{
				"os-release": "ID=" + c.system, "id": "echo 0", "df": "echo /dev/sda1 90000000 0 90000000 0% /", "pkg-config": "true",
				"go": `[ "$1" = env ] && echo go1.999 || { echo compiling; false; }`,
			}
			files[c.tool] = c.script
			for name, script := range files {
				if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			out, err := runMake(t, []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "OS_RELEASE=" + dir + "/os-release"}, "-j4", "up")
			if err == nil || !strings.Contains(out, c.want) || strings.Contains(out, " build -") || strings.Contains(out, "pause.c") {
				t.Errorf("got %v, want a failure with %q before any compiler runs:\n%s", err, c.want, out)
			}
		})
	}
}

func TestMakeUninstallLeavesOnlyTheSettings(t *testing.T) {
	if _, err := os.Stat("../../bin/skein"); err != nil {
		t.Skip("no binary; run: make build")
	}
	for prefix, unit := range map[string]string{"/usr/local": "/usr/local/lib/systemd/system/skein.service", "/opt/skein": "/etc/systemd/system/skein.service"} {
		root := t.TempDir()
		settings := root + "/etc/skein/config.yaml"
		mustMake := func(target string) {
			t.Helper()
			if out, err := runMake(t, nil, target, "BINARY=bin/skein", "PREFIX="+prefix, "DESTDIR="+root); err != nil {
				t.Fatalf("make %s: %v\n%s", target, err, out)
			}
		}
		mustMake("install")
		for file, want := range map[string]string{
			unit: "\nExecStart=" + prefix + "/bin/skein service\n", prefix + "/share/bash-completion/completions/skein": "__start_skein",
			prefix + "/share/man/man1/skein.1.gz": "\x1f\x8b", "/etc/skein/config.yaml": "#data-dir:",
		} {
			if got, err := os.ReadFile(root + file); !strings.Contains(string(got), want) {
				t.Errorf("%s: got %v, want %q in it", file, err, want)
			}
		}
		if err := os.WriteFile(settings, []byte("zone: east\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		mustMake("install")
		mustMake("uninstall")
		if got, err := os.ReadFile(settings); string(got) != "zone: east\n" {
			t.Errorf("got settings %q (%v), want those of the administrator", got, err)
		}
		if err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() && path != settings {
				t.Errorf("%s is left", path)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
}
