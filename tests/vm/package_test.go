//go:build linux && vm

package vm_test

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"skein.dev/skein/tests/vm"
)

// packageTests names tests of one package that need more than this machine's kernel may have.
type packageTests struct {
	pkg      string   // from the root of the module, like "./network/ipvs"
	run      string   // as go test's -run; empty: all
	modules  []string // of the kernel, besides those of every guest
	programs []string // of this machine, like "nft"; the guest has busybox
}

// runInGuest builds the tests and runs them in a guest of their own, which boots in seconds.
// One that skips has failed: the guest is there so that none has to.
func runInGuest(t *testing.T, p packageTests) {
	t.Helper()
	g := newGuest(t)
	g.Memory, g.Within, g.Modules = 1024, 22*time.Minute, append(g.Modules, p.modules...)
	binary := filepath.Join(g.Dir, "package.test")
	command(t, "go", "test", "-c", "-vet=off", "-ldflags", "-s -w", "-o", binary, p.pkg)
	g.Fill = func(r *vm.Tree) {
		r.File("tests/package.test", binary)
		for _, name := range p.programs {
			r.Program(name, "/")
		}
	}
	g.Steps = []vm.Step{
		{Name: "loopback", Script: "ip link set lo up"},
		{Name: p.pkg, Script: fmt.Sprintf("set -o pipefail; cd /tests; ./package.test -test.v -test.timeout 20m -test.run '%s' 2>&1 | tee said", p.run)},
		{Name: "some ran and none was skipped", Script: "grep -q -- '--- PASS' /tests/said; if grep -- '--- SKIP' /tests/said; then false; fi"},
	}
	boot(t, g)
}

// Services work on the oldest kernel that we name, as they do on this machine's.
func TestVMServicesWithNftables(t *testing.T) {
	runInGuest(t, packageTests{pkg: "./network/nft", run: "TestIPv4Conforms/(connections|a_node_port|a_client_stays)|TestTablesOfAnotherVersion", programs: []string{"nft"}})
}
