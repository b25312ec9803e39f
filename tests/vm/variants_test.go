//go:build linux && vm

package vm_test

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"

	"skein.dev/skein/tests/vm"
)

func TestVMStockWithNetworkManager(t *testing.T) {
	m := bootServer(t, vm.Spec{System: withPackages("network-manager"), Files: vm.Files{
		"/etc/netplan/90-renderer.yaml": {Text: "network: {version: 2, renderer: NetworkManager}\n"},
	}})
	m.Run("nmcli -t device | grep ^eth0:ethernet:connected")
	m.up()
	m.checkTraffic()
	m.Run("systemctl restart NetworkManager; nm-online -s; nmcli connection up netplan-lan; nmcli device")
	m.checkTraffic()
}

// dnsmasq listens on all addresses, as it does for Pi-hole, whose installer also takes the port from systemd-resolved.
func TestVMStockWithAResolverOnPort53(t *testing.T) {
	m := bootServer(t, vm.Spec{System: withPackages("dnsmasq"), Files: vm.Files{
		"/etc/systemd/resolved.conf.d/stub.conf": {Text: "[Resolve]\nDNSStubListener=no\nDNS=10.77.0.1\n"},
		"/etc/dnsmasq.d/home.conf":               {Text: "no-resolv\naddress=/printer.home.example/" + vm.Gateway + "\n"},
	}})
	const resolves = "try skein exec client -- timeout 10 wget -qO- http://printer.home.example:8000"
	m.Run("ss -Hlun | grep -F 0.0.0.0:53")
	m.up()
	m.checkTraffic()
	m.Run(resolves + "; systemctl restart dnsmasq; " + resolves) // it also starts after Skein
	m.checkTraffic()
}

// countingProxy serves one image as the registry of any host, and notes the hosts that it is asked for.
type countingProxy struct {
	registry http.Handler

	mu    sync.Mutex // guards the field below
	hosts []string
}

func (p *countingProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	if !slices.Contains(p.hosts, r.Host) {
		p.hosts = append(p.hosts, r.Host)
	}
	p.mu.Unlock()
	if r.Method == http.MethodConnect {
		http.Error(w, "refused", http.StatusForbidden)
		return
	}
	p.registry.ServeHTTP(w, r)
}

// Only pulls go to the proxy: not the calls to the peer, to a webhook or of a probe.
func TestVMStockWithAProxy(t *testing.T) {
	const (
		settings = "HTTPS_PROXY=http://127.0.0.1:3128\nHTTP_PROXY=http://127.0.0.1:3128\n"
		inside   = `{apiVersion: v1, kind: Pod, metadata: {name: pulled}, spec: {containers: [{name: c, image: registry.example/app:1,
  readinessProbe: {grpc: {port: 9000}, periodSeconds: 3}}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: hook}, webhooks: [{name: hook.example.org,
  sideEffects: None, admissionReviewVersions: [v1], clientConfig: {service: {namespace: default, name: hello, port: 80}},
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [podtemplates]}]}]}`
		template = `{apiVersion: v1, kind: PodTemplate, metadata: {name: t}, template: {spec: {containers: [{name: c, image: c}]}}}`
	)
	m := bootServer(t, vm.Spec{Files: vm.Files{
		"/etc/default/skein": {Text: settings}, "/etc/environment": {Text: settings}, "/inside.yaml": {Text: inside}, "/template.yaml": {Text: template},
	}})
	proxy := &countingProxy{registry: newRegistry(t, "app")}
	serve(t, m.network, 3128, proxy)
	forward := m.network.Command(t.Context(), append(m.SSH("-O", "forward", "-R", "127.0.0.1:3128:"+vm.Gateway+":3128"), m.Address)...)
	if out, err := forward.CombinedOutput(); err != nil {
		t.Fatalf("bring the proxy to the guest's loopback: %v\n%s", err, out)
	}
	m.Run("env | grep HTTPS_PROXY")
	m.up()
	m.checkTraffic()
	m.Run(allowPlainHTTP("registry.example") + `; skein apply -f /inside.yaml
		probed() { skein get events | grep 'Readiness probe failed'; }; try probed
		hooked() { skein create --dry-run=server -f /template.yaml 2>&1 | grep 'failed calling webhook'; }; try hooked
		skein logs deployment/hello; skein top node || true; skein snapshot key >key; skein snapshot save backup --key-file key`)
	proxy.mu.Lock()
	defer proxy.mu.Unlock()
	if want := []string{"registry.example"}; !slices.Equal(proxy.hosts, want) {
		t.Errorf("the proxy was asked for %v, want %v", proxy.hosts, want)
	}
}

func TestVMStockWithAStrictUmaskAndFewOpenFiles(t *testing.T) {
	const pod = `{apiVersion: v1, kind: ConfigMap, metadata: {name: conf}, data: {key: value}}
---
{apiVersion: v1, kind: Pod, metadata: {name: user}, spec: {securityContext: {runAsUser: 1000},
  volumes: [{name: conf, configMap: {name: conf, items: [{key: key, path: sub/key}]}}],
  containers: [{name: c, image: "skein.dev/examples/busybox:1", command: [sleep, infinity], volumeMounts: [{name: conf, mountPath: /conf}]}]}}`
	m := bootServer(t, vm.Spec{Files: vm.Files{"/user.yaml": {Text: pod}}})
	m.Run("umask 077; ulimit -n 1024; skein up --detach")
	m.Run(deployExample)
	m.Run(`skein apply -f /user.yaml; skein wait --for=condition=Ready pod/user --timeout 5m
		skein exec user -- sh -exc 'cat /etc/hosts /etc/resolv.conf /conf/sub/key; [ $(ulimit -n) = 1048576 ]; [ $(umask) = 0022 ]'`)
	m.checkTraffic()
}

func TestVMStockWithCapitalsInTheHostName(t *testing.T) {
	m := bootServer(t, vm.Spec{Name: "DESKTOP-4Q7"})
	m.Run("hostname | grep -x DESKTOP-4Q7")
	m.up()
	m.Run("skein get node desktop-4q7")
	m.checkTraffic()
}

// The container is what Proxmox makes by default: root is no root outside, and nesting is on.
func TestVMStockInAnUnprivilegedLXCContainer(t *testing.T) {
	const (
		root  = "/var/lib/lxc/box/rootfs"
		setup = `apt-get install -qy --no-install-recommends lxc lxcfs uidmap dnsmasq-base iptables mmdebstrap gpg; mkdir -p /var/lib/lxc/box
			mmdebstrap --mode=root --variant=apt --include=systemd-sysv,dbus,iproute2,curl bookworm ` + root + ` /etc/apt/sources.list
			echo box >` + root + `/etc/hostname; echo nameserver 10.0.3.1 >` + root + `/etc/resolv.conf
			echo 127.0.0.1 localhost >` + root + `/etc/hosts
			echo root:100000:65536 | tee -a /etc/subuid >>/etc/subgid`
		config = `lxc.include = /usr/share/lxc/config/common.conf
lxc.include = /usr/share/lxc/config/userns.conf
lxc.idmap = u 0 100000 65536
lxc.idmap = g 0 100000 65536
lxc.apparmor.profile = generated
lxc.apparmor.allow_nesting = 1
lxc.mount.auto = proc:mixed sys:rw
lxc.rootfs.path = dir:` + root + `
lxc.rootfs.options = idmap=container
lxc.uts.name = box
lxc.net.0.type = veth
lxc.net.0.link = lxcbr0
lxc.net.0.flags = up
lxc.net.0.ipv4.address = 10.0.3.2/24
lxc.net.0.ipv4.gateway = 10.0.3.1
`
	)
	files := vm.Files{"/var/lib/lxc/box/config": {Text: config}}
	for path, f := range listSkeinFiles() {
		files[root+path] = f
	}
	m := bootServer(t, vm.Spec{System: vm.System{Setup: setup}, Files: files})
	const inside = `skein() { lxc-attach -n box --clear-env -v HOME=/root -- sh -c "/usr/local/bin/skein $*" | cat; return ${PIPESTATUS[0]}; }; `
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := m.Try(fmt.Sprintf("lxc-attach -n box -- bash -c '%s' 2>&1 | cat", describeFailure))
			t.Log(out)
		}
	})
	m.Run(`lxc-start -n box; try lxc-attach -n box -- systemctl enable --quiet skein; lxc-attach -n box -- cat /proc/self/uid_map | grep 100000`)
	m.Run(inside + `skein check; skein up --detach; skein image import '/images/*.tar'; skein apply -f /hello
		skein rollout status deployment/hello --timeout 10m; try skein exec client -- timeout 10 wget -qO- http://hello
		try skein exec client -- timeout 10 wget -qO- ` + outsideURL + `; ` + isHealthy)
}

func TestVMStockWithSELinuxEnforcing(t *testing.T) {
	const relabel = "setfiles -F /etc/selinux/default/contexts/files/file_contexts"
	system := withPackages("selinux-basics selinux-policy-default auditd")
	m := bootServer(t, vm.Spec{System: system, Kernel: "security=selinux"})
	m.Run(relabel + " /; sed -i 's/^SELINUX=.*/SELINUX=enforcing/' /etc/selinux/config")
	m.Reboot()
	m.Run("getenforce | grep -x Enforcing; id -Z")
	m.up()
	m.checkTraffic()
	m.Reboot() // systemd starts the peer in another domain than a shell does
	m.Run("getenforce | grep -x Enforcing")
	m.checkTraffic()
}

// The release's package for arm64 runs a pod that answers.
func TestVMStockOnARM64(t *testing.T) {
	release := vm.Shell(t, `provision/deps.sh release arm64; dir=build/vm/arm64-$(git rev-parse HEAD)
		[ -e $dir/SHA256SUMS ] || { rm -rf $dir; provision/release.sh $dir HEAD arm64; }; echo $dir`)
	hello := vm.Shell(t, `CGO_ENABLED=0 GOARCH=arm64 go build -o "$1/hello" ./examples/images/hello; echo "$1/hello"`, t.TempDir())
	image := newImage(t, "arm64", map[string][]byte{"hello": readFile(t, hello)}, "/hello")
	m := vm.NewNetwork(t).Boot(t, vm.Spec{System: vm.System{Arch: "arm64"}, Files: vm.Files{
		"/root/install.sh": {From: release + "/install.sh"}, "/root/skein-arm64.deb": {From: release + "/skein-arm64.deb"},
		"/root/hello.tar": saveImage(t, "hello:1", image),
	}})
	m.Run("uname -m | grep -x aarch64; sh install.sh; skein check; skein up --detach")
	m.Run(`skein image import hello.tar; skein run hello --image hello:1; skein expose pod hello --port 80 --target-port 8080
		try curl -fsm 10 http://$(skein get service hello -o jsonpath={.spec.clusterIP}); ` + isHealthy)
}
