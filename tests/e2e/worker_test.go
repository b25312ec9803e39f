package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// podOn returns a pod bound to the node; with an app it is the example's server, else a shell.
func podOn(node, name, app string) *corev1.Pod {
	c := corev1.Container{Name: "c", Image: "skein.dev/examples/busybox:1", ImagePullPolicy: corev1.PullIfNotPresent, Command: []string{"sleep", "infinity"}}
	if app != "" {
		c.Image, c.Command = "skein.dev/examples/hello:v1", nil
	}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": app}},
		Spec:       corev1.PodSpec{NodeName: node, TerminationGracePeriodSeconds: new(int64(1)), Containers: []corev1.Container{c}},
	}
}

// addWorker has the lab's worker join until the test ends. The one of an earlier test may have
// registered its Node once more while it left: then the name is taken until that is deleted.
func addWorker(t *testing.T) {
	t.Helper()
	eventually(t, "a worker", time.Minute, func() error {
		_, _ = trySkein("kubectl", "delete", "node", "w1", "--ignore-not-found") // refused if the worker has joined meanwhile
		_, err := trySkein("lab", "up", "--workers", "1")
		return err
	})
	t.Cleanup(func() { skein(t, "lab", "leave", "w1") })
}

func TestAWorkerRunsPodsWhateverBecomesOfThePeerItReadsFrom(t *testing.T) {
	healthy(t)
	addWorker(t)
	start := func(p *corev1.Pod) {
		t.Helper()
		if _, err := client(t, "p2").CoreV1().Pods("default").Create(t.Context(), p, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { kubectl(t, "delete", "pod", p.Name, "--ignore-not-found") })
	}
	start(podOn("w1", "far", "far"))
	start(podOn("w1", "near", ""))
	start(podOn("p2", "peer", ""))
	kubectl(t, "expose", "pod", "far", "--port=80", "--target-port=8080")
	t.Cleanup(func() { kubectl(t, "delete", "service", "far") })
	kubectl(t, "wait", "--for=condition=Ready", "pod/far", "pod/near", "pod/peer", "--timeout=60s")
	answers := func(from string) error {
		out, err := trySkein("kubectl", "exec", from, "--", "wget", "-qO-", "http://far.default.svc.cluster.local")
		if err == nil && !strings.Contains(out, "far") {
			err = fmt.Errorf("the answer is %q", out)
		}
		return err
	}
	for _, from := range []string{"near", "peer"} {
		eventually(t, "an answer from the worker to "+from, 20*time.Second, func() error { return answers(from) })
	}

	// The worker follows when all keys are replaced, which returns only then.
	skein(t, "lab", "exec", "p1", "--", lab.bin, "ca", "rotate", "--now")
	skein(t, "lab", "kubeconfig")
	start(podOn("w1", "after", ""))
	kubectl(t, "wait", "--for=condition=Ready", "pod/after", "--timeout=30s")

	home := "p1" // unless the worker's log says otherwise
	for line := range strings.Lines(skein(t, "lab", "exec", "w1", "--", "cat", ofLab(t, "w1").Dir+"/skein.log")) {
		if _, name, ok := strings.Cut(line, "through this full peer\" component=membership peer="); ok {
			home = strings.TrimSpace(name)
		}
	}
	skein(t, "lab", "kill", home)
	t.Cleanup(func() { healthy(t) })
	t.Cleanup(func() { skein(t, "lab", "start", home) })
	other := others(home)[0]
	eventually(t, "a pod that is created after the death of "+home, 30*time.Second, func() error {
		_, err := client(t, other).CoreV1().Pods("default").Create(t.Context(), podOn("w1", "late", ""), metav1.CreateOptions{})
		return err
	})
	t.Cleanup(func() { kubectl(t, "delete", "pod", "late") })
	kubectl(t, "wait", "--for=condition=Ready", "pod/late", "--timeout=30s")
	if err := answers("near"); err != nil {
		t.Errorf("after the death of %s: %v", home, err)
	}
}

func TestPodsRunOnWhileTheirMachineBecomesAFullPeerAndAWorkerAgain(t *testing.T) {
	healthy(t)
	addWorker(t)
	if _, err := client(t, "p2").CoreV1().Pods("default").Create(t.Context(), podOn("w1", "steady", ""), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { kubectl(t, "delete", "pod", "steady", "--ignore-not-found") })
	kubectl(t, "wait", "--for=condition=Ready", "pod/steady", "--timeout=60s")
	container := func() string {
		return kubectl(t, "get", "pod", "steady", "-o", "jsonpath={.metadata.uid} {.status.containerStatuses[0].restartCount} {.status.containerStatuses[0].containerID}")
	}
	before, token := container(), filepath.Join(t.TempDir(), "token")
	for _, row := range []struct{ verb, worker, role, other string }{
		{"promote", "--worker=false", "control-plane", "worker"},
		{"demote", "--worker=true", "worker", "control-plane"},
	} {
		made := skein(t, "lab", "exec", "p1", "--", lab.bin, "token", "create", "--quiet", row.worker)
		if err := os.WriteFile(token, []byte(made), 0o600); err != nil {
			t.Fatal(err)
		}
		skein(t, "lab", "exec", "w1", "--", lab.bin, row.verb, "--token-file", token)
		eventually(t, "the role after "+row.verb, 20*time.Second, func() error {
			n, err := client(t, "p3").CoreV1().Nodes().Get(t.Context(), "w1", metav1.GetOptions{})
			if err != nil {
				return err
			}
			_, has := n.Labels["node-role.kubernetes.io/"+row.role]
			_, had := n.Labels["node-role.kubernetes.io/"+row.other]
			if !has || had {
				return fmt.Errorf("labels %v", n.Labels)
			}
			return nil
		})
		eventually(t, "the kubelet that has just started knows the pod", 20*time.Second, func() error {
			_, err := trySkein("kubectl", "exec", "steady", "--", "true")
			return err
		})
		if now := container(); now != before {
			t.Errorf("after %s the pod is %s; it was %s", row.verb, now, before)
		}
	}
	for _, secret := range []string{"raft", "keys/secrets.json", "keys/admin.pem", "keys/service-account.pem"} {
		if _, err := os.Stat(filepath.Join(ofLab(t, "w1").Dir, secret)); !os.IsNotExist(err) {
			t.Errorf("the worker still has %s: %v", secret, err)
		}
	}
}
