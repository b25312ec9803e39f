//go:build packages

package packages_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// host runs a script in the project's root on this machine, and returns what it prints.
func host(t *testing.T, format string, args ...any) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", fmt.Sprintf(format, args...))
	cmd.Dir = "../.."
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd.Args[2], err, out)
	}
	return strings.TrimSpace(string(out))
}

// release returns the directory of a commit's release for this machine, which is made once.
func release(t *testing.T, commit string) string {
	t.Helper()
	return host(t, `c=$(git rev-parse %s); dir=$PWD/build/packages/$c; mkdir -p build/packages
		[ -e $dir/SHA256SUMS ] || { rm -rf $dir; provision/release.sh $dir $c %s 2>$dir.log || { cat $dir.log; false; }; }
		echo $dir`, commit, runtime.GOARCH)
}

// debian returns the root of a minimal Debian with systemd, which is made once, from this machine's mirror.
func debian(t *testing.T) string {
	t.Helper()
	return host(t, `dir=$PWD/build/packages/debian; mkdir -p build/packages
		if [ ! -e $dir ]; then
			rm -rf $dir.part
			mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Codename: bookworm' | head -n 1)
			unshare --mount debootstrap --variant=minbase --include=systemd,ca-certificates,iproute2,nftables,kmod,curl bookworm $dir.part $mirror >$dir.log
			rm -f $dir.part/var/cache/apt/archives/*.deb $dir.part/etc/machine-id
			: >$dir.part/etc/resolv.conf
			: >$dir.part/etc/machine-id
			systemctl -q --root $dir.part mask systemd-sysctl.service systemd-binfmt.service systemd-modules-load.service systemd-pstore.service console-getty.service
			mv $dir.part $dir
		fi
		echo $dir`)
}

// machine is a Debian that runs.
type machine struct {
	t                   *testing.T
	name, address, root string
	namespace           string // its network's, and its cgroup's
	init                *exec.Cmd
	pid                 string // of its systemd
}

// bootMachines boots m1, m2 and so on in one network. They go with the test.
func bootMachines(t *testing.T, n int) (all []*machine) {
	t.Helper()
	lan := fmt.Sprint("skein-packages-", os.Getpid())
	host(t, "ip netns add %[1]s; ip -n %[1]s link add lan up type bridge", lan)
	t.Cleanup(func() { host(t, "ip netns del %s", lan) })
	for i := 1; i <= n; i++ {
		m := &machine{t: t, name: fmt.Sprint("m", i), address: fmt.Sprint("198.18.0.", 10+i), root: filepath.Join(t.TempDir(), "root")}
		m.namespace = lan + "-" + m.name
		host(t, "cp -a %s %[2]s; echo %[3]s >%[2]s/etc/hostname; echo 127.0.0.1 localhost >%[2]s/etc/hosts", debian(t), m.root, m.name)
		t.Cleanup(func() {
			if t.Failed() {
				out, _ := m.try("journalctl -u skein -n 30; systemctl status skein; tail -n 20 /var/lib/skein/guard.log /var/lib/skein/skein.log")
				t.Logf("%s:\n%s", m.name, out)
			}
			m.cutPower()
		})
		m.boot()
		all = append(all, m)
	}
	return all
}

func (m *machine) boot() {
	m.t.Helper()
	host(m.t, `ip netns add %[1]s; ip -n %[2]s link del %[3]s 2>/dev/null || true; ip -n %[2]s link add %[3]s up master lan type veth peer eth0 netns %[1]s
		ip -n %[1]s addr add %[4]s/24 dev eth0; ip -n %[1]s link set eth0 up; ip -n %[1]s route add default via 198.18.0.1`,
		m.namespace, strings.TrimSuffix(m.namespace, "-"+m.name), m.name, m.address)
	m.init = exec.Command("nsenter", "--net=/run/netns/"+m.namespace, "sh", "testdata/boot.sh", m.root, m.namespace)
	m.init.Stderr = os.Stderr
	if err := m.init.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.pid = host(m.t, `for i in $(seq 600); do p=$(cat /proc/%[1]d/task/%[1]d/children); p=${p%% }; grep -qsx systemd /proc/$p/comm && break; sleep .1; done; echo $p`, m.init.Process.Pid)
	m.await("systemctl is-system-running | grep -E 'running|degraded'")
}

// cutPower ends all of the machine that is not on its disk.
func (m *machine) cutPower() {
	m.t.Helper()
	if m.init == nil {
		return
	}
	_ = m.init.Process.Kill()
	_ = m.init.Wait()
	m.init = nil
	host(m.t, `ip netns del %[1]s
		for i in $(seq 300); do
			left=; for dir in /sys/fs/cgroup/%[1]s /sys/fs/cgroup/*/%[1]s; do [ ! -d $dir ] || find $dir -depth -type d -delete 2>/dev/null || left=1; done
			[ -n "$left" ] || exit 0; sleep .1
		done; false`, m.namespace)
}

// reboot shuts the machine down in order, and boots it.
func (m *machine) reboot() {
	m.t.Helper()
	_, _ = m.try("systemctl poweroff") // it may not live to tell
	_ = m.init.Wait()
	m.cutPower()
	m.boot()
}

// receive copies files of this machine into the directory dir of that one.
func (m *machine) receive(dir, files string) {
	m.t.Helper()
	host(m.t, "mkdir -p %[1]s; cp -r %[2]s %[1]s", m.root+dir, files)
}

func (m *machine) try(script string) (string, error) {
	cmd := exec.Command("nsenter", "--all", "--target", m.pid, "sh", "-ec", "cd; "+script)
	cmd.Env = []string{"HOME=/root", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// run runs a script as root on the machine, and returns what it prints.
func (m *machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatalf("%s: %s: %v\n%s", m.name, script, err, out)
	}
	return out
}

// await runs a script, once a second, until it succeeds: the machine sends no events.
func (m *machine) await(script string) {
	m.t.Helper()
	for end := time.Now().Add(4 * time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
		if _, err := m.try(script); err == nil {
			return
		}
	}
	m.run(script)
}

// refuses runs a script that must fail with these words.
func (m *machine) refuses(script, words string) {
	m.t.Helper()
	if out, err := m.try(script); err == nil || !strings.Contains(out, words) {
		m.t.Errorf("%s: %s: got %v, want a failure with %q:\n%s", m.name, script, err, words, out)
	}
}
