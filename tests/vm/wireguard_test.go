//go:build linux && vm

package vm_test

import (
	"testing"

	"skein.dev/skein/tests/vm"
)

// The pod network with real packets on a kernel that has WireGuard, and is the oldest that we name.
func TestVMPodNetworkAndWireGuard(t *testing.T) {
	runPackageTests(t, map[string]string{"network": "WireGuard|Fabric|Narrower"})
}

// A peer and a worker, the ordinary program in a lab, learn each other's keys from the mesh.
func TestVMMeshWithWireGuard(t *testing.T) {
	m := bootServer(t, vm.Spec{Memory: 3072})
	const routes = "skein lab exec p1 -- ip route"
	runSteps(m, []step{
		{"up", "skein lab up --peers 1 --workers 1 --overlay wireguard --images /images"},
		{"keys", mesh + "skein get peers -o yaml >peers; [ $(grep ' wireGuardKey: ' peers | sort -u | wc -l) = 2 ]; " +
			"for m in p1 w1; do key=/var/lib/skein-lab/$m/wireguard.key; [ $(stat -c %a $key) = 600 ]; " +
			"if grep -F -f $key peers /var/lib/skein-lab/*/*.log; then false; fi; done"},
		{"pods", mesh +
			`skein run server --image skein.dev/examples/hello:v1 --overrides '{"spec":{"nodeName":"w1"}}'; ` +
			`skein run client --image skein.dev/examples/busybox:1 --overrides '{"spec":{"nodeName":"p1"}}' --command -- sleep infinity; ` +
			"skein expose pod server --port 80 --target-port 8080; skein wait --for=condition=Ready pod/server pod/client --timeout=4m"},
		{"they speak", mesh + "try skein exec client -- timeout 10 wget -qO- http://server; " +
			routes + " | grep '10.244.1.0/24 dev skein-wg'; skein exec client -- ip link show eth0 | grep 'mtu 1420'"},
		{"the worker leaves", mesh + "skein delete pod server --now; skein lab leave w1; " +
			"gone() { " + routes + " >routes; ! grep skein-wg routes; }; try gone"},
	})
}

// Two workers behind one NAT join, and are workers like any other. The NAT is in the kernel of the
// full peer: it sees both at one address and random ports, and what it sends to their own is lost.
func TestVMWorkersBehindNAT(t *testing.T) {
	m := bootServer(t, vm.Spec{Memory: 3072})
	nat := func(router string) string {
		return "skein lab exec p1 -- nft 'add table ip home; delete table ip home; table ip home { " +
			"chain in { type nat hook input priority 100; ip saddr 198.18.0.12-198.18.0.254 snat to " + router + " random; }; " +
			"chain out { type filter hook output priority 0; ip daddr 198.18.0.12-198.18.0.254 ct state new drop; }; }'; "
	}
	const ask = "ask() { try skein exec $1 -- timeout 10 wget -qO- http://$2; }; "
	runSteps(m, []step{
		{"up", "skein lab up --peers 1 --overlay wireguard --set monitoring=false,logging=false; " + nat("198.19.0.1")},
		{"workers join", "skein lab up --peers 1 --workers 2 --set monitoring=false,logging=false --images /images"},
		{"pods", mesh + "skein get nodes -o wide | tee nodes; grep -q '^w2 .* 10.244.2.1 ' nodes; " +
			`on() { echo '{"spec":{"nodeName":"'$1'"}}'; }; skein run server --image skein.dev/examples/hello:v1 --overrides $(on w1); ` +
			"for m in p1 w2; do skein run $m --image skein.dev/examples/busybox:1 --overrides $(on $m) --command -- sleep infinity; done; " +
			"skein expose pod server --type LoadBalancer --port 80 --target-port 8080; skein wait --for=condition=Ready pods --all --timeout=4m"},
		{"they speak, those of the workers through the full peer", mesh + ask + "ask p1 server; ask w2 server; " +
			"ask p1 10.244.1.1:$(skein get service server -o jsonpath={..nodePort}); [ $(skein get service server -o jsonpath={..ingress[*].ip}) = 198.18.0.11 ]"},
		{"logs and figures", mesh + "skein logs server | grep listening; try skein top pod server"},
		{"a worker gets another address and port", mesh + ask + nat("198.19.0.2") + "skein lab move w1; ask p1 server; ask w2 server; try skein logs server"},
		{"a full peer is refused", "if skein lab up --peers 2 2>said; then false; fi; cat said; grep -q 'a full peer cannot be behind NAT' said"},
		{"a worker dies", mesh + "skein lab kill w2; dead() { skein get node w2 | grep NotReady; }; try dead; skein get node w1 | grep ' Ready'"},
	})
}
