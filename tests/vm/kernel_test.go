//go:build linux && vm

package vm_test

import (
	"fmt"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"skein.dev/skein/tests/vm"
)

// withoutModules returns a file for /etc/modprobe.d with which the kernel cannot load the modules.
func withoutModules(names ...string) vm.File {
	var text strings.Builder
	for _, name := range names {
		fmt.Fprintf(&text, "install %s /bin/false\n", name)
	}
	return vm.File{Text: text.String()}
}

// runPackageTests runs tests that need more than this machine's kernel may have in a guest. For each
// package it takes a pattern of names. A test that skips has failed: the guest is there so that none has to.
func runPackageTests(t *testing.T, patterns map[string]string) {
	t.Helper()
	files := vm.Files{}
	for pkg := range patterns {
		binary := filepath.Join(t.TempDir(), "test")
		vm.Shell(t, `CGO_ENABLED=0 go test -c -vet=off -ldflags '-s -w' -o "$1" ./$2`, binary, pkg)
		files[path.Join("/tests", pkg, "test")] = vm.File{From: binary}
	}
	m := vm.NewNetwork(t).Boot(t, vm.Spec{Files: files})
	for pkg, pattern := range patterns {
		m.Run(fmt.Sprintf(`set -o pipefail; cd /tests/%s; ./test -test.v -test.timeout 20m -test.run '%s' 2>&1 | tee said
			grep -q -- '--- PASS' said; not grep -- '--- SKIP' said`, pkg, pattern))
	}
}

// The tests of engine and guard run on cgroup v2 and with every capability.
func TestVMEngineAndGuardOnCgroupV2(t *testing.T) {
	runPackageTests(t, map[string]string{"engine": "", "guard": ""})
}

// Services work on the oldest kernel that we name, as they do on this machine's.
func TestVMServicesWithNftables(t *testing.T) {
	runPackageTests(t, map[string]string{"network/nft": "TestIPv4Conforms/(connections|a_node_port|a_client_stays)|TestTablesOfAnotherVersion"})
}

// A kernel without what a peer needs is told so in one line for each, and
// nothing is made.
func TestVMAKernelWithoutWhatAPeerNeedsIsRefused(t *testing.T) {
	m := bootServer(t, vm.Spec{Files: vm.Files{"/etc/modprobe.d/missing.conf": withoutModules("overlay", "nf_tables", "ip_vs", "veth", "vxlan", "wireguard")}})
	runSteps(m, []step{
		{"up", "if skein up --detach --name guest --address 127.0.0.1 --proxy-mode ipvs 2>said; then false; fi; cat said; " +
			"for m in overlay nf_tables ip_vs_rr veth vxlan; do grep -q \"modprobe $m\" said; done; [ $(grep -c ^skein: said) = 1 ]; [ ! -e /var/lib/skein ]"},
		{"up with WireGuard", "if skein up --detach --name guest --address 127.0.0.1 --overlay wireguard 2>said; then false; fi; " +
			"grep 'modprobe wireguard' said; [ ! -e /var/lib/skein ]"},
	})
}
