//go:build packages

package packages_test

import (
	"runtime"
	"testing"

	"skein.dev/skein/tests/vm"
)

// Here systemd is the machine's own, with cgroup v2, and the kernel loads its modules as they are needed.
func TestTheFirstPageWorksOnAStockServerAndSurvivesAReboot(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("the guest is an amd64")
	}
	const bundle = "/skein-amd64.airgap.tar"
	m := vm.NewNetwork(t).Boot(t, vm.Spec{Files: vm.Files{"/root" + bundle: {From: release(t, "HEAD") + bundle}}})
	page := readExamples(t, "quickstart.md")
	last := len(page) - 1 // it takes all away
	for _, e := range page[:last] {
		m.Run(e.commands)
	}
	m.Reboot()
	m.Run("try systemctl is-active skein; try skein exec client -- wget -qO- http://hello")
	m.Run(page[last].commands)
}
