package clusterset

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// makeNamespace makes one in both meshes with a pod of tools on each machine, named after that.
func makeNamespace(t *testing.T) string {
	t.Helper()
	name := fmt.Sprintf("link-%d", rand.IntN(1e6))
	for _, m := range []*mesh{east, west} {
		m.run(t, "create", "namespace", name)
		t.Cleanup(func() { m.run(t, "delete", "namespace", name, "--wait=false") })
		m.run(t, "wait", "--for=create", "-n", name, "serviceaccount/default")
		for _, machine := range m.machines {
			m.apply(t, name, fmt.Sprintf(tools, machine))
		}
	}
	for _, m := range []*mesh{east, west} {
		m.run(t, "wait", "--for=condition=Ready", "-n", name, "pods", "--all", "--timeout=90s")
	}
	return name
}

// tools echoes on TCP and UDP 7, and has iperf3's port too.
const tools = `
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, labels: {app: tools}}
spec:
  nodeName: %[1]s
  hostname: %[1]s
  subdomain: tools
  terminationGracePeriodSeconds: 1
  containers:
    - {name: tools, image: "nicolaka/netshoot:v0.15", command: [iperf3, -s]}
    - name: echo
      image: alpine/socat:1.7.4.4
      command: [sh, -c, 'socat -b 65000 UDP6-RECVFROM:7,fork PIPE & socat TCP6-LISTEN:8,fork SYSTEM:"echo secret" & socat TCP6-LISTEN:7,fork PIPE']
`

const exportedTools = `
apiVersion: v1
kind: Service
metadata: {name: tools}
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  selector: {app: tools}
  ports: [{name: tcp, port: 7}, {name: udp, port: 7, protocol: UDP}, {name: iperf, port: 5201}]
---
{apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceExport, metadata: {name: tools}}
`

// shell returns the arguments that run a script in the tools on a machine.
func shell(namespace, machine, script string) []string {
	return []string{"exec", "-n", namespace, machine, "-c", "tools", "--", "sh", "-c", script}
}

func nameTools(m *mesh, namespace, machine string) string {
	return machine + "." + m.name + ".tools." + namespace + ".svc.clusterset.local"
}

func TestEveryMachineReachesWhatIsExportedAndNothingElse(t *testing.T) {
	ns := makeNamespace(t)
	east.apply(t, ns, exportedTools)
	for _, to := range east.machines {
		west.expect(t, "ping", shell(ns, "w1", "echo ping | nc -N -w 2 "+nameTools(east, ns, to)+" 7")...)
	}
	hidden := west.run(t, "get", "pod", "-n", ns, "w1", "-o=jsonpath={.status.podIP}")
	if out, _ := east.try(shell(ns, "p1", "echo ping | nc -N -w 2 "+hidden+" 7; echo ping | nc -u -w 2 "+hidden+" 7")...); out != "" {
		t.Errorf("a pod that is not exported has answered %q", out)
	}
	west.apply(t, ns, exportedTools)
	for _, way := range [][2]*mesh{{east, west}, {west, east}} {
		for _, from := range way[0].machines {
			for _, to := range way[1].machines {
				name := nameTools(way[1], ns, to)
				way[0].expect(t, "ping", shell(ns, from, "echo ping | nc -N -w 2 "+name+" 7")...)
				// More than one packet has.
				way[0].expect(t, "9000", shell(ns, from, "head -c 9000 /dev/zero >/tmp/d; nc -u -W 1 -w 2 "+name+" 7 </tmp/d | wc -c")...)
			}
		}
	}
	if out, _ := east.try(shell(ns, "p1", "nc -w 2 "+hidden+" 8 </dev/null")...); out != "" {
		t.Errorf("a port that is not exported has answered %q", out)
	}
	east.expect(t, "ping", "lab", "exec", "p2", "--", "bash", "-c", "exec 3<>/dev/tcp/"+hidden+"/7; echo ping >&3; head -1 <&3")
	t.Log("from a worker to a peer:\n", west.run(t, shell(ns, "w1", "iperf3 -t 3 -i 0 -c "+nameTools(east, ns, "p2")+" | grep receiver")...))
	t.Log("from peer to peer:\n", west.run(t, shell(ns, "p1", "iperf3 -t 3 -i 0 -c "+nameTools(east, ns, "p2")+" | grep receiver")...))

	client := east.run(t, "get", "pod", "-n", ns, "p1", "-o=jsonpath={.status.podIP}")
	bits := map[bool]string{false: "/32", true: "/128"}[strings.Contains(client, ":")]
	west.apply(t, ns, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: one}, spec: {podSelector: {}, ingress: [from: [ipBlock: {cidr: "`+client+bits+`"}]]}}`)
	east.expect(t, "refused", shell(ns, "p2", "echo ping | nc -N -w 1 "+hidden+" 7 || echo refused")...)
	east.expect(t, "ping", shell(ns, "p1", "echo ping | nc -N -w 2 "+hidden+" 7")...)
}

// blockLinks has the firewall of east's machines drop all of west, until the test ends.
func blockLinks(t *testing.T, machines ...string) {
	t.Helper()
	for _, machine := range machines {
		const rules = `table inet apart { chain in { type filter hook input priority 0; ip saddr 198.18.1.0/24 drop; ip6 saddr 2001:2:0:1::/64 drop; }; }`
		east.run(t, "lab", "exec", machine, "--", "nft", rules)
		t.Cleanup(func() { _, _ = east.try("lab", "exec", machine, "--", "nft", "delete table inet apart") })
	}
}

func TestOneGatewayIsEnoughAndConnectionsOutliveIt(t *testing.T) {
	ns := makeNamespace(t)
	east.apply(t, ns, exportedTools)
	blockLinks(t, "p1", "p2")
	west.expect(t, "ping", shell(ns, "w1", "echo ping | nc -N -w 2 "+nameTools(east, ns, "p1")+" 7")...)
	east.expect(t, `"gateways":["p3"]`, "get", "--raw", "/mesh/v1/links")
	lines := make(chan string)
	go func() {
		out, err := west.try(shell(ns, "w1", "(for i in $(seq 25); do echo $i; sleep 1; done) | nc -N "+nameTools(east, ns, "p1")+" 7 | wc -l")...)
		lines <- fmt.Sprint(out, " ", err)
	}()
	time.Sleep(2 * time.Second) // the connection is in use
	blockLinks(t, "p3")
	east.run(t, "lab", "exec", "p2", "--", "nft", "delete table inet apart")
	east.expect(t, `"gateways":["p2"]`, "get", "--raw", "/mesh/v1/links")
	east.run(t, "lab", "kill", "p1", "--daemon-only")
	if got := <-lines; got != "25 <nil>" {
		t.Errorf("lines that came back on one connection: %s, want 25", got)
	}
}

func readExample(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(*build, "../examples/linked", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// expectPods waits until each mesh has so many pods of the example, all ready.
func expectPods(t *testing.T, namespace string, counts map[*mesh]int) {
	t.Helper()
	for m, want := range counts {
		eventually(t, func() error {
			out, err := m.try("get", "pods", "-n", namespace, "-l", "app=hello", "--no-headers")
			if got := strings.Count(out, "1/1"); err != nil || got != want || strings.Count(out, "hello-") != want {
				return fmt.Errorf("%s has not %d ready pods: %v\n%s", m.name, want, err, out)
			}
			return nil
		})
	}
}

func TestTheOtherClusterTakesOverFromOneThatIsLost(t *testing.T) {
	ns := makeNamespace(t)
	east.apply(t, ns, readExample(t, "deployment.yaml"))
	east.expect(t, "accept-deployments-from=east", "events", "-n", ns, "--for", "deployment/hello")
	expectPods(t, ns, map[*mesh]int{east: 6})
	west.run(t, "annotate", "namespace", ns, "mesh.skein.dev/accept-deployments-from=east")
	east.apply(t, ns, readExample(t, "service.yaml"))
	west.apply(t, ns, readExample(t, "service.yaml"))
	expectPods(t, ns, map[*mesh]int{west: 2})
	expectPods(t, ns, map[*mesh]int{east: 4})
	east.run(t, "set", "env", "-n", ns, "deployment/hello", "ROUND=2")
	east.run(t, "rollout", "status", "-n", ns, "deployment/hello", "--timeout=90s")
	if sets := west.run(t, "get", "replicasets", "-n", ns, "--sort-by=.metadata.creationTimestamp", "-o=jsonpath={.items[*].status.availableReplicas}"); sets != "2" {
		t.Errorf("when the rollout is done, west's ReplicaSets have %q pods, want 2 in the new one", sets)
	}
	west.expect(t, "6/6", "get", "deployment", "-n", ns, "hello")
	east.run(t, "create", "pdb", "-n", ns, "hello", "--selector=app=hello", "--max-unavailable=1")
	east.expect(t, "1", "get", "pdb", "-n", ns, "hello", "-o=jsonpath={.status.disruptionsAllowed}")
	url := "http://hello." + ns + ".svc.clusterset.local"
	west.expect(t, "6", shell(ns, "w1", "for i in $(seq 100); do curl -s -m 1 "+url+"; done | sort -u | wc -l")...)

	// As at a power cut no connection is closed: nothing is heard of east any more.
	times := make(chan string)
	go func() {
		out, _ := west.try(shell(ns, "w1", "for i in $(seq 120); do (t=$(cut -d' ' -f1 /proc/uptime); curl -sf -m 1 "+url+" >/dev/null || echo $t) & sleep 0.1; done; wait")...)
		times <- out
	}()
	time.Sleep(2 * time.Second)
	east.run(t, append([]string{"lab", "mute"}, east.machines...)...)
	t.Cleanup(func() { east.run(t, "lab", "heal"); east.run(t, "lab", "up") })
	lost := time.Now()
	for _, machine := range east.machines {
		east.run(t, "lab", "kill", machine)
	}
	var failed []float64
	for text := range strings.FieldsSeq(<-times) {
		at, _ := strconv.ParseFloat(text, 64)
		failed = append(failed, at)
	}
	if len(failed) == 0 || len(failed) > 60 {
		t.Fatalf("%d of 120 requests have failed, want those of a few seconds", len(failed))
	}
	t.Logf("%d requests have failed, all within %.1f s", len(failed), slices.Max(failed)-slices.Min(failed))
	west.expect(t, "Unreachable", "status")
	expectPods(t, ns, map[*mesh]int{west: 6})
	t.Logf("west runs all replicas after %.0f s", time.Since(lost).Seconds())

	east.run(t, "lab", "heal")
	east.run(t, "lab", "up")
	expectPods(t, ns, map[*mesh]int{west: 2})
	east.expect(t, "6/6", "get", "deployment", "-n", ns, "hello")
	east.run(t, "delete", "deployment", "-n", ns, "hello")
	expectPods(t, ns, map[*mesh]int{west: 0})
}

func TestAKubeconfigHasAllClusters(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(path, []byte(west.run(t, "kubeconfig", "--linked", "--user", "alice")), 0o600); err != nil {
		t.Fatal(err)
	}
	inEast := []string{"lab", "exec", "p1", "--", "skein", "--kubeconfig", path, "--context", "east", "get", "nodes"}
	if _, err := west.try(inEast...); err == nil || !strings.Contains(err.Error(), `User "link:west:alice" cannot list`) {
		t.Errorf("without a role: %v", err)
	}
	east.run(t, "create", "clusterrolebinding", "alice", "--clusterrole=system:node", "--user=link:west:alice")
	defer east.run(t, "delete", "clusterrolebinding", "alice")
	west.expect(t, "p3", inEast...)
	if config := east.run(t, "kubeconfig", "--linked"); strings.Contains(config, "link:west") {
		t.Error("west has made a certificate, though its end of the link has no --users")
	}
}

func TestARemovedLinkLeavesNothingButCopies(t *testing.T) {
	ns := makeNamespace(t)
	east.apply(t, ns, exportedTools)
	west.run(t, "annotate", "namespace", ns, "mesh.skein.dev/accept-deployments-from=east")
	east.run(t, "apply", "-n", ns, "-f", filepath.Join(*build, "../examples/linked/deployment.yaml"))
	west.expect(t, "6/6", "get", "deployment", "-n", ns)
	west.run(t, "link", "remove", "east")
	east.expect(t, "has no such link", "link", "list")
	east.run(t, "link", "remove", "west")
	for _, m := range []*mesh{east, west} {
		eventually(t, func() error {
			left := m.run(t, "get", "serviceimports,services,endpointslices", "-A", "-l", "multicluster.kubernetes.io/service-name", "-o=name") + m.run(t, "get", "serviceimports", "-A", "-o=name")
			for _, machine := range m.machines {
				left += m.run(t, "lab", "exec", machine, "--", "sh", "-c", "ip -o link | grep skein-links || true")
			}
			if left != "" {
				return fmt.Errorf("%s still has %s", m.name, left)
			}
			return nil
		})
		m.expect(t, "6", "get", "replicasets", "-n", ns, "-o=jsonpath={.items[*].status.availableReplicas}")
	}
	if err := linkLabs(); err != nil {
		t.Fatal(err)
	}
	west.expect(t, "2", "get", "replicasets", "-n", ns, "-o=jsonpath={.items[*].spec.replicas}")
	west.expect(t, "ping", shell(ns, "w1", "echo ping | nc -N -w 2 "+nameTools(east, ns, "p1")+" 7")...)
}
