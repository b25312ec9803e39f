//go:build linux

// Package vm boots stock Debian servers in QEMU, for what this machine's kernel and a lab cannot show:
// systemd, udev, AppArmor, cgroup v2, kernel modules, firewalls and real power cuts. Guests are emulated,
// so they show behaviour and never speed.
//
// Its invariant: a guest reaches nothing but the other guests of its test, and that test.
package vm

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// System is an installed Debian, from which each machine gets a copy of the disk.
type System struct {
	Arch  string // amd64 or arm64; empty means amd64
	Setup string // a shell script that changes the stock server, such as "apt-get install -y ufw"
}

func (s System) arch() string { return cmp.Or(s.Arch, "amd64") }

// build returns the directory with the system's disk, kernel and initramfs, which stock.sh keeps in build/vm.
func (s System) build(tb testing.TB) string {
	tb.Helper()
	return Shell(tb, `provision/deps.sh vm; tests/vm/stock.sh build/vm "$1" "$2"`, s.arch(), s.Setup)
}

// Files are added to a machine's disk before its first boot, by their paths on it.
type Files map[string]File

// File is a text, or a copy of a file or directory of this machine.
type File struct {
	Text string // one that begins with #! is executable
	From string // absolute, or from the root of the module
}

// addTo writes the files into the file system in the image.
func (files Files) addTo(tb testing.TB, image string) {
	tb.Helper()
	tree := tb.TempDir()
	for path, f := range files {
		path = filepath.Join(tree, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			tb.Fatal(err)
		}
		if f.From != "" {
			Shell(tb, `cp -RL "$1" "$2"`, f.From, path)
			continue
		}
		mode := os.FileMode(0o644)
		if strings.HasPrefix(f.Text, "#!") {
			mode = 0o755
		}
		if err := os.WriteFile(path, []byte(f.Text), mode); err != nil {
			tb.Fatal(err)
		}
	}
	Shell(tb, `unshare --mount sh -ec 'mount -o loop "$1" "$3"; cp -R "$2"/* "$3"; umount "$3"' sh "$@"`, image, tree, tb.TempDir())
}

// Shell runs a script on this machine, in the root of the module, and returns its standard output.
// It fails the test if the script fails. It can be used in a cleanup.
func Shell(tb testing.TB, script string, args ...string) string {
	tb.Helper()
	const toRoot = "until [ -e go.mod ] || [ $PWD = / ]; do cd ..; done\n"
	cmd := exec.CommandContext(context.WithoutCancel(tb.Context()), "sh", append([]string{"-ec", toRoot + script, "sh"}, args...)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		tb.Fatalf("%s: %v\n%s%s", script, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}
