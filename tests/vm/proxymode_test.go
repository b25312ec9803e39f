//go:build linux && vm

package vm_test

import (
	"testing"

	"k8s.io/client-go/util/cert"

	"skein.dev/skein/tests/vm"
)

// The suite of services passes with IPVS, by real packets.
func TestVMServicesWithIPVS(t *testing.T) {
	runPackageTests(t, map[string]string{"network/ipvs": "", "network": "TestIPVS"})
}

// One peer starts on a kernel without nftables. When the modules are there it goes through all
// modes of the proxy while its pods run.
func TestVMPeerInEachProxyMode(t *testing.T) {
	m := bootServer(t, vm.Spec{Files: vm.Files{
		"/web.yaml": {From: "tests/vm/testdata/web.yaml"}, "/closed.yaml": {From: "tests/vm/testdata/closed.yaml"},
		"/etc/modprobe.d/missing.conf": withoutModules("nf_tables", "ip_vs"),
		// From a pod: a request to the Service, and one to the API's.
		"/usr/local/bin/ask":    {Text: "#!/bin/sh\npod=$(pidof tail) && timeout 5 nsenter -t $pod -n wget -qO- http://10.96.0.80/passwd | grep -q root\n"},
		"/usr/local/bin/askapi": {Text: "#!/bin/sh\ntimeout 30 nsenter -t $(pidof tail) -n skein get --raw /livez --server https://10.96.0.1\n"},
	}})
	serves := func(mode string) string {
		return "try sh -c 'wget -qO- http://127.0.0.1:10249/proxyMode | grep -x " + mode + "'; try ask; try askapi; " +
			"for at in 10.96.0.80 10.77.0.1:30080; do timeout 10 wget -qO- http://$at/passwd | grep -q root; done; "
	}
	restart := func(mode string) string { return "skein stop; skein start --detach --proxy-mode " + mode + "; " }
	const (
		noIPVS      = "if grep TCP /proc/net/ip_vs || ip rule | grep '^83[01]:'; then false; fi; "
		noUserspace = "if ip link show skein-svc || ip rule | grep '^832:'; then false; fi; "
	)
	runSteps(m, []step{
		{"up without nftables", "skein up --detach --name guest --address 10.77.0.1 >said 2>&1 || true; cat said; grep -q 'warning: the kernel has no nftables' said; " +
			"skein image import /images/*.tar; try sh -c 'skein apply --validate=false -f /web.yaml'; " + serves("userspace") +
			"try sh -c 'skein status | grep \"in user space\"'"},
		{"a policy does not go unnoticed", "skein apply --validate=false -f /closed.yaml; " +
			"try sh -c 'skein get events | grep \"NetworkPolicyNotEnforced *pod/web\"'; try sh -c 'skein get pod late | grep CreateContainerError'; " +
			"if grep -E 'level=(WARN|ERROR).*component=(network|policies)' /var/lib/skein/skein.log; then false; fi"},
		{"ipvs", "rm /etc/modprobe.d/missing.conf; " + restart("auto") + "try sh -c 'skein get pod late | grep 1/1'; cat /proc/net/ip_vs; grep -q 'TCP  0A600050:0050' /proc/net/ip_vs; " +
			"if ask; then false; fi; skein delete networkpolicy closed; " + serves("ipvs") + noUserspace + "nft list table ip skein-services >/dev/null; " +
			"if skein status | grep 'in user space'; then false; fi"},
		{"nftables", restart("nftables") + serves("nftables") + noIPVS},
		{"userspace beside nftables", restart("userspace") + serves("userspace") + "if nft list tables | grep skein-services; then false; fi"},
		{"reset", restart("ipvs") + serves("ipvs") + "skein reset --yes; " + noIPVS + noUserspace + "[ -z \"$(nft list tables)\" ]"},
	})
}

// Two peers that were given no mode take IPVS. Clients outside reach examples/shop, a load balancer and the
// API at addresses that move; its policy holds.
func TestVMTheWayInWithIPVS(t *testing.T) {
	chain, key, err := cert.GenerateSelfSignedCertKey("shop.example", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	files := vm.Files{"/crt": {Text: string(chain)}, "/key": {Text: string(key)}}
	for _, name := range []string{"1-address", "2-services", "3-ingress", "4-policy"} {
		files["/shop/"+name+".yaml"] = vm.File{From: "examples/shop/" + name + ".yaml"}
	}
	m := bootServer(t, vm.Spec{Memory: 3072, Files: files})
	// Six times, so that each endpoint is drawn.
	const ask = mesh + "once() { want=$1; shift; nsenter -n/var/lib/skein-lab/ns/fabric curl -sSkm 10 \"$@\" | grep $want; }; " +
		"ask() { try once \"$@\"; for i in 1 2 3 4 5 6; do once \"$@\"; done; }; "
	const shop = "--resolve shop.example:443:198.18.0.210 https://shop.example"
	runSteps(m, []step{
		{"up", "skein lab up --peers 2 --set monitoring=false,logging=false --images /images; " +
			"for p in p1 p2; do skein lab exec $p -- curl -s http://127.0.0.1:10249/proxyMode | grep -x ipvs; done"},
		{"the shop", mesh + "try skein apply --validate=false -f /shop; skein -n shop create secret tls shop --cert /crt --key /key; " +
			"skein setting change vip 198.18.0.220; skein -n shop expose deployment catalog --name own --type LoadBalancer --port 8081 --target-port 8080; " +
			"skein -n shop wait --for=condition=Ready pods --all --timeout=5m"},
		{"its Ingress", ask + "ask catalog- " + shop + "/; ask reservation- " + shop + "/reservation/7"},
		{"a load balancer", ask + "ask catalog- http://198.18.0.12:8081; " +
			"skein lab exec p2 -- cat /proc/net/ip_vs >fronts; grep 0A600001:01BB fronts; if grep 'TCP  C612' fronts; then false; fi"},
		{"the API", ask + "ask ok https://198.18.0.220:6443/livez"},
		{"the policy", mesh + "skein -n shop exec intruder -- sh -c 'timeout 3 wget -qO- http://catalog; echo status $?' | grep 'status 143'"},
	})
}
