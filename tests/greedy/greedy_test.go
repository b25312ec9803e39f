// Package greedy_test runs pods that take all they can on a real peer.
//
// Its invariant: the peer has a small disk and a small cgroup of its own, so that the machine
// comes to no harm when the kubelet fails.
package greedy_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// What the whole peer has, and what its pods have of that.
const (
	peerMemory, podsMemory = 1536 << 20, 256 << 20
	peerPIDs, podsPIDs     = 2000, 400
	peerDisk               = "768M"
)

// peer is the one peer of a lab.
type peer struct {
	*testing.T
	dir, cgroup, kubeconfig string
}

// tryCommand runs a program and returns what it printed.
func (p *peer) tryCommand(program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+p.kubeconfig)
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (p *peer) runCommand(program string, args ...string) string {
	p.Helper()
	out, err := p.tryCommand(program, args...)
	if err != nil {
		p.Fatalf("%s %q: %v: %s", program, args, err, out)
	}
	return out
}

const skein = "../../bin/skein"

func (p *peer) runLab(args ...string) string {
	p.Helper()
	return p.runCommand(skein, append([]string{"lab", "--lab-dir", p.dir}, args...)...)
}

// waitFor runs kubectl until it succeeds and prints want.
func (p *peer) waitFor(want string, args ...string) {
	p.Helper()
	for end := time.Now().Add(4 * time.Minute); ; time.Sleep(2 * time.Second) {
		out, err := p.tryCommand(skein, append([]string{"kubectl"}, args...)...)
		if err == nil && strings.Contains(out, want) {
			return
		}
		if time.Now().After(end) {
			log, _ := os.ReadFile(filepath.Join(p.dir, "p1", "skein.log"))
			p.Fatalf("kubectl %q: got %q, %v; want %q\n%s", args, out, err, want, log[max(0, len(log)-6000):])
		}
	}
}

// startPod runs a shell script in a pod, whose container has these fields besides.
func (p *peer) startPod(name, script, fields string) {
	p.Helper()
	p.waitFor("created", "run", name, "--image=skein.dev/examples/busybox:1", "--override-type=strategic",
		fmt.Sprintf(`--overrides={"spec": {"terminationGracePeriodSeconds": 1, "containers": [{"name": %q %s}]}}`, name, fields), "--command", "--", "sh", "-c", script)
}

// listCgroupFiles returns a control file of a cgroup below the peer's, in the hierarchies that have it.
func (p *peer) listCgroupFiles(name string) []string {
	v1, _ := filepath.Glob(filepath.Join("/sys/fs/cgroup/*", p.cgroup, name))
	v2, _ := filepath.Glob(filepath.Join("/sys/fs/cgroup", p.cgroup, name))
	return append(v1, v2...)
}

// readDaemonPID returns the first process in the daemon's cgroup.
func (p *peer) readDaemonPID() string {
	pids, _ := os.ReadFile(p.listCgroupFiles("daemon/cgroup.procs")[0])
	return strings.Fields(string(pids))[0]
}

// startPeer makes a lab on a disk of its own, and confines its peer.
func startPeer(t *testing.T, settings string) *peer {
	t.Helper()
	if _, err := os.Stat(skein); err != nil || os.Geteuid() != 0 || os.Getenv("NIGHTLY") == "" {
		t.Skip("it needs root and bin/skein, and takes minutes: `make nightly` runs it")
	}
	dir, err := os.MkdirTemp("", "skein-greedy-") //nolint:usetesting // short: sockets are below it
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	p, image, file := &peer{T: t, dir: dir}, filepath.Join(t.TempDir(), "disk"), filepath.Join(t.TempDir(), "kubelet.yaml")
	p.runCommand("mkfs.ext4", "-q", image, peerDisk)
	p.runCommand("mount", "-o", "loop", image, dir)
	t.Cleanup(func() {
		_, _ = p.tryCommand(skein, "lab", "--lab-dir", dir, "down")
		_ = unix.Unmount(dir, unix.MNT_DETACH)
	})
	p.runLab("up", "--peers", "1", "--images", "../../build/images")
	p.kubeconfig = p.runLab("kubeconfig")
	p.confine()
	if err := os.WriteFile(file, []byte("apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"+settings), 0o600); err != nil {
		t.Fatal(err)
	}
	p.runLab("stop", "p1")
	p.runLab("exec", "p1", "--", "skein", "start", "--detach", "--kubelet-config", file, "--eviction-hard", "memory.available<10Mi,nodefs.available<10%")
	return p
}

// confine limits the memory and the processes of the whole peer.
func (p *peer) confine() {
	p.Helper()
	var lab struct{ Peers []struct{ Cgroup string } }
	raw, _ := os.ReadFile(filepath.Join(p.dir, "lab.json"))
	if err := json.Unmarshal(raw, &lab); err != nil || lab.Peers[0].Cgroup == "" {
		p.Fatalf("find the peer's cgroup: %v", err)
	}
	p.cgroup = lab.Peers[0].Cgroup
	set := 0
	for name, limit := range map[string]int{"memory.limit_in_bytes": peerMemory, "memory.max": peerMemory, "pids.max": peerPIDs} {
		for _, file := range p.listCgroupFiles(name) {
			if os.WriteFile(file, []byte(strconv.Itoa(limit)), 0) == nil {
				set++
			}
		}
	}
	if set != 2 {
		p.Fatal("the peer cannot be confined")
	}
}

// reserveAllBut returns settings that leave pods podsMemory and podsPIDs of this machine.
func reserveAllBut(t *testing.T) string {
	t.Helper()
	var machine unix.Sysinfo_t
	if err := unix.Sysinfo(&machine); err != nil {
		t.Fatal(err)
	}
	tasks := 1 << 30
	for _, name := range []string{"pid_max", "threads-max"} {
		text, _ := os.ReadFile("/proc/sys/kernel/" + name)
		n, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		tasks = min(tasks, n)
	}
	return fmt.Sprintf("systemReserved: {memory: '%d', pid: '%d'}\n", int64(machine.Totalram)*int64(machine.Unit)-podsMemory, tasks-podsPIDs)
}

func TestTheDaemonAndOtherPodsOutliveGreedyPods(t *testing.T) {
	p := startPeer(t, reserveAllBut(t)+"evictionPressureTransitionPeriod: 1s\n")
	p.startPod("modest", "sleep infinity", "")
	p.waitFor("Running", "get", "pod", "modest")
	daemon := p.readDaemonPID()
	for _, c := range []struct {
		name, script string
		want         string // in the output of show
		show         []string
	}{
		// Whether the kernel kills it or the kubelet evicts it first, its status has the code of SIGKILL.
		{"allocates", "tail /dev/zero", `"exitCode": 137`, []string{"get", "pod", "allocates", "-o", "json"}},
		{"forks", "while :; do sh -c 'while :; do sleep infinity & done'; usleep 200000; done", "can't fork", []string{"logs", "forks", "--tail", "5"}},
		{
			"writes", "while :; do dd if=/dev/zero bs=1M count=16 conv=fsync >> /big 2>/dev/null || usleep 10000; done",
			"The node was low on resource: ephemeral-storage",
			[]string{"get", "pod", "writes", "-o", "jsonpath={.status.message}"},
		},
	} {
		p.waitFor("[]", "get", "node", "p1", "-o", "jsonpath=[{.spec.taints}]")
		began := time.Now()
		p.startPod(c.name, c.script, "")
		p.waitFor(c.want, c.show...)
		p.waitFor("forked", "exec", "modest", "--", "sh", "-c", "echo $(echo forked) > /file && cat /file")
		p.waitFor("created", "create", "configmap", c.name)
		p.waitFor("[Running 0]", "get", "pod", "modest", "-o", "jsonpath=[{.status.phase} {.status.containerStatuses[0].restartCount}]")
		if now := p.readDaemonPID(); now != daemon {
			t.Fatalf("the pod that %s: the daemon was process %s and is %s", c.name, daemon, now)
		}
		t.Logf("the pod that %s was stopped, and all was well after %v", c.name, time.Since(began).Round(time.Second))
		p.waitFor("deleted", "delete", "pod", c.name)
	}
}

func TestACPUStaysAContainersOwnWhenTheDaemonIsKilled(t *testing.T) {
	var cpus unix.CPUSet
	if err := unix.SchedGetaffinity(0, &cpus); err != nil || cpus.Count() < 2 {
		t.Skip("one CPU is reserved, and there is no other")
	}
	p := startPeer(t, "cpuManagerPolicy: static\nreservedSystemCPUs: '0'\ntopologyManagerPolicy: single-numa-node\n")
	listCPUs := []string{"--", "awk", `/^Cpus_allowed_list/ {print "[" $2 "]"}`, "/proc/1/status"}
	readCPUs := func(pod string) string {
		p.waitFor("Running", "get", "pod", pod)
		return p.runCommand(skein, append([]string{"kubectl", "exec", pod}, listCPUs...)...)
	}
	p.startPod("early", "sleep infinity", "")
	all := readCPUs("early")
	p.startPod("owner", "sleep infinity", `, "resources": {"limits": {"cpu": "1", "memory": "32Mi"}}`)
	own := readCPUs("owner")
	p.runLab("kill", "p1", "--daemon-only")
	p.startPod("late", "sleep infinity", "")
	shared := readCPUs("late")
	if t.Logf("all %s, own %s, shared %s", all, own, shared); strings.ContainsAny(own, ",-") || own == "[0]" || shared == all {
		t.Fatal("the owner has no CPU to itself")
	}
	p.waitFor(shared, append([]string{"exec", "early"}, listCPUs...)...)
	p.waitFor("deleted", "delete", "pod", "owner")
	p.waitFor(all, append([]string{"exec", "early"}, listCPUs...)...)
}
