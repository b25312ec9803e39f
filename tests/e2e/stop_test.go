package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// askers are a server that runs on p2 alone, and a pod there and one elsewhere
// that write down whether each of their questions was answered.
const askers = `
apiVersion: v1
kind: Service
metadata: { name: lone }
spec: { selector: { app: lone }, ports: [{ port: 80, targetPort: 8080 }] }
---
apiVersion: v1
kind: Pod
metadata: { name: lone, labels: { app: lone } }
spec:
  nodeName: p2
  terminationGracePeriodSeconds: 1
  containers:
    - { name: c, image: skein.dev/examples/hello:v1, imagePullPolicy: IfNotPresent, readinessProbe: { httpGet: { path: /healthz, port: 8080 }, periodSeconds: 1 } }
---
apiVersion: v1
kind: Pod
metadata: { name: asks-service }
spec:
  nodeName: p1
  terminationGracePeriodSeconds: 1
  containers:
    - { name: c, image: skein.dev/examples/busybox:1, imagePullPolicy: IfNotPresent, command: [sh, -c, "while :; do wget -qO- http://lone.default.svc.cluster.local >/dev/null 2>&1 && echo yes || echo no; sleep 0.1; done"] }
---
apiVersion: v1
kind: Pod
metadata: { name: asks-names }
spec:
  nodeName: p2
  terminationGracePeriodSeconds: 1
  containers:
    - { name: c, image: skein.dev/examples/busybox:1, imagePullPolicy: IfNotPresent, command: [sh, -c, "while :; do nslookup lone.default.svc.cluster.local >/dev/null 2>&1 && echo yes || echo no; sleep 0.1; done"] }
`

// answers counts what a pod has written so far.
func answers(t *testing.T, pod string) (yes, no int) {
	t.Helper()
	log := kubectl(t, "logs", pod)
	return strings.Count(log, "yes\n"), strings.Count(log, "no\n")
}

// startAskers runs the askers until the test ends, and returns what fails the test if one of
// their questions was not answered since, or a container was started again.
func startAskers(t *testing.T) (checkAnswers func()) {
	t.Helper()
	apply := command("kubectl", "apply", "-f", "-")
	apply.Stdin = strings.NewReader(askers)
	if err := apply.Run(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		kubectl(t, "delete", "service/lone", "pod/lone", "pod/asks-service", "pod/asks-names", "--ignore-not-found", "--timeout=60s")
	})
	before := map[string]int{}
	for _, pod := range []string{"asks-service", "asks-names"} {
		eventually(t, "answers for "+pod, 60*time.Second, func() error {
			if out, err := trySkein("kubectl", "logs", pod, "--tail=10"); err != nil || strings.Count(out, "yes\n") < 10 {
				return errString(fmt.Sprintf("%v: %q", err, out))
			}
			return nil
		})
		_, before[pod] = answers(t, pod)
	}
	return func() {
		t.Helper()
		for pod, was := range before {
			yes, no := answers(t, pod)
			t.Logf("%s: %d questions were answered", pod, yes)
			if no != was {
				t.Errorf("%s: %d questions were not answered", pod, no-was)
			}
		}
		if n := kubectl(t, "get", "pods", "lone", "asks-names", "-o", "jsonpath={.items[*].status.containerStatuses[0].restartCount}"); n != "0 0" {
			t.Errorf("containers were started again: %s", n)
		}
	}
}

func TestAPlannedStopLosesNoRequestAndNoName(t *testing.T) {
	healthy(t)
	checkAnswers := startAskers(t)
	skein(t, "lab", "stop", "p2")
	time.Sleep(10 * time.Second)
	skein(t, "lab", "start", "p2")
	healthy(t)
	checkAnswers()
}

func TestAMeshWhoseAddressesHaveAllChangedFindsItself(t *testing.T) {
	healthy(t)
	skein(t, append([]string{"lab", "move"}, peers...)...)
	for _, name := range peers {
		address := ofLab(t, name).Address
		eventually(t, "a record of the new address of "+name, 120*time.Second, func() error {
			out, err := trySkein("kubectl", "get", "peer", name, "-o", "jsonpath={.spec.addresses[0]}")
			if err != nil || out != address {
				return errString(fmt.Sprintf("%q, %v, want %s", out, err, address))
			}
			return nil
		})
	}
	deployHello(t)
	if _, err := ask(); err != nil {
		t.Errorf("a service does not answer after the move: %v", err)
	}
}
