package kubelet_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestPodsFromBeforeTheCommonLimitGetItOnlyWhenTheyFit(t *testing.T) {
	n := newNode(t)
	memory := n.readyNode().Status.Capacity.Memory().Value()
	n.create(pod("old", guarantee("100m", "200Mi")))
	n.eventually("old", "running", running)
	n.stop()
	file, none := filepath.Join("/sys/fs/cgroup/memory", n.cgroup, "kubepods/memory.limit_in_bytes"), "-1"
	if _, err := os.Stat(file); err != nil {
		file, none = filepath.Join("/sys/fs/cgroup", n.cgroup, "kubepods/memory.max"), "max"
	}
	if err := os.WriteFile(file, []byte(none), 0o600); err != nil { // as an older version leaves it
		t.Fatal(err)
	}
	isLimited := func(*corev1.Pod) bool {
		node := n.readyNode()
		node.Labels = nil // the kubelet looks at once
		_, _ = n.client.CoreV1().Nodes().Update(t.Context(), node, metav1.UpdateOptions{})
		limit, _ := os.ReadFile(file)
		return strings.TrimSpace(string(limit)) == strconv.Itoa(128<<20)
	}
	n.settings.KubeReserved = map[string]string{"memory": strconv.FormatInt(memory-128<<20, 10)}
	n.start()
	n.resize("old", "old", "100m", "150Mi")
	if p := n.eventually("old", "smaller, although still too large", isResizedTo("150Mi")); isLimited(p) {
		t.Error("pods are limited to less than they were promised")
	}
	n.resize("old", "old", "100m", "100Mi")
	n.eventually("old", "limited", isLimited)
}

func TestASocketThatCouldNotBeMadeIsServedLater(t *testing.T) {
	n := newNode(t)
	n.stop()
	dir := filepath.Join(n.dir, "kubelet", "device-plugins")
	if os.RemoveAll(dir) != nil || os.WriteFile(dir, nil, 0o600) != nil {
		t.Fatal("no file in the directory's place")
	}
	n.start()
	n.create(pod("a", nil))
	n.eventually("a", "running", running)
	if err := os.Remove(dir); err != nil {
		t.Fatal(err)
	}
	n.eventually("a", "beside kubelet.sock", func(*corev1.Pod) bool {
		_, err := os.Stat(filepath.Join(dir, "kubelet.sock"))
		return err == nil
	})
}
