//go:build linux && vagrant

package vagrant_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestTheChoiceOfBinaryAndBox(t *testing.T) {
	elf := func(machine string) string { return "\x7fELF" + string(make([]byte, 14)) + machine + "\x00" }
	amd64, arm64, machO := elf("\x3e"), elf("\xb7"), "\xcf\xfa\xed\xfe"+string(make([]byte, 16))
	type files map[string]string
	for _, tc := range []struct {
		name       string
		files      files
		ruby, want string
	}{
		{"a build comes before a release", files{"bin/skein": amd64, "build/release/skein-amd64": amd64}, `binary("amd64")`, "./bin/skein"},
		{"the guest's architecture decides", files{"bin/skein": amd64, "build/release/skein-arm64": arm64}, `binary("aarch64")`, "./build/release/skein-arm64"},
		{"a client for macOS is of no use", files{"bin/skein": machO}, `binary("arm64")`, ""},
		{"an empty file is of no use", files{"bin/skein": ""}, `binary("amd64")`, ""},
		{"a release's directory", files{"r/skein-amd64": amd64, "r/skein-arm64": arm64}, `binary("aarch64", "SKEIN_RELEASE" => "r")`, "./r/skein-arm64"},
		{"a release that does not fit is not replaced by a build", files{"bin/skein": amd64, "r": arm64}, `binary("x86_64", "SKEIN_RELEASE" => "r")`, ""},
		{"the built box is for libvirt", files{"build/debian.box": ""}, `box(:libvirt, "amd64")`, "skein/debian-12"},
		{"the built box is not for VirtualBox", files{"build/debian.box": ""}, `box(:virtualbox, "amd64")`, "skein/ubuntu-22.04"},
		{"a box from a registry", files{"build/debian.box": ""}, `box(:libvirt, "amd64", "SKEIN_BOX" => "debian/bookworm64")`, "debian/bookworm64"},
		{"a box from a file", nil, `box(:virtualbox, "arm64", "SKEIN_BOX_URL" => "/boxes/own.box")`, "skein/own"},
		{"no box is known", nil, `box(:virtualbox, "arm64")`, "skein/none"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			root := t.TempDir()
			for name, content := range tc.files {
				path := filepath.Join(root, name)
				if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			const helpers = `
				def binary(arch, env = {}) Skein::Files.new(ARGV[0], env: env).binary(Skein::Files.arch(arch))&.sub(ARGV[0], ".") end
				def box(provider, arch, env = {}) Skein::Box.choose(provider, ARGV[0], env: env, arch: arch)[:name] end
				print `
			got, err := exec.CommandContext(t.Context(), "ruby", "-r", "../../provision/vagrant/box.rb", "-e", helpers+tc.ruby, root).CombinedOutput()
			if err != nil || string(got) != tc.want {
				t.Errorf("got %q (%v), want %q", got, err, tc.want)
			}
		})
	}
}
