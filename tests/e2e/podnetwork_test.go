package e2e_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// useOwnLab has the helpers of this package work on another lab until the test ends: two full
// peers and a worker, made with these flags.
func useOwnLab(t *testing.T, flags ...string) {
	t.Helper()
	skipUnlessNightly(t)
	shared := lab
	dir, err := os.MkdirTemp("", "skein-e2e-") //nolint:usetesting // short: sockets are below it
	if err != nil {
		t.Fatal(err)
	}
	lab.dir = dir
	t.Cleanup(func() {
		down()
		lab = shared
		_ = os.RemoveAll(dir)
	})
	skein(t, append([]string{"lab", "up", "--peers", "2", "--workers", "1", "--images", "../../build/images"}, flags...)...)
	lab.kubeconfig = strings.TrimSpace(skein(t, "lab", "kubeconfig"))
}

// ownMachines are those of useOwnLab.
var ownMachines = []string{"p1", "p2", "w1"}

// onEachMachine has a server and a shell in a pod on each machine, behind a Service of all
// families that the mesh has.
const onEachMachine = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: each}
spec:
  selector: {matchLabels: {app: each}}
  template:
    metadata: {labels: {app: each}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: shell, image: "skein.dev/examples/busybox:1", command: [sleep, infinity]}
        - name: hello
          image: skein.dev/examples/hello:v1
          readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: each}
spec:
  type: NodePort
  ipFamilyPolicy: PreferDualStack
  selector: {app: each}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
`

// runOnEachMachine returns the pods of onEachMachine by their machines, once they are ready.
func runOnEachMachine(t *testing.T) map[string]string {
	t.Helper()
	manifest := filepath.Join(t.TempDir(), "each.yaml")
	if err := os.WriteFile(manifest, []byte(onEachMachine), 0o600); err != nil {
		t.Fatal(err)
	}
	kubectl(t, "apply", "-f", manifest)
	pods := map[string]string{}
	eventually(t, "a ready pod on each machine", 2*time.Minute, func() error {
		clear(pods)
		all := kubectl(t, "get", "pods", "-l", "app=each", "-o", "wide", "--no-headers")
		for line := range strings.Lines(all) {
			if f := strings.Fields(line); len(f) > 6 && f[1] == "2/2" && f[2] == "Running" {
				pods[f[6]] = f[0]
			}
		}
		if len(pods) < len(ownMachines) {
			return errors.New(all)
		}
		return nil
	})
	return pods
}

// getsAnswer waits until the pod gets an answer of the other from host.
func getsAnswer(t *testing.T, from, host, port, want string) {
	t.Helper()
	url := "http://" + net.JoinHostPort(host, port)
	eventually(t, from+" asks "+url, 2*time.Minute, func() error {
		got, err := trySkein("kubectl", "exec", from, "-c", "shell", "--", "timeout", "3", "wget", "-qO-", url)
		if err == nil && !strings.Contains(got, want) {
			err = fmt.Errorf("got %q, want %s", got, want)
		}
		return err
	})
}

// listAddresses returns what a JSONPath finds in an object, which must be one address of each family.
func listAddresses(t *testing.T, object, path string, is4 ...bool) []string {
	t.Helper()
	all := strings.Fields(kubectl(t, "get", object, "-o", "jsonpath={"+path+"}"))
	if len(all) != len(is4) {
		t.Fatalf("%s has the addresses %v, want %d", object, all, len(is4))
	}
	for i, a := range all {
		if netip.MustParseAddr(a).Is4() != is4[i] {
			t.Fatalf("%s has the addresses %v, want IPv4 for %v", object, all, is4)
		}
	}
	return all
}

// podsSpeak checks pods, Services and names in each family.
func podsSpeak(t *testing.T, pods map[string]string, is4 ...bool) {
	t.Helper()
	for _, to := range pods {
		for _, at := range listAddresses(t, "pod/"+to, ".status.podIPs[*].ip", is4...) {
			for _, from := range pods {
				getsAnswer(t, from, at, "8080", to)
			}
		}
	}
	machine := listAddresses(t, "node/p2", `.status.addresses[?(@.type=="InternalIP")].address`, is4...)
	for i, at := range listAddresses(t, "service/each", ".spec.clusterIPs[*]", is4...) {
		getsAnswer(t, pods["w1"], at, "80", pods["p2"])
		getsAnswer(t, pods["p1"], at, "80", pods["p1"]) // its own
		getsAnswer(t, pods["p1"], machine[i], "30080", pods["w1"])
		record := map[bool]string{true: "a", false: "aaaa"}[is4[i]]
		for _, from := range pods {
			if got := kubectl(t, "exec", from, "-c", "shell", "--", "nslookup", "-type="+record, "each.default.svc.cluster.local"); !strings.Contains(got, "Address: "+at) {
				t.Errorf("%s finds the Service's name at %q, want %s", from, got, at)
			}
		}
	}
	getsAnswer(t, pods["p2"], "each", "80", pods["w1"])
	api := kubectl(t, "get", "service/kubernetes", "-o", "jsonpath={.spec.clusterIP}")
	kubectl(t, "exec", pods["w1"], "-c", "shell", "--", "timeout", "10", "sh", "-c", "echo | nc "+api+" 443")
}

// routesBy waits until a machine's routes to pods of other machines are all, and only, on the interface.
func routesBy(t *testing.T, machine, link string) {
	t.Helper()
	eventually(t, machine+" routes by "+link, 3*time.Minute, func() error {
		routes, n := skein(t, "lab", "exec", machine, "--", "ip", "route", "show", "proto", "83"), 0
		for line := range strings.Lines(routes) {
			if strings.Contains(line, "/24 via") && strings.Contains(line, "dev "+link) {
				n++
			}
		}
		if n != len(ownMachines)-1 {
			return errors.New(routes)
		}
		return nil
	})
}

func TestPodNetworkOfIPv6Only(t *testing.T) {
	useOwnLab(t, "--ip-family", "ipv6")
	podsSpeak(t, runOnEachMachine(t), false)
}

func TestPodNetworkOfBothFamilies(t *testing.T) {
	useOwnLab(t, "--ip-family", "dual")
	podsSpeak(t, runOnEachMachine(t), true, false)
}

func TestPodNetworkFindsTheTunnelInACloud(t *testing.T) {
	useOwnLab(t)
	pods := runOnEachMachine(t)
	routesBy(t, "w1", "eth0")
	drop := exec.Command("nsenter", "--net="+filepath.Join(lab.dir, "ns", "fabric"), "nft",
		"table bridge cloud { chain forward { type filter hook forward priority 0; ip saddr 10.244.0.0/16 drop; ip daddr 10.244.0.0/16 drop; }; }")
	if out, err := drop.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, machine := range ownMachines {
		routesBy(t, machine, "skein-vx")
	}
	podsSpeak(t, pods, true)
	if got := kubectl(t, "get", "peers", "-o", "jsonpath={.items[*].spec.mtu}"); got != "1500 1500 1500" {
		t.Errorf("the MTUs on record are %q", got)
	}
}

func TestPodNetworkGivesWayToAnotherAndComesBack(t *testing.T) {
	useOwnLab(t)
	pods := runOnEachMachine(t)
	// Our own plugin with other ranges is as foreign as any.
	foreign := filepath.Join(lab.dir, "p2", "cni", "net.d", "20-other.conflist")
	conf := fmt.Sprintf(`{"cniVersion":"1.1.0","name":"other","plugins":[{"type":"cni","ranges":["10.77.0.0/24"],"dataDir":%q}]}`, t.TempDir())
	if err := os.WriteFile(foreign, []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	eventually(t, "our configuration goes", time.Minute, func() error {
		if _, err := os.Stat(filepath.Join(filepath.Dir(foreign), "10-skein.conflist")); err == nil {
			return errors.New("it is there")
		}
		return nil
	})
	podsSpeak(t, pods, true)
	kubectl(t, "delete", "daemonset", "each", "--cascade=foreground") // a new pod of the stand-in would look like one of ours
	eventually(t, "with the last pod our routes and masquerading go", time.Minute, func() error {
		left := skein(t, "lab", "exec", "p2", "--", "sh", "-c", "ip route show proto 83; nft list tables | grep masquerade; true")
		if left != "" {
			return errors.New(left)
		}
		return nil
	})
	pods = runOnEachMachine(t)
	if at := listAddresses(t, "pod/"+pods["p2"], ".status.podIPs[*].ip", true)[0]; !strings.HasPrefix(at, "10.77.0.") {
		t.Errorf("a new pod has the address %s, want one of the other network", at)
	}
	if err := os.Remove(foreign); err != nil {
		t.Fatal(err)
	}
	routesBy(t, "p2", "eth0")
	kubectl(t, "delete", "pod", pods["p2"])
	podsSpeak(t, runOnEachMachine(t), true)
}
