//go:build linux && vm

package vm_test

import (
	"regexp"
	"strings"
	"testing"

	"skein.dev/skein/tests/vm"
)

const (
	enableUFW = "ufw allow 22/tcp; ufw --force enable"
	// hasNoRulesOfSkein fails if any table or zone still names Skein, its links or its ranges.
	hasNoRulesOfSkein = `not grep -iE 'skein|skp|10\.244\.' <(nft list ruleset 2>&1)`
)

// checkStillClosed proves that the firewall is on and that Skein has not opened the API to strangers.
func (m *server) checkStillClosed() {
	m.t.Helper()
	m.Run("curl -fsk https://" + m.Address + ":6443/livez")
	if out, err := m.askFromOutside("6443", "--connect-timeout", "10"); err == nil || strings.Contains(out, "400") {
		m.t.Errorf("a stranger reaches the API through the firewall: %s", out)
	}
}

// ufw is switched on while pods run, and is on at the next boot.
func TestVMStockWithUFW(t *testing.T) {
	m := bootServer(t, vm.Spec{System: withPackages("ufw")})
	m.up()
	m.Run(enableUFW)
	m.checkTraffic()
	m.checkStillClosed()
	m.Run("ufw reload; ufw status verbose; iptables -S >/dev/null; skein check; skein status")
	m.checkTraffic()
	m.Reboot()
	m.checkTraffic()
	m.Run("skein reset --yes; " + hasNoRulesOfSkein + "; ufw status | grep -x 'Status: active'")
}

func TestVMStockWithFirewalld(t *testing.T) {
	m := bootServer(t, vm.Spec{System: withPackages("firewalld")})
	m.Run("firewall-cmd --state")
	m.up()
	m.checkTraffic()
	m.checkStillClosed()
	m.Run("firewall-cmd --reload; skein check; skein status")
	m.checkTraffic()
	m.Run("skein reset --yes; " + hasNoRulesOfSkein + "; firewall-cmd --state")
}

// The first machine has ufw and the second firewalld. The administrator runs what Skein prints, and no more.
func TestVMStockJoinThroughFirewalls(t *testing.T) {
	n, system := newNetwork(t), withPackages("ufw")
	first := bootServerIn(t, n, vm.Spec{System: system, SharedClock: true})
	second := bootServerIn(t, n, vm.Spec{System: withPackages("firewalld"), SharedClock: true})
	first.Run(enableUFW + "; skein up --detach")
	token, err := first.Try("skein token create --quiet 2>/dev/null")
	if err != nil {
		t.Fatal(err)
	}
	advice := regexp.MustCompile("`((?:ufw|firewall-cmd) [^`]*)`")
	for _, m := range []*server{first, second} {
		for _, command := range advice.FindAllStringSubmatch(m.Run("skein check"), -1) {
			m.Run(command[1])
		}
	}
	second.Run("echo " + token + " | skein join " + first.Address + " --token-file - --detach")
	first.Run(`try skein image import /images/*.tar; on() { echo '{"spec":{"nodeName":"'$1'"}}'; }
		for m in guest1 guest2; do
			skein run $m --image skein.dev/examples/busybox:1 --overrides $(on $m) --command -- httpd -f -p 80 -h /etc; skein expose pod $m --port 80
		done
		try skein exec guest1 -- timeout 10 wget -qO- http://guest2/hostname; try skein exec guest2 -- timeout 10 wget -qO- http://guest1/hostname
		` + isHealthy + "skein status")
}

// runDockerContainer starts a container with a published port, which the test then asks.
const runDockerContainer = `docker load -qi /images/hello.tar; docker run -d --restart always --name web -p 8088:8080 skein.dev/examples/hello:v1
	try curl -fs http://127.0.0.1:8088`

// dockerWorks fails if Docker speaks to Skein's containerd, or has lost its container or its own engine.
const dockerWorks = `try curl -fs http://127.0.0.1:8088; docker restart -t 0 web; try curl -fs http://127.0.0.1:8088
	[ "$(ctr namespaces list -q)" = moby ]`

func TestVMStockWithDockerInstalledBefore(t *testing.T) {
	m := bootServer(t, vm.Spec{System: withPackages("docker.io")})
	m.Run("iptables -S FORWARD | grep -x -- '-P FORWARD DROP'; " + runDockerContainer)
	m.up()
	m.checkTraffic()
	m.Run("systemctl restart docker; " + dockerWorks)
	m.checkTraffic()
	m.Run("skein reset --yes; " + hasNoRulesOfSkein + "; " + dockerWorks)
}

func TestVMStockWithDockerInstalledAfter(t *testing.T) {
	m := bootServer(t, vm.Spec{System: vm.System{Setup: "apt-get install -qy --no-install-recommends --download-only docker.io"}})
	m.up()
	m.Run("DEBIAN_FRONTEND=noninteractive dpkg --install /var/cache/apt/archives/*.deb >/dev/null; " + runDockerContainer)
	m.checkTraffic()
	m.Run("skein stop --all; " + dockerWorks + "; skein start --detach; " + dockerWorks)
	m.Reboot()
	m.checkTraffic()
	m.Run(dockerWorks + "; skein reset --yes; " + dockerWorks)
}
