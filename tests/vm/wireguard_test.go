//go:build linux && vm

package vm_test

import (
	"testing"
	"time"

	"skein.dev/skein/tests/vm"
)

// podNetworkModules are what the tests of the pod network need beyond those of every guest.
func podNetworkModules() []string { return []string{"wireguard", "nft_fib_ipv6", "nft_meta_bridge"} }

// The pod network with real packets on a kernel that has WireGuard, and is the oldest that we name.
func TestVMPodNetworkAndWireGuard(t *testing.T) {
	runInGuest(t, packageTests{pkg: "./network", run: "WireGuard|Fabric|Narrower", modules: podNetworkModules()})
}

// A peer and a worker, the ordinary program in a lab, learn each other's keys from the mesh.
func TestVMMeshWithWireGuard(t *testing.T) {
	g := newGuest(t)
	g.Memory, g.Within, g.Modules = 3072, 15*time.Minute, append(g.Modules, podNetworkModules()...)
	skein := program(t)
	g.Fill = func(r *vm.Tree) {
		r.File("bin/skein", skein)
		for _, image := range []string{"hello", "busybox"} {
			r.File("images/"+image+".tar", need(t, "build/images/"+image+".tar"))
		}
	}
	const (
		mesh   = "export KUBECONFIG=$(skein lab kubeconfig); "
		retry  = "retry() { for i in $(seq 30); do \"$@\" && return; sleep 2; done; false; }; "
		routes = "skein lab exec p1 -- ip route"
	)
	g.Steps = []vm.Step{
		{Name: "up", Script: "ip link set lo up; skein lab up --peers 1 --workers 1 --overlay wireguard --images /images"},
		{Name: "keys", Script: mesh + "skein get peers -o yaml >peers; [ $(grep ' wireGuardKey: ' peers | sort -u | wc -l) = 2 ]; " +
			"for m in p1 w1; do key=/var/lib/skein-lab/$m/wireguard.key; [ $(stat -c %a $key) = 600 ]; " +
			"if grep -F -f $key peers /var/lib/skein-lab/*/*.log; then false; fi; done"},
		{Name: "pods", Script: mesh +
			`skein run server --image skein.dev/examples/hello:v1 --overrides '{"spec":{"nodeName":"w1"}}'; ` +
			`skein run client --image skein.dev/examples/busybox:1 --overrides '{"spec":{"nodeName":"p1"}}' --command -- sleep infinity; ` +
			"skein expose pod server --port 80 --target-port 8080; skein wait --for=condition=Ready pod/server pod/client --timeout=4m"},
		{Name: "they speak", Script: mesh + retry + "retry skein exec client -- timeout 10 wget -qO- http://server; " +
			routes + " | grep '10.244.1.0/24 dev skein-wg'; skein exec client -- ip link show eth0 | grep 'mtu 1420'"},
		{Name: "the worker leaves", Script: mesh + retry + "skein delete pod server --now; skein lab leave w1; " +
			"gone() { " + routes + " >routes; ! grep skein-wg routes; }; retry gone"},
		{Name: "what was said", Always: true, Script: "grep -E 'WARN|ERROR' /var/lib/skein-lab/*/skein.log | tail -n 30 | cut -c1-400"},
	}
	boot(t, g)
}
