package e2e_test

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/guard"
)

// writer is a database of one pod. Its disk is a folder that all peers of the lab see, as they
// would a network file system, and it says there ten times a second on which node it runs.
const writer = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: writer}
spec:
  serviceName: writer
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer}, annotations: {mesh.skein.dev/when-lost: %q}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: writer
        image: skein.dev/examples/busybox:1
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        command: [sh, -c, "while echo $NODE >> /disk/beats; do sleep 0.1; done"]
        volumeMounts: [{name: disk, mountPath: /disk}]
      volumes:
      - {name: disk, hostPath: {path: %q}}
`

// startWriter runs the database until the test ends, and returns the file that it writes and
// its node.
func startWriter(t *testing.T, whenLost string) (beats, node string) {
	t.Helper()
	dir, err := os.MkdirTemp(lab.dir, "disk-") //nolint:usetesting // t.TempDir is not seen by the lab's peers
	if err != nil {
		t.Fatal(err)
	}
	apply(t, fmt.Sprintf(writer, whenLost, dir))
	eventually(t, "the database runs", time.Minute, func() error {
		node, err = writerNode(t, peers[0])
		return err
	})
	return filepath.Join(dir, "beats"), node
}

// writerNode returns the node of the pod if it is Ready.
func writerNode(t *testing.T, askedPeer string) (string, error) {
	t.Helper()
	p, err := client(t, askedPeer).CoreV1().Pods("default").Get(t.Context(), "writer-0", metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	if p.DeletionTimestamp != nil || !isReady(p) {
		return "", fmt.Errorf("it is %s on %s", p.Status.Phase, p.Spec.NodeName)
	}
	return p.Spec.NodeName, nil
}

// countTurns returns how often another node wrote than the one before.
func countTurns(t *testing.T, beats string) int {
	t.Helper()
	f, err := os.Open(beats)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	turns, last := -1, ""
	for s := bufio.NewScanner(f); s.Scan(); last = s.Text() {
		if s.Text() != last {
			turns++
		}
	}
	return turns
}

func TestADatabaseRunsElsewhereOnceItsLostMachineHasEndedIt(t *testing.T) {
	healthy(t)
	beats, lost := startWriter(t, "stop")
	alive := others(lost)
	t.Cleanup(func() {
		skein(t, "lab", "heal")
		restart(t, lost)
	})
	report, err := guard.Ask(t.Context(), ofLab(t, lost).Dir+".run", guard.Look)
	if err != nil {
		t.Fatal(err)
	}
	skein(t, "lab", "cut", lost)
	cut := time.Now()
	pids := []int{report.PID}
	for _, g := range report.Guards {
		if g.Name == guard.Daemon {
			pids = append(pids, g.PID)
		}
	}
	for _, pid := range pids { // the guard first, which would start the daemon again
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatalf("kill %d: %v", pid, err)
		}
	}
	eventually(t, "the database runs elsewhere", 2*time.Minute, func() error {
		node, err := writerNode(t, alive[0])
		if err == nil && node == lost {
			err = fmt.Errorf("it is still on %s", lost)
		}
		return err
	})
	t.Logf("Ready elsewhere %v after the cut (goal 25 s)", time.Since(cut).Round(100*time.Millisecond))

	skein(t, "lab", "heal")
	restart(t, lost)
	if n := countTurns(t, beats); n != 1 {
		t.Errorf("the writer changed %d times, want once: two wrote at the same time", n)
	}
	if events := kubectl(t, "get", "events", "--field-selector", "reason=Fenced", "-o", "jsonpath={.items[*].message}"); !strings.Contains(events, lost) {
		t.Errorf("no event says why the pod was replaced: %q", events)
	}
}

// Without fencing a machine that is only cut off is easily taken for one that is off. It
// also shows that the test above would see two writers.
func TestAHumanWhoIsWrongGetsTwoDatabases(t *testing.T) {
	skipUnlessNightly(t)
	healthy(t)
	beats, lost := startWriter(t, "run")
	alive := client(t, others(lost)[0])
	skein(t, "lab", "cut", lost)
	t.Cleanup(func() {
		skein(t, "lab", "heal")
		kubectl(t, "taint", "node", lost, corev1.TaintNodeOutOfService+"-")
		healthy(t)
	})
	eventually(t, "the node is lost", time.Minute, func() error {
		n, err := alive.CoreV1().Nodes().Get(t.Context(), lost, metav1.GetOptions{})
		if err != nil {
			return err
		}
		for _, c := range n.Status.Conditions {
			if c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue {
				return fmt.Errorf("%s is Ready", lost)
			}
		}
		n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: corev1.TaintEffectNoExecute})
		_, err = alive.CoreV1().Nodes().Update(t.Context(), n, metav1.UpdateOptions{})
		return err
	})
	eventually(t, "two databases write", time.Minute, func() error {
		if n := countTurns(t, beats); n < 3 {
			return fmt.Errorf("the writer changed %d times", n)
		}
		return nil
	})
}
