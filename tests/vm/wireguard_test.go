//go:build linux && vm

package vm_test

import (
	"slices"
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

// Shell for the steps of a guest with a lab.
const (
	mesh  = "export KUBECONFIG=$(skein lab kubeconfig); "
	retry = "retry() { for i in $(seq 30); do \"$@\" && return; sleep 2; done; false; }; "
)

// newWireGuardGuest returns a guest for a lab with WireGuard and the example images. It has IPVS, as most machines do.
func newWireGuardGuest(t *testing.T) *vm.Guest {
	t.Helper()
	g := newGuest(t)
	g.Memory, g.Within, g.OwnTime, g.Modules = 3072, 30*time.Minute, true, slices.Concat(g.Modules, podNetworkModules(), ipvsModules())
	g.Fill = func(r *vm.Tree) {
		r.File("bin/skein", program(t))
		r.Program("nft", "/")
		for _, image := range []string{"hello", "busybox"} {
			r.File("images/"+image+".tar", need(t, "build/images/"+image+".tar"))
		}
	}
	return g
}

// A peer and a worker, the ordinary program in a lab, learn each other's keys from the mesh.
func TestVMMeshWithWireGuard(t *testing.T) {
	g := newWireGuardGuest(t)
	const routes = "skein lab exec p1 -- ip route"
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

// Two workers behind one NAT join, and are workers like any other. The NAT is in the kernel of the
// full peer: it sees both at one address and random ports, and what it sends to their own is lost.
func TestVMWorkersBehindNAT(t *testing.T) {
	g := newWireGuardGuest(t)
	nat := func(router string) string {
		return "skein lab exec p1 -- nft 'add table ip home; delete table ip home; table ip home { " +
			"chain in { type nat hook input priority 100; ip saddr 198.18.0.12-198.18.0.254 snat to " + router + " random; }; " +
			"chain out { type filter hook output priority 0; ip daddr 198.18.0.12-198.18.0.254 ct state new drop; }; }'; "
	}
	const ask = "ask() { retry skein exec $1 -- timeout 10 wget -qO- http://$2; }; "
	g.Steps = []vm.Step{
		{Name: "up", Script: "ip link set lo up; skein lab up --peers 1 --overlay wireguard --set monitoring=false,logging=false; " + nat("198.19.0.1")},
		{Name: "workers join", Script: "skein lab up --peers 1 --workers 2 --set monitoring=false,logging=false --images /images"},
		{Name: "pods", Script: mesh + "skein get nodes -o wide | tee nodes; grep -q '^w2 .* 10.244.2.1 ' nodes; " +
			`on() { echo '{"spec":{"nodeName":"'$1'"}}'; }; skein run server --image skein.dev/examples/hello:v1 --overrides $(on w1); ` +
			"for m in p1 w2; do skein run $m --image skein.dev/examples/busybox:1 --overrides $(on $m) --command -- sleep infinity; done; " +
			"skein expose pod server --type LoadBalancer --port 80 --target-port 8080; skein wait --for=condition=Ready pods --all --timeout=4m"},
		{Name: "they speak, those of the workers through the full peer", Script: mesh + retry + ask + "ask p1 server; ask w2 server; " +
			"ask p1 10.244.1.1:$(skein get service server -o jsonpath={..nodePort}); [ $(skein get service server -o jsonpath={..ingress[*].ip}) = 198.18.0.11 ]"},
		{Name: "logs and figures", Script: mesh + retry + "skein logs server | grep listening; retry skein top pod server"},
		{Name: "a worker gets another address and port", Script: mesh + retry + ask + nat("198.19.0.2") + "skein lab move w1; ask p1 server; ask w2 server; retry skein logs server"},
		{Name: "a full peer is refused", Script: "if skein lab up --peers 2 2>said; then false; fi; cat said; grep -q 'a full peer cannot be behind NAT' said"},
		{Name: "a worker dies", Script: mesh + retry + "skein lab kill w2; dead() { skein get node w2 | grep NotReady; }; retry dead; skein get node w1 | grep ' Ready'"},
		{Name: "what was said", Always: true, Script: "grep -E 'WARN|ERROR' /var/lib/skein-lab/*/skein.log | tail -n 30 | cut -c1-400"},
	}
	boot(t, g)
}
