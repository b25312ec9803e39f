//go:build packages

package packages_test

import (
	"runtime"
	"testing"
)

// unpack unpacks Debian packages on the machine without running their scripts.
func (m *machine) unpack(packages string) {
	m.t.Helper()
	host(m.t, `cd %s; apt-get download -qq -o APT::Sandbox::User=root %s
		for deb in *.deb; do dpkg-deb --fsys-tarfile $deb | tar -x --keep-directory-symlink -C %s; done`, m.t.TempDir(), packages, m.root)
}

func TestMakeInstallGivesAPeerOutsideTheCheckout(t *testing.T) {
	from := release(t, "HEAD")
	m := bootMachines(t, 1)[0]
	m.unpack("make")
	const install = "make -sC src install BINARY=/root/skein-" + runtime.GOARCH // the machine has no Go
	m.receive("/root", from+"/skein-"+runtime.GOARCH+" "+from+"/*.deb")
	m.receive("/root/src", "Makefile mk provision LICENSE")

	m.run("dpkg --install *.deb")
	m.refuses(install, "/usr/bin/skein is installed already")
	m.refuses("make -sC src uninstall PREFIX=/usr", "belongs to a package")
	m.run("dpkg --purge skein")

	for _, prefix := range []string{"/usr/local", "/opt/skein"} {
		path, where := "PATH=$PATH:"+prefix+"/bin; ", " PREFIX="+prefix
		m.run(path + install + where + "; mv src elsewhere; skein check; skein up --detach")
		m.await(isWatched)
		m.reboot()
		m.await(path + isHealthy)
		watcher := m.run("systemctl show -P MainPID skein")
		m.run("mv elsewhere src; " + install + where + "; [ $(systemctl show -P MainPID skein) != " + watcher + " ]")
		m.await(path + isHealthy)
		m.refuses("make -sC src uninstall"+where, "this machine is a peer")
		m.run(path + "skein reset --yes; make -sC src uninstall" + where)
		m.run(`[ -z "$(find /etc/systemd /usr/local /opt -name '*skein*' ! -type d)" ]`)
	}
}

func TestInstallWaitsForTheLockOfDpkg(t *testing.T) {
	from := release(t, "HEAD")
	m := bootMachines(t, 1)[0]
	m.receive("/root", from+"/install.sh "+from+"/*.deb")
	// This dpkg holds the lock until its input ends.
	m.run("mkfifo input; setsid sh -c 'until [ -e done ]; do sleep .1; done >input & exec dpkg --set-selections <input' >/dev/null 2>&1 &")
	m.await("grep -q \":$(stat -c %i /var/lib/dpkg/lock-frontend) \" /proc/locks")
	m.refuses("SKEIN_LOCK_TIMEOUT=1 sh install.sh", "still holds the lock of dpkg")
	m.run("setsid sh -c 'sh install.sh; echo $? >status' >log 2>&1 &")
	m.await("grep -q 'waiting for another program' log")
	m.run("[ ! -e /usr/bin/skein ]; touch done")
	m.await("[ -s status ]")
	m.run("cat log; grep -qx 0 status; skein check")
}

func TestA32BitSystemOnA64BitKernelGetsThePlainFiles(t *testing.T) {
	from := release(t, "HEAD")
	m := bootMachines(t, 1)[0]
	m.receive("/root", from+"/install.sh "+from+"/*.deb "+from+"/*.tar.gz")
	m.run(`printf '#!/bin/sh\n[ "$1" = --print-architecture ] && echo armhf\n[ "$1" != --force-confold ]\n' >/usr/local/bin/dpkg; chmod +x /usr/local/bin/dpkg`)
	m.run("sh install.sh; [ $(command -v skein) = /usr/local/bin/skein ]; systemctl is-enabled skein; skein check")
}

// systemd stays process 1, but is hidden, and Debian's OpenRC runs the runlevel.
func TestOpenRCStartsAndStopsThePeer(t *testing.T) {
	from := release(t, "HEAD")
	m := bootMachines(t, 1)[0]
	m.unpack("openrc libeinfo1 librc1")
	m.receive("/root", from+"/install.sh "+from+"/*.tar.gz "+from+"/*.airgap.tar")
	m.run(`rm -r /etc/init.d/*; mkdir -p /etc/runlevels/default
		printf '#!/sbin/openrc-run\nstart() { :; }\n' >/etc/init.d/localmount; chmod +x /etc/init.d/localmount`)
	const (
		startOpenRC = "rm -rf /run/systemd/system; mount --make-rprivate /; mkdir /run/openrc; touch /run/openrc/softlevel; openrc default"
		isStopped   = "[ ! -e /run/skein/guard.sock ] && ! grep -qsa '^skein-service' /proc/*/cmdline"
	)
	m.run("rm /bin/systemctl; " + startOpenRC + "; sh install.sh --plain; rc-update show default | grep skein; skein up --detach")
	m.run("rc-service skein stop; " + isStopped)

	t.Log("the peer starts with the machine")
	m.run("printf '#!/bin/sh\\necho running\\n' >/bin/systemctl; chmod +x /bin/systemctl") // for boot
	m.cutPower()
	m.boot()
	m.run("rm /bin/systemctl; " + startOpenRC + "; findmnt -no PROPAGATION / | grep shared")
	m.await(isHealthy)

	t.Log("it comes back when guard and daemon are killed, and an upgrade restarts it")
	const processes = "$(cat /sys/fs/cgroup/pids/skein/guard/cgroup.procs /sys/fs/cgroup/pids/skein/daemon/cgroup.procs /sys/fs/cgroup/skein/guard/cgroup.procs /sys/fs/cgroup/skein/daemon/cgroup.procs 2>/dev/null)"
	m.run("kill -KILL " + processes)
	m.await("grep -q 'the guard has failed' /var/log/skein-service.log && " + isHealthy)
	m.run("sh install.sh --plain 2>&1 | grep 'has stopped'")
	m.await(isHealthy)

	t.Log("a stop by hand is not undone")
	m.run("skein stop")
	m.await(isStopped + ` && ! grep -qsa 'skein-openrc.$' /proc/*/cmdline`)

	t.Log("pods stop when the machine shuts down")
	m.run("rc-service skein restart")
	m.await(isHealthy)
	m.run("tar -xf *.airgap.tar; skein image import skein/images/busybox*.tar >image; skein run sleeper --image $(head -n 1 image) -- sh -c 'trap exit TERM; sleep 98765 & wait'")
	const podRuns = "grep -qsa '^sleep.98765' /proc/*/cmdline"
	m.await(podRuns)
	m.run("openrc shutdown")
	m.await(isStopped + " && ! " + podRuns)
}
