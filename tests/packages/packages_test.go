//go:build packages

package packages_test

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"testing"
	"time"
)

const (
	isHealthy = `skein status -o json | grep -q '^  "healthy": true'`
	isWatched = "systemctl is-active --quiet skein"
	// listContainers prints which containers of examples/hello run, and since when.
	listContainers = "skein get pods -l app=hello -o jsonpath='{..containerID}'"
)

func TestAReleaseIsCheckedInstalledAndWatched(t *testing.T) {
	from := release(t, "HEAD")
	host(t, "cd %s; sha256sum -c SHA256SUMS; rpm -qlp skein-%[2]s.rpm | grep -x /usr/lib/systemd/system/skein.service; rpm -K --nosignature skein-%[2]s.rpm", from, runtime.GOARCH)
	m := bootMachines(t, 1)[0]
	m.receive("/root", from+"/*.airgap.tar")
	m.run("tar -xf *.tar; mkdir bad; for f in skein/*.deb; do { cat $f; echo; } >bad/${f#*/}; done")
	m.refuses("sh skein/install.sh bad", "damaged")
	m.run("! dpkg -s skein && sh skein/install.sh && systemd-analyze verify --man=no skein.service && skein check")
	m.refuses("sh skein/install.sh --plain", "/usr/bin/skein is there")
	m.run("systemctl start skein; sleep 1; ! systemctl is-failed --quiet skein") // as at a boot before `up`
	m.run("skein up --detach")
	m.await(isWatched)
	t.Log("the service's own process:", m.run("grep VmRSS /proc/$(systemctl show -P MainPID skein)/status"))

	t.Log("the image runs, by a manifest")
	m.run(`image=$(skein image import skein/images/*.oci.tar | grep skein.dev/skein)
		skein run version --image $image --restart Never --dry-run=client -o yaml -- version -o json >/etc/skein/manifests/version.yaml`)
	m.await("skein logs version | grep -q " + runtime.GOARCH)
	m.run("rm /etc/skein/manifests/*")

	for restarts, signal := range []string{"KILL", "STOP"} { // the second is for the unit's watchdog
		t.Log("guard and daemon both get SIG" + signal)
		m.run("cat /sys/fs/cgroup/pids/skein/guard/cgroup.procs /sys/fs/cgroup/pids/skein/daemon/cgroup.procs /sys/fs/cgroup/skein/guard/cgroup.procs /sys/fs/cgroup/skein/daemon/cgroup.procs 2>/dev/null | xargs sh -c 'kill -" + signal + ` "$@"' sh`)
		m.await(fmt.Sprintf("[ $(systemctl show -P NRestarts skein) -gt %d ] && %s", restarts, isHealthy))
	}

	t.Log("a stop by hand is no failure, and a start by hand is watched")
	m.run("skein stop")
	m.await("[ $(systemctl show -P ActiveState skein) = inactive ]")
	m.run("echo HTTPS_PROXY=http://proxy.invalid >/etc/default/skein; skein start --detach; grep -q proxy.invalid /run/skein/guard.json")
	m.await(isWatched)
	m.run("echo nonsuch: 1 >>/etc/skein/config.yaml")
	m.refuses("sh skein/install.sh", "was not restarted")
	m.run(isHealthy + "; sed -i /nonsuch/d /etc/skein/config.yaml; dpkg --configure skein")
	m.run("systemctl stop skein; [ ! -e /run/skein/guard.sock ]; systemctl start skein")
	m.await(isHealthy)

	t.Log("the profile of examples/cis passes, and runs")
	m.refuses("skein check --cis", "--profiling=false")
	m.receive("/etc/skein", "examples/cis/*")
	m.run("chmod go= /etc/skein/*.yaml; systemctl restart skein; skein check --cis")
	m.await(isHealthy + " && grep -q . /var/lib/skein/audit.log")
	m.refuses("skein run root --image x --privileged", "violates PodSecurity")

	m.refuses("dpkg --remove skein", "this machine is a peer")
	m.run(isWatched + "; skein reset --yes; dpkg --purge skein")
}

func TestThePlainFilesAreInstalledFromAURL(t *testing.T) {
	from := release(t, "HEAD")
	m := bootMachines(t, 1)[0]
	m.receive("/srv", from+"/install.sh "+from+"/*.tar.gz $(command -v busybox)")
	m.run("/srv/busybox httpd -p 127.0.0.1:8000 -h /srv >/dev/null 2>&1; cp /srv/install.sh .")
	m.refuses("sh install.sh --plain http://127.0.0.1:8000/nowhere", "cannot get")
	m.run("sh install.sh --plain http://127.0.0.1:8000; [ $(command -v skein) = /usr/local/bin/skein ]; skein up --detach")
	m.await(isWatched)
	m.reboot()
	m.await(isHealthy)
}

// Debian's rpm stands in for that of the systems which the package is for.
func TestTheRPMIsInstalledAndRemoved(t *testing.T) {
	from := release(t, "HEAD")
	m := bootMachines(t, 1)[0]
	m.receive("/root", from+"/install.sh "+from+"/*.rpm")
	host(t, `cp -Lrn --parents /usr/bin/rpm /usr/lib/rpm $(ldd /usr/bin/rpm | grep -o '/lib/[^ ]*') %s || true`, m.root)
	m.run(`rm /etc/debian_version; printf '#!/bin/sh\nexec /usr/bin/rpm --force-debian "$@"\n' >/usr/local/bin/rpm; chmod +x /usr/local/bin/rpm`)
	m.run("mkdir -p /etc/rpm; echo '%_pkgverify_level all' >/etc/rpm/macros") // the default from RPM 6 on
	m.refuses("rpm --upgrade *.rpm", "no signature")
	m.run("sh install.sh; systemctl is-enabled skein; skein up --detach")
	m.await(isWatched)
	m.refuses("rpm --erase skein", "this machine is a peer")
	m.run("skein reset --yes; rpm --erase skein; [ ! -e /usr/bin/skein ]")
}

// A client asks a Service by its name, ten times a second, until the file stop is there.
const asker = `n=0; lost=0; until [ -e /dev/shm/stop ]; do n=$((n+1)); timeout 10 wget -qO- http://hello | grep -q hello- || lost=$((lost+1)); usleep 100000; done; echo lost $lost of $n`

func TestAnUpgradeOfThePackagesAndBackLosesNoRequest(t *testing.T) {
	before, after := release(t, cmp.Or(os.Getenv("FROM"), "HEAD~1")), release(t, "HEAD")
	all := bootMachines(t, 3)
	first := all[0]
	for _, m := range all {
		m.receive("/root/before", before+"/install.sh "+before+"/*.deb")
		m.receive("/root/after", after+"/install.sh "+after+"/*.deb")
		m.run("sh before/install.sh")
	}
	first.receive("/root", after+"/*.airgap.tar")
	first.run("skein up --detach; tar -xf *.tar")
	for _, m := range all[1:] {
		m.run(fmt.Sprintf("echo %s | skein join %s --token-file - --detach", first.run("skein token create --quiet"), first.address))
	}
	first.run("skein image import skein/images/hello*.tar skein/images/busybox*.tar; skein apply -f skein/examples/hello")
	first.run("skein rollout status deploy/hello; skein wait --for=condition=Ready pod/client --timeout 2m")
	first.await("skein exec client -- wget -qO- http://hello && " + isHealthy)
	containers := first.run(listContainers)
	first.run("skein exec client -- sh -c '(" + asker + ") >/dev/shm/result 2>&1 &'")
	for _, to := range []string{"after", "before"} {
		begin := time.Now()
		for _, m := range all {
			m.run("sh " + to + "/install.sh")
			m.await(isHealthy + " && skein get node " + m.name + " | grep -F $(skein --version | cut -d' ' -f2)")
		}
		t.Logf("all run %s after %v", first.run("skein --version"), time.Since(begin).Round(time.Second))
	}
	first.run("skein exec client -- touch /dev/shm/stop")
	first.await("skein exec client -- grep lost /dev/shm/result")
	result := first.run("skein exec client -- cat /dev/shm/result")
	if t.Log(result); !regexp.MustCompile(`^lost 0 of \d\d+$`).MatchString(result) {
		t.Error("requests were lost, or none made")
	}
	if now := first.run(listContainers); now != containers {
		t.Errorf("containers %s, before %s", now, containers)
	}

	t.Log("all machines lose their power, and come back by themselves")
	for _, m := range all {
		m.cutPower()
	}
	for _, m := range all {
		m.boot()
	}
	first.await(isHealthy + " && skein exec client -- wget -qO- http://hello")
}

// These are the commands of the Vagrantfile.
func TestProvisionedMachinesJoinRebootAndUpgrade(t *testing.T) {
	before, after := release(t, cmp.Or(os.Getenv("FROM"), "HEAD~1")), release(t, "HEAD")
	all := bootMachines(t, 2)
	first, second := all[0], all[1]
	program := "/skein-" + runtime.GOARCH
	provision := func(m *machine) string {
		m.receive("/root", before+program+" provision/peer.sh provision/package/skein.service")
		return "SKEIN_BINARY=/root" + program + " SKEIN_ADDRESS=" + m.address + " ./peer.sh "
	}
	first.run(provision(first) + "up")
	second.run("echo " + first.run("./peer.sh token 2>/dev/null") + " | " + provision(second) + "join " + first.address)
	second.await(isWatched)
	first.reboot() // the voter
	second.await(isHealthy)
	first.receive("/root/after", after+program)
	for _, step := range []struct{ flags, runs string }{{"--dry-run", "."}, {"--soak 1s", "after"}, {"--soak 1s --back", "."}} {
		t.Log(first.run("after" + program + " upgrade " + step.flags))
		want := first.run(step.runs + program + " --version")
		for _, m := range all {
			m.await(isHealthy + " && " + isWatched)
			if got := m.run("skein --version"); got != want {
				t.Errorf("after upgrade %s: %s has %s, want %s", step.flags, m.name, got, want)
			}
		}
	}
}
