package e2e_test

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// externalConfig is Debian's configuration of containerd, with directories of the test's. The
// sandbox image is ours, for no registry is in reach.
const externalConfig = `version = 2
root = "%[1]s/root"
state = "/run/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
grpc.address = "%[1]s/c.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "skein.dev/pause:1"
restrict_oom_score_adj = true
netns_mounts_under_state_dir = true
cni = {bin_dir = "%[1]s/plugins", conf_dir = "/etc/cni/net.d"}
`

// startExternal is the script that starts that containerd on a peer that does not run. What it
// writes to fixed places stays in the peer's own mounts.
const startExternal = `set -e
for d in /run/containerd /etc/cni/net.d /var/lib/cni; do mkdir -p $d; mount -t tmpfs none $d; done
PATH=%[2]s/usr/bin:%[2]s/usr/sbin:$PATH
setsid containerd --config %[1]s/config.toml >%[1]s.log 2>&1 &
echo $! >%[1]s/pid
ctr --address %[1]s/c.sock --connect-timeout 30s version >/dev/null`

// onExternal are a server on p3, which must not run twice, and a client on p1.
const onExternal = `
apiVersion: v1
kind: Service
metadata: {name: guest}
spec: {selector: {app: guest}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: guest}
spec:
  selector: {matchLabels: {app: guest}}
  template:
    metadata: {labels: {app: guest}}
    spec:
      nodeSelector: {kubernetes.io/hostname: p3}
      terminationGracePeriodSeconds: 1
      containers:
        - {name: shell, image: "skein.dev/examples/busybox:1", command: [sh, -c, "echo it runs; exec sleep 31622400"]}
        - {name: hello, image: "skein.dev/examples/hello:v1", readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}}
---
apiVersion: v1
kind: Pod
metadata: {name: neighbor}
spec:
  nodeName: p1
  terminationGracePeriodSeconds: 1
  containers: [{name: shell, image: "skein.dev/examples/busybox:1", command: [sleep, infinity]}]
`

func onP3(args ...string) []string { return append([]string{"lab", "exec", "p3", "--"}, args...) }

// useExternalEngine has p3 run its pods in a containerd that is no part of skein until the test
// ends, and returns that one's directory. ENGINES names other programs than `make engines` unpacks.
func useExternalEngine(t *testing.T) (dir string) {
	t.Helper()
	programs, err := filepath.Abs(cmp.Or(os.Getenv("ENGINES"), "../../build/engines"))
	if _, missing := os.Stat(programs + "/usr/bin/containerd"); errors.Join(err, missing) != nil && os.Getenv("CI") == "" {
		t.Skip("no containerd of the machine's; run: make engines")
	}
	dir = filepath.Join(lab.dir, "p3", "external") // its log is then among those that are shown
	if err := errors.Join(os.Mkdir(dir, 0o711), os.WriteFile(dir+"/config.toml", fmt.Appendf(nil, externalConfig, dir), 0o600)); err != nil {
		t.Fatal(err)
	}
	skein(t, onP3("skein", "stop", "--all")...)
	t.Cleanup(func() {
		skein(t, "lab", "heal")
		skein(t, onP3("skein", "stop", "--all", "--now")...)
		skein(t, onP3("skein", "start", "--runtime-endpoint=", "--detach")...)
		healthy(t)
	})
	skein(t, onP3("sh", "-c", fmt.Sprintf(startExternal, dir, programs))...)
	skein(t, onP3("skein", "start", "--runtime-endpoint", dir+"/c.sock", "--detach")...)
	return dir
}

func TestAPeerIsWholeWithTheMachinesOwnContainerd(t *testing.T) {
	healthy(t)
	t.Cleanup(func() {
		kubectl(t, "delete", "service/guest", "statefulset/guest", "pod/neighbor", "--ignore-not-found")
	})
	dir := useExternalEngine(t)
	create := command("kubectl", "create", "-f", "-")
	create.Stdin = strings.NewReader(onExternal)
	if err := create.Run(); err != nil {
		t.Fatal(err)
	}
	if _, err := trySkein("kubectl", "wait", "--for=jsonpath={.status.readyReplicas}=1", "statefulset/guest", "--timeout=2m"); err != nil { // its images come from the other peers
		dump()
		t.Fatal(err, kubectl(t, "describe", "pod", "guest-0"))
	}
	t.Log(kubectl(t, "get", "node", "p3", "-o", "jsonpath={.status.nodeInfo.containerRuntimeVersion}"))
	getsAnswer(t, "neighbor", "guest", "80", "guest-0")
	getsAnswer(t, "guest-0", "guest.default.svc.cluster.local", "80", "guest-0")
	getsAnswer(t, "guest-0", "127.0.0.1", "8080", "guest-0")
	if got := kubectl(t, "logs", "guest-0", "-c", "shell"); got != "it runs\n" {
		t.Errorf("its log is %q", got)
	}
	if got := kubectl(t, "get", "--raw", "/api/v1/nodes/p3/proxy/stats/summary"); !strings.Contains(got, `"shell"`) {
		t.Errorf("the node has no figures of its containers: %s", got)
	}

	skein(t, onP3("skein", "stop")...)
	if _, err := trySkein(onP3("skein", "start", "--runtime-endpoint=", "--detach")...); !strings.Contains(fmt.Sprint(err), "pods still run in") {
		t.Fatalf("another engine beside pods that run: %v", err)
	}
	skein(t, onP3("skein", "start", "--detach")...)
	if got := kubectl(t, "get", "pod", "guest-0", "-o", "jsonpath={.status.containerStatuses[*].restartCount}"); got != "0 0" {
		t.Errorf("after a restart of the daemon its containers have restarted: %s", got)
	}

	signalEngine := func(signal string) {
		if out, err := exec.Command("sh", "-c", "kill -"+signal+" $(cat "+dir+"/pid)").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	runs := func() bool { return strings.Contains(listCommandLines(t), "sleep\x0031622400\x00") }
	if !runs() {
		t.Fatal("the pod's process is not found")
	}
	signalEngine("STOP") // the watchdog must do without it
	skein(t, "lab", "cut", "p3")
	func() {
		defer signalEngine("CONT")
		eventually(t, "the pod is ended on the machine that is cut off", time.Minute, func() error {
			if runs() {
				return errors.New("it runs")
			}
			return nil
		})
	}()
}

// listCommandLines returns the command lines of all processes of the machine.
func listCommandLines(t *testing.T) string {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, f := range files {
		line, _ := os.ReadFile(f) // it may have ended
		all.Write(line)
	}
	return all.String()
}
