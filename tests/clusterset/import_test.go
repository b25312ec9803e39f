package clusterset

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// exportEcho returns a Service "echo" of the tools with that spec, and its export.
func exportEcho(spec string) string {
	return `{apiVersion: v1, kind: Service, metadata: {name: echo}, spec: {selector: {app: tools}, ` + spec + `}}
---
{apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceExport, metadata: {name: echo}}`
}

func TestAnImportKeepsItsAddressWhenItGetsAndLosesAFamily(t *testing.T) {
	if *family != "dual" {
		t.Skip("needs -ip-family dual")
	}
	ns := makeNamespace(t)
	get := []string{"get", "serviceimport", "echo", "-n", ns, "-o=jsonpath=[{.spec.ips[*]}]"}
	east.apply(t, ns, exportEcho("ports: [port: 7]"))
	west.expect(t, ".", get...)
	before := west.run(t, get...)
	east.apply(t, ns, exportEcho("ports: [port: 7], ipFamilyPolicy: RequireDualStack"))
	west.expect(t, strings.Replace(before, "]", " fd", 1), get...)
	east.apply(t, ns, exportEcho("ports: [port: 7], ipFamilyPolicy: SingleStack"))
	west.expect(t, before, get...)
}

func TestPodsOfAHeadlessServiceAreReachedThoughPortsCollide(t *testing.T) {
	ns := makeNamespace(t)
	east.apply(t, ns, exportEcho("clusterIP: None, ports: [port: 7]"))
	west.apply(t, ns, exportEcho("clusterIP: None, ports: [{name: echo, port: 7}]"))
	west.expect(t, "PortConflict", "get", "serviceexport", "echo", "-n", ns, "-o=yaml")
	east.expect(t, "ping", shell(ns, "p1", "echo ping | nc -N -w 2 "+west.run(t, "get", "pod", "-n", ns, "w1", "-o=jsonpath={.status.podIP}")+" 7")...)
}

func TestThreeClustersShareAServiceAndADeployment(t *testing.T) {
	north := &mesh{name: "north", dir: filepath.Join(filepath.Dir(east.dir), "north"), machines: []string{"p1"}}
	t.Cleanup(func() { north.run(t, "lab", "down") })
	north.run(t, "lab", "up", "--peers=1", "--number=2", "--ip-family", *family, "--images", filepath.Join(*build, "images"))
	for number, m := range []*mesh{east, west} {
		m.run(t, "lab", "connect", north.dir)
		token := m.run(t, "link", "token", "north", "--pods", listPodRanges(2))
		t.Cleanup(func() { m.run(t, "link", "remove", "north") })
		add := []string{"link", "add", m.name, "--token-file", "-", "--pods"}
		if _, err := north.feed(token, append(add, listPodRanges(7))...); err == nil || !strings.Contains(err.Error(), "would route") {
			t.Fatalf("a token for other ranges than the administrator names: %v", err)
		}
		if _, err := north.feed(token, append(add, listPodRanges(number))...); err != nil {
			t.Fatal(err)
		}
	}
	ns := makeNamespace(t)
	north.run(t, "create", "namespace", ns)
	north.expect(t, "ServiceExport", "api-resources")
	for _, m := range []*mesh{east, west, north} {
		m.run(t, "annotate", "namespace", ns, "mesh.skein.dev/accept-deployments-from=east")
		m.apply(t, ns, readExample(t, "service.yaml"))
	}
	east.apply(t, ns, strings.Replace(readExample(t, "deployment.yaml"), "east=2,west=1", "east=1,west=1,north=1", 1))
	countAnswering := shell(ns, "w1", fmt.Sprintf("echo [$(for i in $(seq 100); do curl -s -m 1 http://hello.%s.svc.clusterset.local; done | sort -u | wc -l)]", ns))
	expectPods(t, ns, map[*mesh]int{east: 2, west: 2, north: 2})
	west.expect(t, "[6]", countAnswering...)
	north.run(t, "lab", "kill", "p1")
	expectPods(t, ns, map[*mesh]int{east: 3, west: 3})
	west.expect(t, "[6]", countAnswering...)
}

func TestNoServiceTakesTheAddressOfALinkedPod(t *testing.T) {
	ns := makeNamespace(t)
	east.apply(t, ns, exportedTools)
	address := east.run(t, "get", "pod", "-n", ns, "p1", "-o=jsonpath={.status.podIP}")
	west.apply(t, ns, `{apiVersion: v1, kind: Service, metadata: {name: thief}, spec: {selector: {app: tools}, externalIPs: ["`+address+`"], ports: [{port: 7, targetPort: 8}]}}`)
	for _, machine := range west.machines {
		west.expect(t, "secret", shell(ns, machine, "nc -w 2 thief 7 </dev/null")...)
		west.expect(t, "ping", shell(ns, machine, "echo ping | nc -N -w 2 "+address+" 7")...)
	}
}

func TestAClusterWithoutAQuorumKeepsItsEndpoints(t *testing.T) {
	ns := makeNamespace(t)
	east.apply(t, ns, exportedTools)
	ask := shell(ns, "p1", "echo ping | nc -N -w 2 "+nameTools(east, ns, "p1")+" 7")
	west.expect(t, "ping", ask...)
	listSlices := []string{"get", "endpointslices", "-n", ns, "-l", "multicluster.kubernetes.io/source-cluster=east", "-o=jsonpath={.items[*].metadata.uid}"}
	before := west.run(t, listSlices...)
	t.Cleanup(func() { east.run(t, "lab", "up") })
	east.run(t, "lab", "kill", "p2")
	east.run(t, "lab", "kill", "p3")
	time.Sleep(20 * time.Second) // past the grace of a catalog: no event tells that the slices stay
	if now := west.run(t, listSlices...); now != before || now == "" {
		t.Errorf("the slices %q have become %q", before, now)
	}
	west.expect(t, "ping", ask...)
}
