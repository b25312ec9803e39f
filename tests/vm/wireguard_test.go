//go:build linux && vm

package vm_test

import "testing"

// podNetworkModules are what the tests of the pod network need beyond those of every guest.
func podNetworkModules() []string { return []string{"wireguard", "nft_fib_ipv6", "nft_meta_bridge"} }

// The pod network with real packets on a kernel that has WireGuard, and is the oldest that we name.
func TestVMPodNetworkAndWireGuard(t *testing.T) {
	runInGuest(t, packageTests{pkg: "./network", run: "WireGuard|Fabric|Narrower", modules: podNetworkModules()})
}
