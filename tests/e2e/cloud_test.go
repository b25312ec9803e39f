package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	labs "skein.dev/skein/lab"
)

// kubectlShows waits until what kubectl prints contains want.
func kubectlShows(t *testing.T, what, want string, args ...string) {
	t.Helper()
	took := eventually(t, what, 2*time.Minute, func() error {
		got, err := trySkein(append([]string{"kubectl"}, args...)...)
		if err == nil && !strings.Contains(got, want) {
			time.Sleep(time.Second) // each kubectl takes CPU from the lab
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
	t.Logf("%s after %v", what, took.Round(time.Second))
}

// answersOutside waits until the pod answers at the address to a machine outside of the cluster.
func answersOutside(t *testing.T, address, pod string) {
	t.Helper()
	eventually(t, pod+" answers at "+address, 2*time.Minute, func() error { return curlOutside(pod, "http://"+address) })
}

// cloudWorks checks what all four controllers of a cloud do, on the lab of useOwnLab.
func cloudWorks(t *testing.T, interrupt func()) {
	t.Helper()
	for _, name := range ownMachines {
		kubectlShows(t, "the cloud knows "+name, fmt.Sprintf("lab://%[1]s lab-a %[1]s.lab.internal []", name), "get", "node", name, "-o",
			`jsonpath={.spec.providerID} {.metadata.labels.topology\.kubernetes\.io/zone} {.status.addresses[?(@.type=="InternalDNS")].address} [{.spec.taints}]`)
	}
	pods := runOnEachMachine(t)
	for _, pod := range pods { // by the cloud's routes
		answersOutside(t, listAddresses(t, "pod/"+pod, ".status.podIP", true)[0]+":8080", pod)
	}
	getsAnswer(t, pods["w1"], "each", "80", pods["p1"])
	kubectl(t, "patch", "service", "each", "-p", `{"spec":{"type":"LoadBalancer"}}`)
	kubectlShows(t, "a load balancer", "[198.19.0.1]", "get", "service", "each", "-o", "jsonpath=[{.status.loadBalancer.ingress[*].ip}]")
	answersOutside(t, "198.19.0.1", pods["w1"])

	interrupt()
	kubectl(t, "patch", "service", "each", "-p", `{"spec":{"externalTrafficPolicy":"Local","ports":[{"name":"a","port":80},{"name":"b","port":81,"targetPort":8080}]}}`)
	answersOutside(t, "198.19.0.1:81", pods["p2"])
	before := kubectl(t, "get", "nodes", "-o", "jsonpath={..resourceVersion}")
	time.Sleep(12 * time.Second) // a period of the kubelets, and one of the routes
	if after := kubectl(t, "get", "nodes", "-o", "jsonpath={..resourceVersion}"); after != before {
		t.Errorf("somebody keeps writing Nodes: versions %s, then %s", before, after)
	}

	skein(t, "lab", "kill", "w1")
	kubectlShows(t, "a machine that is off", "node.cloudprovider.kubernetes.io/shutdown", "get", "node", "w1", "-o", "jsonpath={.spec.taints}")
	answersOutside(t, "198.19.0.1:81", pods["p1"])
	if err := os.WriteFile(filepath.Join(lab.dir, "w1", "gone.json"), []byte("{}"), 0o600); err != nil { // so the lab alone lets it go
		t.Fatal(err)
	}
	skein(t, "lab", "leave", "w1")
	kubectlShows(t, "a machine that is gone", "[p1 p2]", "get", "nodes", "-o", "jsonpath=[{.items[*].metadata.name}]")
	skein(t, "remove", "w1")
	kubectl(t, "delete", "service", "each", "--timeout=1m")
	eventually(t, "the cloud has two routes and no load balancer", time.Minute, func() error {
		out, err := exec.Command("nsenter", "--net="+fabric(), "sh", "-c", "ip route; ss -Hltn").Output()
		if err != nil || strings.Count(string(out), " via ") != 2 || strings.Contains(string(out), "198.19.") {
			return errors.New(string(out))
		}
		return nil
	})
}

func TestTheMeshRunsTheControllersOfACloud(t *testing.T) {
	useOwnLab(t, "--cloud", "--overlay", "never")
	cloudWorks(t, func() { // the role moves
		m, err := meshStatus(t.Context(), client(t, "p1"))
		if err != nil {
			t.Fatal(err)
		}
		skein(t, "lab", "stop", m.Leaders.Controllers)
		skein(t, "lab", "start", m.Leaders.Controllers)
	})
}

func TestAnExternalCloudControllerManagerWorks(t *testing.T) {
	skipUnlessNightly(t)
	program := filepath.Join(t.TempDir(), "ccm")
	if out, err := exec.Command("go", "build", "-o", program, "./testdata/ccm").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	useOwnLab(t, "--cloud", "--overlay", "never", "--set", "cloud-provider=external")
	if got := kubectl(t, "get", "nodes", "-o", "jsonpath={..taints[*].key}"); strings.Count(got, "node.cloudprovider.kubernetes.io/uninitialized") != len(ownMachines) {
		t.Fatalf("before the cloud has answered the nodes have the taints %q", got)
	}
	ccm := exec.CommandContext(t.Context(), program, "--kubeconfig", lab.kubeconfig, "--cloud-provider", labs.CloudSocket(lab.dir), "--secure-port=0",
		"--use-service-account-credentials", "--allocate-node-cidrs", "--cluster-cidr=10.244.0.0/16")
	var log strings.Builder
	ccm.Stderr = &log
	if err := ccm.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _ = ccm.Wait(); t.Failed() {
			t.Log(log.String())
		}
	})
	cloudWorks(t, func() {})
}
