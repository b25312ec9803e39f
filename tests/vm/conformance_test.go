//go:build linux && vm

package vm_test

import (
	"os"
	"path/filepath"
	"testing"

	"skein.dev/skein/tests/vm"
)

// Three peers in one guest lead Services through IPVS while the command $SUITE, on this machine, tests
// them by $KUBECONFIG. `make conformance-ipvs` has upstream's suite do so.
func TestConformanceWithIPVS(t *testing.T) {
	if os.Getenv("SUITE") == "" {
		t.Skip("run: make conformance-ipvs")
	}
	images, err := vm.PickImages("../../build/conformance/images/images.tar", "agnhost", "glibc-dns-testing", "nginx", "pause")
	if err != nil {
		t.Fatal(err)
	}
	m := bootServer(t, vm.Spec{Memory: 6144, Files: vm.Files{"/images.tar": images}})
	const onEachPeer = "for p in p1 p2 p3; do skein lab exec $p -- "
	m.Run("skein lab up --peers 3 --set proxy-mode=ipvs,monitoring=false,logging=false,dashboard=false")
	m.Run(onEachPeer + "skein image import --here /images.tar; done")

	// The lab's API is on the guest's loopback, and ssh brings it to that of the network.
	const api = "127.0.0.1:16443"
	forward := m.network.Command(t.Context(), append(m.SSH("-O", "forward", "-L", api+":"+api), m.Address)...)
	if out, err := forward.CombinedOutput(); err != nil {
		t.Fatalf("forward the API: %v\n%s", err, out)
	}
	text, err := m.Try("cat $(skein lab kubeconfig)")
	if err != nil {
		t.Fatal(err)
	}
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(kubeconfig, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	suite := m.network.Command(t.Context(), "sh", "-c", os.Getenv("SUITE"))
	suite.Dir, suite.Env = "../..", append(os.Environ(), "KUBECONFIG="+kubeconfig)
	suite.Stdout, suite.Stderr = t.Output(), t.Output()
	if err := suite.Run(); err != nil {
		t.Errorf("run the suite: %v", err)
	}
	m.Run(onEachPeer + "awk 'NR == 3 { print $1 }' /proc/net/ip_vs_stats; done | grep -vx 0") // connections have passed IPVS
}
