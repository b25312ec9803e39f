//go:build linux && vm

package vm_test

import (
	"path/filepath"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"skein.dev/skein/tests/vm"
)

// ipvsModules returns the kernel modules of --proxy-mode=ipvs.
func ipvsModules() []string { return []string{"ip_vs", "ip_vs_rr"} }

// The suite of services passes with IPVS, by real packets.
func TestVMServicesWithIPVS(t *testing.T) {
	runInGuest(t, packageTests{pkg: "./network/ipvs", modules: append(ipvsModules(), "nlmon")})
	runInGuest(t, packageTests{pkg: "./network", run: "TestIPVS", modules: ipvsModules()})
}

// One peer starts on a kernel without nftables. When the modules are there it goes through all
// modes of the proxy while its pods run.
func TestVMPeerInEachProxyMode(t *testing.T) {
	g := newGuest(t)
	g.Memory, g.Within = 3072, 20*time.Minute
	later, err := g.Kernel.Modules(append(g.Modules, ipvsModules()...)...)
	if err != nil {
		t.Fatal(err)
	}
	g.Modules = []string{"overlay", "veth", "vxlan", "dummy"}
	skein, load := program(t), ""
	for _, path := range later {
		load += "insmod /later/" + filepath.Base(path) + " 2>/dev/null || true; " // some are loaded already
	}
	g.Fill = func(r *vm.Tree) {
		r.File("bin/skein", skein)
		r.Program("nft", "/")
		r.File("images/busybox.tar", need(t, "build/images/busybox.tar"))
		for _, name := range []string{"web", "closed"} {
			r.File(name+".yaml", filepath.Join(root(t), "tests", "vm", "testdata", name+".yaml"))
		}
		for _, path := range later {
			r.File("later/"+filepath.Base(path), path)
		}
		r.Bytes("bin/try", 0o755, []byte("#!/bin/sh\nfor i in $(seq 60); do if sh -c \"$1\"; then exit; fi; sleep 2; done; exit 1\n"))
		// From a pod: a request to the Service, and one to the API's.
		r.Bytes("bin/ask", 0o755, []byte("#!/bin/sh\npod=$(pidof tail) && timeout 5 nsenter -t $pod -n wget -qO- http://10.96.0.80/passwd | grep -q root\n"))
		r.Bytes("bin/askapi", 0o755, []byte("#!/bin/sh\ntimeout 30 nsenter -t $(pidof tail) -n skein get --raw /livez --server https://10.96.0.1\n"))
	}
	serves := func(mode string) string {
		return "try 'wget -qO- http://127.0.0.1:10249/proxyMode | grep -x " + mode + "'; try ask; try askapi; " +
			"for at in 10.96.0.80 10.77.0.1:30080; do timeout 10 wget -qO- http://$at/passwd | grep -q root; done; "
	}
	restart := func(mode string) string { return "skein stop; skein start --detach --proxy-mode " + mode + "; " }
	const (
		noIPVS      = "if grep TCP /proc/net/ip_vs || ip rule | grep '^83[01]:'; then false; fi; "
		noUserspace = "if ip link show skein-svc || ip rule | grep '^832:'; then false; fi; "
	)
	g.Steps = []vm.Step{
		{Name: "network", Script: "ip link set lo up; ip link add eth0 type dummy; ip addr add 10.77.0.1/24 dev eth0; " +
			"ip link set eth0 up; ip route add default via 10.77.0.254"},
		{Name: "up without nftables", Script: "skein up --detach --name guest --address 10.77.0.1 >said 2>&1 || true; cat said; grep -q 'warning: the kernel has no nftables' said; " +
			"skein image import /images/*.tar; try 'skein apply --validate=false -f /web.yaml'; " + serves("userspace") +
			"try 'skein status | grep \"in user space\"'"},
		{Name: "a policy does not go unnoticed", Script: "skein apply --validate=false -f /closed.yaml; " +
			"try 'skein get events | grep \"NetworkPolicyNotEnforced *pod/web\"'; try 'skein get pod late | grep CreateContainerError'; " +
			"if grep -E 'level=(WARN|ERROR).*component=(network|policies)' /var/lib/skein/skein.log; then false; fi"},
		{Name: "ipvs", Script: load + restart("auto") + "try 'skein get pod late | grep 1/1'; cat /proc/net/ip_vs; grep -q 'TCP  0A600050:0050' /proc/net/ip_vs; " +
			"if ask; then false; fi; skein delete networkpolicy closed; " + serves("ipvs") + noUserspace + "nft list table ip skein-services >/dev/null; " +
			"if skein status | grep 'in user space'; then false; fi"},
		{Name: "nftables, beside a firewall", Script: "nft 'table inet wall { chain in { type filter hook input priority 0; }; }'; " + restart("auto") + "nft delete table inet wall; " + serves("nftables") + noIPVS},
		{Name: "userspace beside nftables", Script: restart("userspace") + serves("userspace") + "if nft list tables | grep skein-services; then false; fi"},
		{Name: "reset", Script: restart("ipvs") + serves("ipvs") + "cp /var/lib/skein/skein.log /tmp; skein reset --yes; " + noIPVS + noUserspace + "[ -z \"$(nft list tables)\" ]"},
		{Name: "what was said", Always: true, Script: "grep -hv level=INFO /tmp/skein.log /var/lib/skein/skein.log | tail -n 40 | cut -c1-600; skein get pods,events | tail -n 40 || true"},
	}
	boot(t, g)
}

// Two peers that were given no mode take IPVS. Clients outside reach examples/shop, a load balancer and the
// API at addresses that move; its policy holds.
func TestVMTheWayInWithIPVS(t *testing.T) {
	g := newGuest(t)
	g.Memory, g.Within, g.OwnTime, g.Modules = 3072, 40*time.Minute, true, append(g.Modules, ipvsModules()...)
	chain, key, err := cert.GenerateSelfSignedCertKey("shop.example", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	g.Fill = func(r *vm.Tree) {
		r.File("bin/skein", program(t))
		r.Program("curl", "/")
		r.Bytes("crt", 0o600, chain)
		r.Bytes("key", 0o600, key)
		for _, image := range []string{"hello", "busybox"} {
			r.File("images/"+image+".tar", need(t, "build/images/"+image+".tar"))
		}
		for _, name := range []string{"1-address", "2-services", "3-ingress", "4-policy"} {
			r.File("shop/"+name+".yaml", need(t, "examples/shop/"+name+".yaml"))
		}
	}
	// Six times, so that each endpoint is drawn.
	const ask = mesh + retry + "once() { want=$1; shift; nsenter -n/var/lib/skein-lab/ns/fabric curl -sSkm 10 \"$@\" | grep $want; }; " +
		"ask() { retry once \"$@\"; for i in 1 2 3 4 5 6; do once \"$@\"; done; }; "
	const shop = "--resolve shop.example:443:198.18.0.210 https://shop.example"
	g.Steps = []vm.Step{
		{Name: "up", Script: "ip link set lo up; skein lab up --peers 2 --set monitoring=false,logging=false --images /images; " +
			"for p in p1 p2; do skein lab exec $p -- curl -s http://127.0.0.1:10249/proxyMode | grep -x ipvs; done"},
		{Name: "the shop", Script: mesh + retry + "retry skein apply --validate=false -f /shop; skein -n shop create secret tls shop --cert /crt --key /key; " +
			"skein setting change vip 198.18.0.220; skein -n shop expose deployment catalog --name own --type LoadBalancer --port 8081 --target-port 8080; " +
			"skein -n shop wait --for=condition=Ready pods --all --timeout=5m"},
		{Name: "its Ingress", Script: ask + "ask catalog- " + shop + "/; ask reservation- " + shop + "/reservation/7"},
		{Name: "a load balancer", Script: ask + "ask catalog- http://198.18.0.12:8081; " +
			"skein lab exec p2 -- cat /proc/net/ip_vs >fronts; grep 0A600001:01BB fronts; if grep 'TCP  C612' fronts; then false; fi"},
		{Name: "the API", Script: ask + "ask ok https://198.18.0.220:6443/livez"},
		{Name: "the policy", Script: mesh + "skein -n shop exec intruder -- sh -c 'timeout 3 wget -qO- http://catalog; echo status $?' | grep 'status 143'"},
		{Name: "what was said", Always: true, Script: "grep -E 'WARN|ERROR' /var/lib/skein-lab/*/skein.log | tail -n 30 | cut -c1-400"},
	}
	boot(t, g)
}
